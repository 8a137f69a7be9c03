//! The directories of this host that sessions and the gateway use.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use nbos_isolation::Links;
use nbos_mesh::{Mesh, NodeName, PeerState};
use nbos_objects::{BlobId, Objects};
use nbos_protocol::internal::{CodedError, ErrorCode};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::client::IndexClient;
use crate::entry::{Entry, Kind, Piece};
use crate::had::Had;
use crate::index::{Change, Clash, Known, Put};
use crate::mark::{Mark, Marks, Sight};
use crate::name::{Name, Names};
use crate::probe::Shared;
use crate::publish::shown;
use crate::staying::with_last_copies;
use crate::workers::Workers;
use crate::write_files::{Placed, Placer};

/// Largest directories come over a slow link in this time.
pub(crate) const FETCH_WITHIN: Duration = Duration::from_secs(600);

/// A host that lags behind the others' index for longer goes on with what it has.
const REACH_WITHIN: Duration = Duration::from_secs(10);

/// Objects live ten minutes at least.
const TIDY_EVERY: Duration = Duration::from_secs(600);

/// Files that are named to the user of a directory which lacks many.
pub(crate) const MOST_NAMED: usize = 5;

/// Pause before a file that could not be put here is tried again.
const RETRY: Duration = Duration::from_secs(5);

/// Cheap to clone.
#[derive(Clone)]
pub struct Files(pub(crate) Arc<Inner>);

pub(crate) struct Inner {
    pub(crate) index: IndexClient,
    pub(crate) objects: Objects,
    pub(crate) mesh: Mesh,
    names: Names,
    pub(crate) links: Links,
    marks: Marks,
    pub(crate) workers: Workers,
    pub(crate) had: Had,
    folders: Mutex<BTreeMap<PathBuf, Arc<Folder>>>,
    shared: Shared,
    /// All hosts of the cluster.
    pub(crate) hosts: Hosts,
    /// The newest version that this node has written.
    written: AtomicU64,
    /// The time at which a request waited for the control nodes in vain, unless they have answered since.
    pub(crate) cut_off: Mutex<Option<Instant>>,
    /// The node's own: connections between object stores outlive a gateway's threads.
    runtime: Handle,
}

/// Which hosts there are now.
pub type Hosts = Arc<dyn Fn() -> Vec<NodeName> + Send + Sync>;

/// A directory that is used here.
#[derive(Default)]
struct Folder {
    /// Held by the task that changes it.
    turn: tokio::sync::Mutex<()>,
    /// Held from the first write of a file until all are noted.
    placing: Mutex<()>,
    /// All changes up to this version of the index are in it, but for what it lacks.
    upto: AtomicU64,
    /// The newest change that concerned it.
    newest: AtomicU64,
    lacks: Mutex<Lacks>,
}

#[derive(Default)]
struct Lacks {
    files: BTreeMap<Name, Option<String>>,
    tried: Option<Instant>,
}

impl Files {
    /// `projects` has the directories of sessions that were given none.
    pub fn new(
        index: IndexClient,
        objects: Objects,
        mesh: Mesh,
        projects: PathBuf,
        hosts: Hosts,
        links: Links,
    ) -> Self {
        Self(Arc::new(Inner {
            index,
            objects,
            mesh,
            names: Names { projects },
            links,
            marks: Marks::new(links),
            workers: Workers::default(),
            had: Had::default(),
            folders: Mutex::default(),
            shared: Shared::default(),
            hosts,
            written: AtomicU64::default(),
            cut_off: Mutex::default(),
            runtime: Handle::current(),
        }))
    }

    /// Whether a directory has all that this host knows of. Takes microseconds.
    pub fn is_current(&self, folder: &Path) -> bool {
        let here = self.folder(folder);
        if here.lacks.lock().are_due() {
            return false;
        }
        let index = self.0.index.mirror.read();
        let upto = here.upto.load(Ordering::Acquire);
        if upto < index.version() {
            let below = self.name(folder).below();
            if index.since(upto).any(|(name, _)| below.contains(name)) {
                return false;
            }
            here.upto.fetch_max(index.version(), Ordering::AcqRel);
        }
        true
    }

    /// Puts into a directory what other hosts have written below it. Goes on when the caller stops waiting.
    pub async fn bring(&self, folder: &Path) {
        let (files, folder) = (self.clone(), folder.to_owned());
        let brought = self.spawn(async move { files.bring_now(&folder).await });
        if let Err(error) = brought.await {
            tracing::error!(%error, "files are not brought");
        }
    }

