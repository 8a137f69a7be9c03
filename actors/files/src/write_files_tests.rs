//! What commands do in one directory is done in another one, through the index.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use bytes::Bytes;
use nbos_objects::BlobId;
use tempfile::TempDir;

use crate::entry::{Entry, Kind, Piece};
use crate::index::{Change, Index, Put};
use crate::mark::Mark;
use crate::name::Names;
use crate::workers::Workers;
use crate::write_files::{Placed, Placer};

/// Two hosts with a directory each.
struct Hosts {
    dir: TempDir,
    index: Index,
    content: BTreeMap<BlobId, Bytes>,
    brought: [u64; 2],
    workers: Workers,
    /// A script that runs on the receiving host in the middle of a copy.
    meanwhile: Option<&'static str>,
}

impl Hosts {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        for host in ["0", "1"] {
            fs::create_dir(dir.path().join(host)).expect("a host's disk");
        }
        Self {
            dir,
            index: Index::default(),
            content: BTreeMap::new(),
            brought: [0, 0],
            workers: Workers::default(),
            meanwhile: None,
        }
    }

    fn root(&self, host: usize) -> PathBuf {
        self.dir.path().join(host.to_string())
    }

    /// On each host the names of the index begin there.
    fn names(&self, host: usize) -> Names {
        Names {
            projects: self.root(host),
        }
    }

    fn shell(&self, host: usize, script: &str) {
        let ended = Command::new("sh")
            .args(["-ec", script])
            .current_dir(self.root(host))
            .status();
        assert!(ended.expect("sh runs").success(), "{script}");
    }

    /// Tells the index of all that a host has.
    fn publish(&mut self, host: usize) {
        let (root, names) = (self.root(host), self.names(host));
        let mut paths: BTreeSet<PathBuf> = walk(&root).into_iter().collect();
        paths.extend(self.index.since(0).map(|(name, _)| names.path(name)));
        let mut changes = Vec::new();
        for path in paths
            .into_iter()
            .filter(|path| !path.to_string_lossy().contains("kept"))
        {
            let name = names.of(&path);
            let mut entry = Entry::at(&path).expect("it can be read").expect("an ordinary file");
            let before = self.index.get(&name);
            if before.is_some_and(|before| entry.is(&before.entry)) {
                continue;
            }
            if let Kind::File(pieces) = &mut entry.kind {
                let content = Bytes::from(fs::read(&path).expect("its content"));
                let chunk = BlobId::of(&content);
                let size = u32::try_from(content.len()).expect("a small file");
                pieces.push(Piece { chunk, at: 0, size });
                self.content.insert(chunk, content);
            }
            let had = before.map_or(0, |before| before.version);
            changes.push(Change { name, entry, had });
        }
        let id = self.index.version() + 1;
        let mark = Mark::named(&host.to_string());
        self.index.put(Put { id, mark, changes });
    }

    /// Brings what is new to a host; returns what it lacks.
    fn bring(&mut self, host: usize) -> Vec<String> {
        let (root, names) = (self.root(host), self.names(host));
        let news = self.index.since(self.brought[host]);
        let wanted = news.map(|(name, known)| (names.path(name), known.clone())).collect();
        self.brought[host] = self.index.version();
        let content = |piece: &Piece| {
            if let Some(script) = self.meanwhile {
                self.shell(host, script);
            }
            Ok(self.content[&piece.chunk].clone())
        };
        let placer = Placer::new(
            &root,
            nbos_isolation::Links::Refused,
            BTreeSet::from([root.join("r")]),
            &self.workers,
            &content,
        )
        .expect("a directory");
        let placed = placer.put_all(wanted, |_, place| place());
        placed
            .into_iter()
            .filter_map(|(path, placed)| match placed {
                Placed::Here => None,
                placed => Some(format!("{}: {placed:?}", path.display())),
            })
            .collect()
    }

    /// All that is there, with kind, mode, content or target, and the time of files.
    fn listing(&self, host: usize) -> Vec<String> {
        let script = r#"find . -mindepth 1 ! -name '.nbos-*' \( -type f -printf '%P %M %T@ ' -exec md5sum {} \; -o -printf '%P %M %l\n' \) | LC_ALL=C sort"#;
        let listed = Command::new("sh")
            .args(["-ec", script])
            .current_dir(self.root(host))
            .output();
        let listed = String::from_utf8_lossy(&listed.expect("find runs").stdout).into_owned();
        listed.split('\n').map(str::to_owned).collect()
    }
}

