//! The directory that each user sees. The user `admin` sees all notebooks; every other user sees a directory of their own, with
//! links to their shared folders.

use std::collections::HashMap;
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use nbos_files::Files;
use nbos_isolation::Links;
use nbos_isolation::internal::{Grant, Right, SharedFolders};
use nbos_protocol::internal::ADMIN;
use nbos_protocol::users::Person;
use nbos_web::Error;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::memory_budget::MemoryBudget;
use crate::reserve::Reserve;
use crate::resolve::real;
use crate::trust::Signer;
use crate::{Contents, Disk};

/// Works of one user at once. A pipe in the place of a file holds a thread for ever, and the threads are all users'.
const AT_ONCE: usize = 48;

/// The directory that a gateway serves, and its limits.
#[derive(Default)]
#[non_exhaustive]
pub struct Options {
    /// Default: the working directory.
    pub root: Option<PathBuf>,
    /// The directory of the homes, counted from the root. Default: `users`.
    pub homes: Option<PathBuf>,
    /// Paths without links that are never served.
    pub closed: Vec<PathBuf>,
    /// The cluster's token, from which the keys come that sign trusted notebooks.
    pub token: String,
    /// The largest file that is shown or taken in one piece.
    pub max_bytes: usize,
    pub trash: bool,
    /// Whether files whose names begin with a dot are served.
    pub allow_hidden: bool,
    /// The last bytes on the disk, of which no user's uploads get all; 0 keeps none.
    pub reserve: u64,
    /// The way of changed files to other hosts, where these have disks of their own.
    pub files: Option<Files>,
}

/// A user with the shared folders that their login may use.
type Visitor = (String, Vec<Grant>);

/// The files of all users.
pub struct Homes {
    pub(crate) options: Options,
    /// For the files that are shown and saved at this moment.
    pub(crate) memory: MemoryBudget,
    /// The homes in which work goes on.
    entered: Mutex<HashMap<Visitor, Weak<Contents>>>,
    shared: SharedFolders,
    all: Arc<Contents>,
    below: PathBuf,
    reserve: Option<Arc<Reserve>>,
}

impl Homes {
    pub fn new(options: Options) -> Self {
        let all = Arc::new(Contents::new(&options));
        let below = options.homes.as_deref().unwrap_or_else(|| Path::new("users"));
        Self {
            memory: MemoryBudget::new(options.max_bytes),
            entered: Mutex::default(),
            shared: SharedFolders::default(),
            below: real(&all.root.join(below)),
            all,
            reserve: (options.reserve > 0).then(|| Arc::new(Reserve::new(options.reserve))),
            options,
        }
    }

    #[doc(hidden)]
    pub fn with_folders(self, shared: SharedFolders) -> Self {
        let all = Arc::new(Contents {
            shared: shared.grants(&without_groups(ADMIN)),
            ..Contents::new(&self.options)
        });
        Self { shared, all, ..self }
    }

    /// The directory that has all homes.
    pub fn directory(&self) -> &Path {
        &self.below
    }

    pub fn of(&self, user: &str) -> Disk {
        self.of_person(&without_groups(user))
    }

    /// As [`Self::of`], with the shared folders of the groups that a login has named.
    #[doc(hidden)]
    pub fn of_person(&self, person: &Person) -> Disk {
        Disk {
            contents: self.contents(person),
            files: self.options.files.clone(),
            caught_up: Arc::default(),
            is_late: Arc::default(),
        }
    }

    /// The user in whose home a place without links is. All other places are the admin's.
    pub fn owner_of<'a>(&self, place: &'a Path) -> &'a str {
        let home = place
            .strip_prefix(&self.below)
            .ok()
            .and_then(|below| below.iter().next());
        home.and_then(|name| name.to_str()).unwrap_or(ADMIN)
    }

    fn contents(&self, person: &Person) -> Arc<Contents> {
        let user = &person.name;
        if user == ADMIN {
            return Arc::clone(&self.all);
        }
        let mut shared = self.shared.grants(person);
        shared.retain(|grant| grant.right > Right::None);
        let visitor = (user.clone(), shared.clone());
        let mut entered = self.entered.lock();
        if let Some(home) = entered.get(&visitor).and_then(Weak::upgrade) {
            return home;
        }
        let home = Arc::new(Contents {
            root: self.below.join(user),
            home: Some(Semaphore::new(AT_ONCE)),
            reserve: self.reserve.clone(),
            closed: self.all.closed.clone(),
            shared,
            // Scripts in a notebook that one user trusts must not run in another user's page.
            signer: Signer::new(&format!("{user}/{}", self.options.token)),
            ..*self.all
        });
        entered.retain(|_, home| home.strong_count() > 0);
        entered.insert(visitor, Arc::downgrade(&home));
        home
    }
}