    /// Starts work that has to outlive its caller, because it must not stop half-way. Each step of such work has a deadline.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        let _entered = self.0.runtime.enter();
        nbos_supervision::spawn(task)
    }

    async fn bring_now(&self, folder: &Path) {
        let here = self.folder(folder);
        let _turn = here.turn.lock().await;
        if self.is_current(folder) {
            return;
        }
        let (version, wanted) = self.wanted(folder, &here);
        let (files, at) = (self.clone(), folder.to_owned());
        let (wanted, missing) = blocking(move || files.sort_out(&at, wanted)).await;
        // A node that has just started may have the index before it knows the hosts.
        let deadline = Instant::now() + REACH_WITHIN;
        while !missing.is_empty() && (self.0.hosts)().is_empty() && Instant::now() < deadline {
            tokio::time::sleep(REACH_WITHIN / 200).await;
        }
        let mut obstacle = None;
        if !missing.is_empty()
            && let Err(error) = self
                .0
                .objects
                .fetch(&missing, &self.peers(), FETCH_WITHIN, |_| ())
                .await
        {
            tracing::info!(%error, "content of files is not here yet");
            obstacle = Some(error.to_string());
        }
        let (files, at) = (self.clone(), folder.to_owned());
        let placed = blocking(move || files.place(&at, wanted, obstacle.as_deref())).await;
        let mut lacks = here.lacks.lock();
        *lacks = Lacks {
            files: placed,
            tried: Some(Instant::now()),
        };
        here.upto.fetch_max(version, Ordering::AcqRel);
    }

    /// As [`Self::bring`], once this host knows the index of this version.
    pub async fn follow(&self, folder: &Path, version: u64) {
        if !self.0.index.mirror.reach(version, REACH_WITHIN).await {
            tracing::warn!(version, "this host does not hear of changes of files");
        }
        self.bring(folder).await;
    }

    /// The newest change in a directory that this host knows of.
    pub fn newest(&self, folder: &Path) -> u64 {
        self.folder(folder).newest.load(Ordering::Acquire)
    }

    /// What the user of a directory is to be told: what is not as it should be, and which files were changed in two places after `since`.
    #[doc(hidden)]
    pub fn notices(&self, folder: &Path, since: u64) -> Vec<CodedError> {
        let (here, away) = (self.folder(folder), self.news_of_staying(folder));
        let lacks = here.lacks.lock();
        let lacking = lacks.files.iter().filter_map(|(name, why)| Some((name, why.as_ref()?)));
        let older = lacking
            .clone()
            .find(|(name, _)| self.has_older(name))
            .map(|(name, why)| {
                let (code, path) = (ErrorCode::CellHasOlderFile, shown(&self.path(name), folder));
                code.error(format!("this host has an older version of '{path}': {why}"))
            });
        let more = lacking.clone().count().saturating_sub(MOST_NAMED);
        let more = (more > 0).then(|| {
            ErrorCode::FileNotHere.error(format!(
                "{more} more files are not on this host as other hosts have them"
            ))
        });
        let lacking = lacking.take(MOST_NAMED).map(|(name, why)| {
            let path = shown(&self.0.names.path(name), folder);
            ErrorCode::FileNotHere.error(format!("'{path}' is not on this host as other hosts have it: {why}"))
        });
        let name = self.name(folder);
        let below = name.below();
        let index = self.0.index.mirror.read();
        let clashes = index.clashes().filter(|clash| clash.version > since);
        let clashes = clashes.filter(|clash| below.contains(&clash.name));
        let clashes = clashes.map(|clash| self.tell(clash, folder));
        lacking.chain(more).chain(older).chain(away).chain(clashes).collect()
    }

    /// Forgets the files of a deleted session that worked in a directory of its own: no other session can find them.
    pub async fn forget(&self, session: &str) {
        let folder = self.name(&self.0.names.projects.join(session));
        let changes: Vec<Change> = {
            let index = self.0.index.mirror.read();
            let files = index.below(&folder).filter(|(_, known)| known.entry.kind != Kind::Gone);
            let change = |(name, _): (&Name, &Known)| Change {
                name: name.clone(),
                entry: Entry::default(),
                had: u64::MAX,
            };
            with_last_copies(&index, files.map(change).collect())
        };
        if let Err(why) = self.change(changes).await {
            tracing::warn!(why, session, "files of a deleted session are kept");
        }
    }

    /// Which version of the index this host knows.
    pub fn version(&self) -> u64 {
        self.0.index.mirror.read().version()
    }

    /// A session's process works in a directory.
    pub fn enter(&self, session: &str, folder: &Path, pid: u32) {
        self.0.workers.enter(session, folder, pid);
    }

    pub fn leave(&self, session: &str) {
        self.0.workers.leave(session);
    }

    /// A cell of the session runs from now on, or its files are known.
    pub fn writes(&self, session: &str, writes: bool) {
        let now = i64::try_from(nbos_protocol::time::now().as_nanos()).unwrap_or(i64::MAX);
        self.0.workers.write(session, writes.then_some(now));
    }

    /// Chunks of files, which have to be kept.
    pub fn chunks(&self) -> BTreeSet<BlobId> {
        self.0.index.mirror.read().chunks().collect()
    }

    /// Drops chunks that no file has any more, on a node that keeps no sessions.
    pub async fn keep_tidy(self) {
        loop {
            tokio::time::sleep(TIDY_EVERY).await;
            if let Err(error) = self.0.objects.retain(&self.chunks()).await {
                tracing::warn!(%error, "objects not dropped");
            }
        }
    }

    /// Whether this host sees the very directory of a mark.
    pub(crate) fn sees(&self, mark: &Mark) -> bool {
        self.0.marks.see(mark, &self.0.names) == Sight::Same
    }

    /// Whether all hosts see the very directory of a mark: then nothing is published.
    pub(crate) async fn is_shared(&self, mark: &Mark) -> bool {
        let hosts = (self.0.hosts)();
        let is_shared = self.0.shared.is_seen_by(&hosts, mark, &self.0.mesh).await;
        if is_shared {
            self.0.shared.leave_out(mark.clone());
        }
        is_shared
    }

    /// Whether a directory has changes that were not published, because all hosts saw it until now.
    pub(crate) fn was_shared(&self, mark: &Mark) -> bool {
        self.0.shared.take_unpublished(mark)
    }

    pub(crate) fn host(&self) -> String {
        self.0.mesh.local().to_string()
    }

    pub(crate) fn name(&self, path: &Path) -> Name {
        self.0.names.of(path)
    }

    pub(crate) fn mark(&self, folder: &Path) -> io::Result<Mark> {
        self.0.marks.of(folder, &self.0.names)
    }

    /// What the index has at a name, and the version that this host has there.
    pub(crate) fn known(&self, name: &Name) -> (Option<Entry>, u64) {
        let index = self.0.index.mirror.read();
        (
            index.get(name).map(|known| known.entry.clone()),
            self.0.had.version(name),
        )
    }

    /// The files at or below a path that could not be put into a directory, and why.
    pub(crate) fn lacking_at(&self, folder: &Path, path: &Path) -> Vec<(Name, String)> {
        let (here, name) = (self.folder(folder), self.name(path));
        let lacks = here.lacks.lock();
        let lacking = lacks
            .files
            .get_key_value(&name)
            .into_iter()
            .chain(lacks.files.range(name.below()));
        lacking
            .filter_map(|(name, why)| Some((name.clone(), why.clone()?)))
            .collect()
    }

    /// Waits until the files that are being written into a directory at this moment are noted.
    pub(crate) fn wait_for_placing(&self, folder: &Path) {
        let overlaps = |(path, _): &(&PathBuf, _)| path.starts_with(folder) || folder.starts_with(path);
        let busy: Vec<_> = self
            .0
            .folders
            .lock()
            .iter()
            .filter(overlaps)
            .map(|(_, it)| Arc::clone(it))
            .collect();
        for here in busy {
            drop(here.placing.try_lock_for(REACH_WITHIN));
        }
    }

    /// Waits until this node's copy of the index has the node's own changes.
    pub(crate) async fn hear_own_changes(&self) {
        self.0
            .index
            .mirror
            .reach(self.0.written.load(Ordering::Acquire), REACH_WITHIN)
            .await;
    }

    /// This version has come onto the disk.
    pub(crate) fn arrive(&self, name: Name, version: u64, entry: &Entry) {
        let path = self.path(&name);
        self.0.had.note(name, version, entry);
        if !matches!(entry.kind, Kind::Gone | Kind::Stays(_)) {
            self.0.workers.arrive(&path);
        }
    }

    /// Has the control nodes take changes in. Returns what the user is to be told.
    pub(crate) async fn put(&self, folder: &Path, put: Put) -> Result<Vec<String>, String> {
        let changes = with_last_copies(&self.0.index.mirror.read(), put.changes.clone());
        let taken = self
            .0
            .index
            .put(Put {
                id: put.id,
                mark: put.mark.clone(),
                changes,
            })
            .await?;
        self.0.written.fetch_max(taken.version, Ordering::AcqRel);
        for change in put.changes {
            self.arrive(change.name, taken.version, &change.entry);
        }
        let here = self.folder(folder);
        here.newest.fetch_max(taken.version, Ordering::AcqRel);
        // Where nothing else has come between, there is nothing to bring.
        let before = taken.version.saturating_sub(1);
        // A command that changed nothing is answered with the version of another one.
        let is_own = self
            .0
            .index
            .mirror
            .read()
            .since(before)
            .next()
            .is_some_and(|(_, known)| known.version == taken.version && known.mark == put.mark);
        if is_own && taken.clashes.is_empty() {
            let _ = here
                .upto
                .compare_exchange(before, taken.version, Ordering::AcqRel, Ordering::Acquire);
        }
        let clashes = taken.clashes.iter().map(|clash| self.tell(clash, folder));
        let mut news: Vec<String> = clashes.map(|notice| notice.to_string()).collect();
        if taken.refused > 0 {
            news.push(format!(
                "{}: {} new files stay on this host: the cluster keeps no more than 200 000",
                ErrorCode::FileStays,
                taken.refused
            ));
        }
        Ok(news)
    }

    fn tell(&self, clash: &Clash, folder: &Path) -> CodedError {
        let path = |name: &Name| shown(&self.0.names.path(name), folder);
        ErrorCode::FileChangedTwice.error(format!(
            "'{}' was changed in two places at once: the later change counts, and the other one is in '{}'",
            path(&clash.name),
            path(&clash.other)
        ))
    }

    fn folder(&self, path: &Path) -> Arc<Folder> {
        let mut folders = self.0.folders.lock();
        if let Some(folder) = folders.get(path) {
            return Arc::clone(folder);
        }
        Arc::clone(folders.entry(path.to_owned()).or_default())
    }

    /// What has changed since the directory was last looked at, and what it lacks; and the version of the index that has this.
    fn wanted(&self, folder: &Path, here: &Folder) -> (u64, Vec<(Name, Known)>) {
        let below = self.name(folder).below();
        let lacks = here.lacks.lock();
        let index = self.0.index.mirror.read();
        let news = index.since(here.upto.load(Ordering::Acquire));
        let news = news.filter(|(name, _)| below.contains(*name));
        let again = lacks.files.keys().filter_map(|name| Some((name, index.get(name)?)));
        let wanted: BTreeMap<&Name, &Known> = again.chain(news).collect();
        let newest = wanted.values().map(|known| known.version).max();
        here.newest.fetch_max(newest.unwrap_or_default(), Ordering::AcqRel);
        let wanted = wanted.into_iter().map(|(name, known)| (name.clone(), known.clone()));
        (index.version(), wanted.collect())
    }

    /// What is not in the directory yet, and the chunks that this host lacks for it.
    fn sort_out(&self, folder: &Path, mut wanted: Vec<(Name, Known)>) -> (Vec<(Name, Known)>, Vec<BlobId>) {
        wanted.retain_mut(|(name, known)| {
            self.fall_back(name, known);
            let is_here = self.0.marks.see(&known.mark, &self.0.names) == Sight::Same
                || matches!(known.entry.kind, Kind::Stays(_))
                || Entry::at(&self.0.names.path(name)).is_ok_and(|found| {
                    found.is_some_and(|found| found.is(&known.entry) && !known.is_ambiguous(found.stamp))
                });
            if is_here {
                self.0.had.note(name.clone(), known.version, &known.entry);
            }
            !is_here
        });
        let chunks: BTreeSet<BlobId> = wanted
            .iter()
            .flat_map(|(_, known)| known.entry.pieces())
            .map(|piece| piece.chunk)
            .collect();
        tracing::debug!(folder = %folder.display(), files = wanted.len(), "files are brought");
        (wanted, self.0.objects.missing(&chunks))
    }

    /// Returns what the directory lacks then, and why. `obstacle` has kept content from this host.
    fn place(
        &self,
        folder: &Path,
        wanted: Vec<(Name, Known)>,
        obstacle: Option<&str>,
    ) -> BTreeMap<Name, Option<String>> {
        let here = self.folder(folder);
        let _placing = here.placing.lock();
        let (copied, wanted): (Vec<_>, Vec<_>) = wanted
            .into_iter()
            .partition(|(_, known)| self.0.marks.see(&known.mark, &self.0.names) == Sight::Copied);
        let why = "this directory has the mark of another host's, a file '.nbos-…'; if it is a copy, delete that file";
        let mut lacking: BTreeMap<Name, Option<String>> = copied
            .into_iter()
            .map(|(name, _)| (name, Some(why.to_owned())))
            .collect();
        let folders = {
            let index = self.0.index.mirror.read();
            let below = index.below(&self.name(folder));
            let folders = below.filter(|(_, known)| known.entry.kind == Kind::Folder);
            folders.map(|(name, _)| self.0.names.path(name)).collect()
        };
        let versions: BTreeMap<PathBuf, &(Name, Known)> =
            wanted.iter().map(|file| (self.0.names.path(&file.0), file)).collect();
        let last: RefCell<Option<(BlobId, Bytes)>> = RefCell::new(None);
        let content = |piece: &Piece| self.content(piece, &last, obstacle);
        let placer = match Placer::new(folder, self.0.links, folders, &self.0.workers, &content) {
            Ok(placer) => placer,
            Err(error) => {
                let all = wanted.into_iter().map(|(name, _)| (name, Some(error.to_string())));
                return all.collect();
            }
        };
        let paths = versions.iter().map(|(path, (_, known))| (path.clone(), known.clone()));
        let in_turn = |path: &Path, place: &dyn Fn() -> Placed| {
            let (name, known) = versions[path];
            self.place_in_turn(name, known, place)
        };
        for (path, placed) in placer.put_all(paths.collect(), in_turn) {
            let Some((name, _)) = versions.get(&path) else {
                continue;
            };
            match placed {
                Placed::Here => {}
                Placed::Changing => {
                    lacking.insert(name.clone(), None);
                }
                Placed::Lacking(why) => {
                    lacking.insert(name.clone(), Some(why));
                }
            }
        }
        lacking
    }

    /// A piece of a file; small files share chunks, so the last one is kept.
    fn content(
        &self,
        piece: &Piece,
        last: &RefCell<Option<(BlobId, Bytes)>>,
        obstacle: Option<&str>,
    ) -> io::Result<Bytes> {
        let known = last.borrow().clone().filter(|(chunk, _)| *chunk == piece.chunk);
        let content = match known {
            Some((_, content)) => content,
            None => {
                let read = self.0.runtime.block_on(self.0.objects.read(piece.chunk));
                let content = read.map_err(|error| {
                    let why = obstacle.map_or_else(|| error.to_string(), str::to_owned);
                    io::Error::other(format!("its content is not here: {why}"))
                })?;
                *last.borrow_mut() = Some((piece.chunk, content.clone()));
                content
            }
        };
        let (at, size) = (piece.at as usize, piece.size as usize);
        match content.len() >= at + size {
            true => Ok(content.slice(at..at + size)),
            false => Err(io::Error::other("its content is shorter than it was")),
        }
    }

    /// All other hosts, those first that can be reached.
    pub(crate) fn peers(&self) -> Vec<NodeName> {
        let others = (self.0.hosts)().into_iter().filter(|host| host != self.0.mesh.local());
        let is_up = |host: &NodeName| matches!(self.0.mesh.peer_state(host), PeerState::Up { .. });
        let (up, away): (Vec<_>, Vec<_>) = others.partition(is_up);
        [up, away].concat()
    }

    pub(crate) fn path(&self, name: &Name) -> PathBuf {
        self.0.names.path(name)
    }
}

impl fmt::Debug for Files {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Files")
    }
}

impl Lacks {
    /// It is time to try again.
    fn are_due(&self) -> bool {
        !self.files.is_empty() && self.tried.is_none_or(|tried| tried.elapsed() >= RETRY)
    }
}

/// Runs work that waits for the disk.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(work)
        .await
        .expect("invariant: work on files does not panic")
}