fn walk(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let below = |path: PathBuf| {
        let is_folder = fs::symlink_metadata(&path).is_ok_and(|found| found.is_dir());
        let mut paths = if is_folder { walk(&path) } else { Vec::new() };
        paths.push(path);
        paths
    };
    entries.flat_map(|entry| below(entry.path())).collect()
}

#[test]
fn what_one_host_writes_is_on_the_other() {
    for steps in [
        &[
            "echo x,y > a.csv",
            "echo 1,2 >> a.csv",
            "printf one > a.csv",
            ": > a.csv",
        ][..],
        &["echo a > a; echo bb > b", "mv a b", "rm b"],
        &["echo a > x", "rm x; mkdir x; echo b > x/y", "rm -r x; echo a > x"],
        &["mkdir -p a/b/c; mkdir -m 750 empty", "mv a z", "rmdir empty"],
        &["echo x > \"$(printf 'caf\\351 %%\\n')\"; printf 'a\\r\\nb\\rc\\n\\0\\377' > dos"],
        &[
            "echo '#!' > run; chmod 755 run",
            "chmod 640 run",
            "touch -d @1.000000007 run",
            "touch -d '1960-01-01 00:00:00.5' run",
        ],
        &[
            "mkdir -p repo/.git; echo x > repo/.git/HEAD; chmod 444 repo/.git/HEAD",
            "rm -rf repo",
        ],
        &[
            "ln -s /etc/passwd out; ln -s nowhere dangling",
            "rm out; echo x > out",
            "ln -sf elsewhere dangling",
        ],
        &[
            "mkdir r; echo x > r/f; chmod 555 r",
            "chmod 755 r; echo yy > r/f; chmod 555 r",
            "chmod 755 r; rm -r r",
        ],
    ] {
        let mut hosts = Hosts::new();
        for (number, step) in steps.iter().enumerate() {
            let (here, there) = (number % 2, 1 - number % 2);
            hosts.shell(here, step);
            hosts.publish(here);
            assert_eq!(hosts.bring(there), Vec::<String>::new(), "{step}");
            assert_eq!(hosts.listing(there), hosts.listing(here), "{step}");
            // The host that has written it finds nothing to do.
            assert_eq!(hosts.bring(here), Vec::<String>::new(), "{step}");
            assert_eq!(hosts.listing(there), hosts.listing(here), "{step}");
        }
    }
}

#[test]
fn what_the_index_does_not_know_is_kept() {
    let mut hosts = Hosts::new();
    hosts.shell(
        1,
        "echo old > a; echo 'a file' > d; touch -d @5 a d; echo newer > n; touch -d @4000000000 n",
    );
    hosts.shell(0, "echo new > a; echo same > s; mkdir d; echo x > d/e; echo older > n");
    hosts.shell(1, "echo same > s");
    hosts.publish(0);
    let lacking = hosts.bring(1);
    assert!(lacking.len() == 1 && lacking[0].contains("newer file"), "{lacking:?}");
    let read = |path: &str| fs::read_to_string(hosts.root(1).join(path)).unwrap_or_default();
    assert_eq!((read("a"), read("a.kept-1")), ("new\n".to_owned(), "old\n".to_owned()));
    assert_eq!(
        (read("d/e"), read("d.kept-1")),
        ("x\n".to_owned(), "a file\n".to_owned())
    );
    assert_eq!((read("n"), read("s")), ("newer\n".to_owned(), "same\n".to_owned()));
    assert!(!hosts.root(1).join("s.kept-1").exists());
}