impl Contents {
    /// Does work on these files; it waits for the disk.
    ///
    /// A user's cell can replace a directory by a link between the look at a path and its use. So work in a home has a thread of its own,
    /// which the system keeps inside that home. The admin's work has one where [`Self::begin`] may confine it.
    pub(crate) fn enter<T: Send>(&self, work: impl FnOnce(&Self) -> Result<T, Error> + Send) -> Result<T, Error> {
        let work = |contents: &Self| {
            self.shared
                .iter()
                .for_each(|grant| grant.link(&real(&self.root), Links::Refused));
            work(contents)
        };
        if self.home.is_none() && self.shared.is_empty() {
            return work(self);
        }
        let turn = self.home.as_ref().map(Semaphore::try_acquire);
        let turn = turn.transpose().map_err(|_| Error::NoRoom)?;
        let unusable = |error: io::Error| Error::NoNotebooks(format!("{}: {error}", self.root.display()));
        std::thread::scope(|scope| {
            let confined = || {
                if turn.is_some() {
                    let shared = self.shared.iter().map(|grant| (grant.path.clone(), grant.right));
                    let made = DirBuilder::new().recursive(true).mode(0o700).create(&self.root);
                    made.and_then(|()| confine(shared.chain([(self.root.clone(), Right::Write)]).collect()))
                        .map_err(unusable)?;
                }
                work(self)
            };
            let thread = std::thread::Builder::new()
                .spawn_scoped(scope, confined)
                .map_err(unusable)?;
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }
}

fn without_groups(user: &str) -> Person {
    Person {
        name: user.to_owned(),
        groups: Vec::new(),
    }
}

/// Landlock, from Linux 5.19 on; its first version would forbid moving files between directories. Without it the look at each path remains.
#[cfg(target_os = "linux")]
pub(crate) fn confine(folders: Vec<(PathBuf, Right)>) -> io::Result<()> {
    use landlock::{
        ABI, Access, AccessFs, CompatLevel, Compatible, PathBeneath, PathFd, Ruleset, RulesetAttr, RulesetCreatedAttr,
    };

    let all = AccessFs::from_all(ABI::V2);
    let Ok(rules) = Ruleset::default()
        .set_compatibility(CompatLevel::HardRequirement)
        .handle_access(all)
    else {
        return Ok(());
    };
    let confined = rules.create().and_then(|mut rules| {
        for (path, right) in folders {
            let rights = if right == Right::Write {
                all
            } else {
                AccessFs::from_read(ABI::V2)
            };
            // A folder that is missing must not close the home.
            if let Ok(folder) = PathFd::new(path.join(".")) {
                rules = rules.add_rule(PathBeneath::new(folder, rights))?;
            }
        }
        rules.restrict_self()
    });
    confined.map(drop).map_err(io::Error::other)
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn confine(_: Vec<(PathBuf, Right)>) -> io::Result<()> {
    Ok(())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::fs;

    use landlock::{AccessFs, CompatLevel, Compatible, Ruleset, RulesetAttr};

    use super::*;

    #[test]
    fn a_link_that_appears_after_the_look_at_a_path_leads_nowhere() {
        if Ruleset::default()
            .set_compatibility(CompatLevel::HardRequirement)
            .handle_access(AccessFs::Refer)
            .is_err()
        {
            return eprintln!("skipped: this system has no Landlock");
        }
        let dir = tempfile::tempdir().unwrap();
        let secret = dir.path().join("secret");
        fs::write(&secret, "x").unwrap();
        let options = || Options {
            root: Some(dir.path().to_owned()),
            ..Options::default()
        };
        let home = Homes::new(options()).of("ada").contents;
        let read = home.enter(|home| {
            let place = home.place(&crate::ApiPath::parse("a")?)?;
            std::os::unix::fs::symlink(&secret, &place).unwrap();
            Ok(fs::read(place).map_err(|error| error.kind()))
        });
        assert_eq!(read.unwrap(), Err(io::ErrorKind::PermissionDenied));
        assert!(fs::read(secret).is_ok(), "the caller's thread is as before");

        for user in ["ada", ADMIN] {
            let shared = tempfile::tempdir().unwrap();
            let folder = nbos_isolation::internal::SharedFolder {
                path: real(shared.path()),
                read: Vec::new(),
                write: vec!["*".into()],
            };
            let folders = SharedFolders::new([("data".into(), folder)].into(), PathBuf::new(), |_| Vec::new());
            let home = Homes::new(options()).with_folders(folders).of(user).contents;
            let diary = home.root.join("diary");
            fs::write(&diary, "x").unwrap();
            let tried = home.enter(|home| {
                let path = crate::ApiPath::parse("shared/data/a")?;
                home.begin_change(&path)?;
                let place = home.place(&path)?;
                std::os::unix::fs::symlink(&diary, &place).unwrap();
                Ok([fs::read(&place).map(drop), fs::write(&place, "y")].map(|it| it.map_err(|error| error.kind())))
            });
            assert_eq!(tried.unwrap(), [Err(io::ErrorKind::PermissionDenied); 2], "{user}");
            assert_eq!(fs::read(diary).unwrap(), b"x");
        }
    }
}