#[test]
fn nothing_is_written_outside() {
    let mut hosts = Hosts::new();
    let outside = hosts.dir.path().join("outside");
    fs::create_dir(&outside).expect("a directory");
    fs::write(outside.join("f"), "untouched").expect("a file");
    hosts.shell(1, "ln -s ../outside d; ln -s ../outside/f f; touch -hd @5 d f");
    hosts.shell(0, "mkdir d; echo x > d/f; echo x > d/g; echo x > f");
    hosts.publish(0);
    assert_eq!(hosts.bring(1), Vec::<String>::new());
    assert_eq!(fs::read_to_string(outside.join("f")).expect("it is there"), "untouched");
    assert!(!outside.join("g").exists());
    assert_eq!(
        fs::read_to_string(hosts.root(1).join("d/g")).expect("it is there"),
        "x\n"
    );
    // Where a link has taken the place of a directory since, nothing goes through it.
    hosts.shell(1, "rm -r d; ln -s ../outside d");
    hosts.shell(0, "echo y > d/g; rm d/f");
    hosts.publish(0);
    assert_eq!(hosts.bring(1).len(), 1);
    assert_eq!(fs::read_to_string(outside.join("f")).expect("it is there"), "untouched");
}

#[test]
fn an_open_file_is_changed_in_place_and_one_that_a_cell_writes_is_left_to_it() {
    let mut hosts = Hosts::new();
    hosts.shell(0, "echo one > a; echo one > b");
    hosts.publish(0);
    hosts.bring(1);
    let open = fs::File::open(hosts.root(1).join("a")).expect("it is there");
    hosts.workers.enter("session", &hosts.root(1), std::process::id());
    hosts.workers.write("session", Some(0));
    hosts.shell(0, "echo two two > a; echo two > b");
    hosts.shell(1, "echo 'not yet known' > b");
    hosts.publish(0);
    let lacking = hosts.bring(1);
    assert!(lacking.len() == 1 && lacking[0].ends_with("b: Changing"), "{lacking:?}");
    assert_eq!(std::io::read_to_string(open).expect("it can be read"), "two two\n");
    let b = fs::read_to_string(hosts.root(1).join("b"));
    assert_eq!(b.expect("it is there"), "not yet known\n");
}

#[test]
fn versions_of_one_size_and_time_are_told_apart_by_their_content() {
    // The process that finds such a version gives it one nanosecond more, and the version after it has the first time again.
    let write = |text: &str, time: &str| format!("echo {text} > conf; touch -d @1577836800{time} conf");
    for later in [
        vec![write("two", ".000000001")],
        vec![write("two", ".000000001"), write("six", "")],
        vec!["rm conf".to_owned(), write("two", "")],
        vec![write("one", ".000000001")],
    ] {
        let mut hosts = Hosts::new();
        hosts.shell(0, &write("one", ""));
        hosts.publish(0);
        hosts.bring(1);
        for step in &later {
            hosts.shell(0, step);
            hosts.publish(0);
        }
        assert_eq!(hosts.bring(1), Vec::<String>::new());
        assert_eq!(hosts.listing(1), hosts.listing(0), "{later:?}");
    }
}

#[test]
fn a_cache_does_not_keep_a_deleted_directory_alive() {
    let mut hosts = Hosts::new();
    hosts.shell(0, "mkdir -p repo/lib; echo x > repo/lib/a.py");
    hosts.publish(0);
    hosts.bring(1);
    hosts.shell(1, "mkdir repo/lib/__pycache__; echo x > repo/lib/__pycache__/a.pyc");
    hosts.shell(0, "rm -r repo");
    hosts.publish(0);
    hosts.bring(1);
    assert!(!hosts.root(1).join("repo").exists());
}

#[test]
fn a_file_that_is_written_during_the_copy_is_not_overwritten() {
    let mut hosts = Hosts::new();
    hosts.shell(0, "echo theirs > a");
    hosts.publish(0);
    hosts.meanwhile = Some("echo mine > a");
    assert_eq!(hosts.bring(1).len(), 1);
    hosts.shell(1, "grep -q mine a; test \"$(ls -A)\" = a");
}
