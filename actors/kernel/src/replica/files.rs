//! The directory in which the session works, where hosts have disks of their own: it has what other hosts wrote there before anything here
//! needs it, and they hear of what cells write.

mod environment;
mod project;
mod renamed;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use nbos_files::internal::{bring_for_cell, publish_after_cell};
use nbos_files::{CellNotes, Files, Shelf, Waits};
use nbos_protocol::internal::{ErrorCode, Pin, PinKind, set_meta};
use nbos_protocol::{Channel, JupyterMessage, RequestMeta};
use nbos_python::internal::{Capture, Envelope, ProcessEvent, ReportedPin, ShimOrder};
use nbos_python::{Answer, Captured, ChildId, Chunks, Group, KernelEnv, Owner, Question};
use nbos_supervision::SpawnTask;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;

use self::environment::{variables, working_dir};
use super::context::Context;
use super::message::Message;
use super::process::Process;
use crate::state::{Record, SavePoint, Written};

/// Names the newest change of files that a cell could see. A replica has that change, too, before it applies the cell's.
pub(super) const KEY: &str = "@files";

/// Requests that a cell makes while its code runs have numbers from here on: `OF_RUNNING_CELL` in `nbos_kernel/wire/calls.py`.
const OF_RUNNING_CELL: u64 = 1 << 40;

/// Messages held for a process; as many wait at its socket.
const MAX_HELD: usize = 1_024;

#[derive(Default)]
pub(super) struct WorkingDirectory {
    /// Where the process works.
    folder: Option<PathBuf>,
    /// The project whose Python the process has lies so many folders above. All of that project's files travel.
    depth: usize,
    /// The process is needed, so its build waits for no other host's lock.
    is_awaited: Arc<AtomicBool>,
    /// The packages of its project.
    shelf: Option<Shelf>,
    /// The task that answers its last question.
    answering: Option<AbortHandle>,
    /// What became of files up to this version of their index is known to the process.
    told: u64,
    /// The newest change of files that this process's cells have named in the log.
    named: u64,
    /// The session's directory was searched for what cut cells have left there.
    is_searched: bool,
    held: Option<Held>,
    /// Says that the process works elsewhere, because its folder is gone.
    notice: Option<String>,
    renamed: Option<renamed::Renamed>,
}

/// A cell that waits until the directory is ready, and the messages for the shell that came after it.
struct Held {
    cell: JupyterMessage,
    meta: RequestMeta,
    behind: Vec<JupyterMessage>,
    /// The wait ends when this is dropped.
    waiting: Option<oneshot::Sender<()>>,
}

/// The notices that the replica gives a cell after it has waited for the directory.
#[derive(Debug, Default)]
pub(super) struct Brought {
    doubt: Option<String>,
    leftovers: Option<String>,
}

impl WorkingDirectory {
    /// Begins anew for a new process, and gives the environment of that process.
    pub(super) fn enter(&mut self, cx: &Context) -> KernelEnv {
        let cwd = working_dir(cx);
        let (spec, depth) = (&cx.identity.spec, project::depth(cx, cwd.as_deref()));
        let top = cwd.as_deref().and_then(|cwd| cwd.ancestors().nth(depth));
        let owner = Owner::of_spec(spec, top).with_folders(cx.services.pythons.folders(), spec);
        // A folder that is gone may be found again, and the process then needs that folder's packages.
        let gone = renamed::missing_directory(cx);
        let mut env = variables(cx, gone.as_ref().or(cwd.as_ref()).map(PathBuf::as_path), &owner);
        env.extend((depth > 0).then(|| ("NBOS_PROJECT_DEPTH".to_owned(), depth.to_string())));
        let project = cwd.as_deref().zip(env.get("NBOS_ENVIRONMENT"));
        *self = Self {
            folder: cwd.clone(),
            depth,
            shelf: project.and_then(|(folder, environment)| Self::shelf(cx, folder, Path::new(environment))),
            told: cx.services.files.as_ref().map_or(0, Files::version),
            notice: gone.as_deref().map(renamed::notice),
            ..Self::default()
        };
        KernelEnv { env, cwd, owner }
    }

    /// A message for the shell waits behind a cell that waits for the directory.
    pub(super) fn send(&mut self, cx: &Context, process: &Process, channel: Channel, message: JupyterMessage) {
        match &mut self.held {
            Some(held) if channel == Channel::Shell && held.behind.len() < MAX_HELD => held.behind.push(message),
            _ => process.send(cx, channel, message),
        }
    }

    /// A session in a directory of its own has none: no other kernel could use it.
    fn shelf(cx: &Context, folder: &Path, environment: &Path) -> Option<Shelf> {
        let (options, files) = (&cx.services.options, cx.services.files.as_ref()?);
        let below = &options.environments.as_ref()?.below;
        let is_own = folder.ends_with(cx.identity.spec.directory_of(cx.identity.kernel).to_string());
        (!is_own).then(|| files.shelf(environment.strip_prefix(below).unwrap_or(environment)))
    }

    /// The process is up.
    pub(super) fn has_entered(&self, cx: &Context, pid: u32) {
        if let Some((files, folder)) = self.files(cx) {
            files.enter(&cx.session(), &folder, pid);
        }
    }

    /// A spare process runs the cells from now on. The process before it has told the news of the files.
    pub(super) fn take_over(&mut self, cx: &Context, process: &Process) {
        self.told = cx.services.files.as_ref().map_or(0, Files::version);
        if let Some(pid) = process.pid() {
            self.has_entered(cx, pid);
        }
    }

    /// The process works in another folder from now on, with the same packages.
    fn change_folder(&mut self, cx: &Context, process: &Process, folder: PathBuf) {
        if self.folder.as_ref() != Some(&folder) {
            self.depth = project::depth(cx, Some(&folder));
            (self.folder, self.notice) = (Some(folder), None);
            if let Some(pid) = process.pid() {
                self.has_entered(cx, pid);
            }
        }
    }

    pub(super) fn leave(cx: &Context) {
        if let Some(files) = &cx.services.files {
            files.leave(&cx.session());
        }
    }

    pub(super) fn files(&self, cx: &Context) -> Option<(Files, PathBuf)> {
        let (files, top) = (
            cx.services.files.as_ref()?,
            self.folder.as_ref()?.ancestors().nth(self.depth)?,
        );
        let is_shared = cx.services.pythons.folders().around(top).is_some();
        (!is_shared).then(|| (files.clone(), top.to_owned()))
    }

    /// Sends a cell to the process, once its directory has what other hosts have.
    pub(super) fn run(&mut self, cx: &Context, process: &Process, mut cell: JupyterMessage, mut meta: RequestMeta) {
        meta.renamed = self.follow_rename(cx, process);
        meta.files.extend(self.notice.clone());
        let files = self.files(cx).filter(|_| self.held.is_none());
        let (Some((files, folder)), Some(child)) = (files, process.id()) else {
            meta.write(&mut cell);
            return self.send(cx, process, Channel::Shell, cell);
        };
        // A cell is cut with its process, so only the first cell of a process can find what it has left.
        let is_first = !std::mem::replace(&mut self.is_searched, true);
        let (waiting, interrupted) = oneshot::channel();
        let (behind, notes) = (Vec::new(), CellNotes::of_node(&cx.services.spill));
        self.held = Some(Held {
            cell,
            meta,
            behind,
            waiting: Some(waiting),
        });
        cx.pipe(async move {
            let doubt = tokio::select! {
                doubt = bring_for_cell(&files, &folder) => doubt,
                _ = interrupted => return Message::FilesHere(child, Brought::default()),
            };
            let leftovers = match is_first {
                true => files.leftovers(&folder, notes).await,
                false => None,
            };
            Message::FilesHere(child, Brought { doubt, leftovers })
        });
    }

    /// A signal cannot reach a cell that waits here, so that cell goes to the process at once, which runs none of its code.
    pub(super) fn interrupt(&mut self) {
        if let Some(held) = &mut self.held {
            (held.waiting, self.is_searched) = (None, false);
        }
    }

    /// The directory is ready for the cell that waits for it.
    pub(super) fn files_are_here(&mut self, cx: &Context, process: &Process, brought: Brought) {
        let Some(held) = self.held.take() else { return };
        let mut cell = self.begin(cx, held.cell, held.meta, brought);
        if held.waiting.is_none() {
            set_meta(&mut cell, "interrupted", true.into());
        }
        for message in std::iter::once(cell).chain(held.behind) {
            self.send(cx, process, Channel::Shell, message);
        }
    }

    /// Notes that the cell writes from now on, and gives it with the news of its directory.
    fn begin(
        &mut self,
        cx: &Context,
        mut cell: JupyterMessage,
        mut meta: RequestMeta,
        brought: Brought,
    ) -> JupyterMessage {
        let Some((files, folder)) = &self.files(cx) else {
            meta.write(&mut cell);
            return cell;
        };
        let mut notices = files.notices(folder, self.told);
        meta.files.extend(notices.iter().map(ToString::to_string));
        meta.files
            .extend(brought.leftovers.into_iter().chain(brought.doubt.clone()));
        self.told = files.version();
        meta.packages = self.shelf.as_ref().and_then(Shelf::visit);
        meta.write(&mut cell);
        // Any cell may read an outdated file, so the process shows that notice each time, and the others once.
        notices.retain(|notice| notice.code == ErrorCode::CellHasOlderFile);
        let repeated: Vec<String> = notices.iter().map(ToString::to_string).chain(brought.doubt).collect();
        if !repeated.is_empty() {
            set_meta(&mut cell, "repeated", repeated.into());
        }
        files.writes(&cx.session(), true);
        CellNotes::of_node(&cx.services.spill).begin(&cx.session(), folder);
        cell
    }

    /// The process has found these files changed, and waits until others can have them.
    pub(super) fn publish(&self, cx: &Context, process: &Process, chunks: &Chunks, id: u64, paths: &[PathBuf]) {
        let Some(child) = process.handle() else { return };
        let (orders, number) = (child.orders(), child.id);
        let answer = move |news, again| ShimOrder::Filed { need: id, news, again };
        let Some((files, folder)) = self.files(cx) else {
            return process.order(cx, answer(Vec::new(), false));
        };
        let paths = paths.iter().map(|path| folder.join(path)).collect();
        let (chunks, waits) = (chunks.clone(), Self::waits(cx, number));
        let session = cx.session();
        // The task outlives the replica: a publication that is cut would leave the index and the directory at odds.
        nbos_supervision::spawn(async move {
            let published = match id >= OF_RUNNING_CELL {
                true => files.publish_meanwhile(&folder, paths, &chunks).await,
                false => publish_after_cell(&files, &session, &folder, paths, &chunks, &waits).await,
            };
            // A closed channel means that the process is gone.
            let _ = orders.send(answer(published.news, published.again)).await;
        });
    }

    /// A process waits for one answer at a time, so a question ends the work on the one before.
    pub(super) fn answer_question(
        &mut self,
        cx: &Context,
        process: &Process,
        chunks: &Chunks,
        need: u64,
        question: Question,
    ) {
        let Some(child) = process.handle() else { return };
        let (orders, waits) = (child.orders(), Self::waits(cx, child.id));
        let (files, shelf, chunks) = (self.files(cx), self.shelf.clone(), chunks.clone());
        let answering = cx.myself.spawn_task(async move {
            let texts = |texts| {
                Ok(Answer {
                    texts,
                    ..Answer::default()
                })
            };
            let answer = match (question, shelf) {
                (Question::Folders, _) => texts(
                    files
                        .map(|(files, folder)| files.folders_in(&folder))
                        .unwrap_or_default(),
                ),
                (_, None) => Ok(Answer::default()),
                (Question::Labels, Some(shelf)) => texts(shelf.labels()),
                (Question::Chunk { name }, Some(shelf)) => shelf.chunk(&name).await.map(|chunk| Answer {
                    chunk,
                    ..Answer::default()
                }),
                (Question::Shelving(package), Some(shelf)) => {
                    shelf.put(package, &chunks, &waits).await.map(|()| Answer::default())
                }
            };
            // A closed channel means that the process is gone.
            let _ = orders.send(ShimOrder::Answer { need, answer }).await;
        });
        if let Some(before) = self.answering.replace(answering.abort_handle()) {
            before.abort();
        }
    }

    /// Tells the cell of this process what its chunks wait for.
    fn waits(cx: &Context, id: ChildId) -> Waits {
        let myself = cx.myself.clone();
        Arc::new(move |failure| {
            let flow = Envelope {
                id,
                event: ProcessEvent::ChunkWaits(failure.into()),
                permit: None,
            };
            let _ = myself.cast(Message::Child(flow));
        })
    }

    /// Completes a change by what the process does not know: the files that stay on a host, like variables that cannot leave their process; and
    /// after a cell or with a save point the newest files that it could see, when that is news.
    pub(super) fn name_files(&mut self, cx: &Context, delta: &mut Capture) {
        let Some((files, folder)) = self.files(cx) else {
            return;
        };
        let staying = files.staying(&folder).into_iter();
        delta.pinned.extend(staying.map(|(path, host)| ReportedPin {
            name: Pin::name_of_file(&path),
            type_name: "file".to_owned(),
            why: "it is on that host alone (NB0914)".to_owned(),
            home: Some(host),
            cell: Some(0),
            kind: PinKind::File,
        }));
        let is_end = matches!(delta.of, Captured::Cell { .. });
        let is_record = |group: &Group| [SavePoint::KEY, Written::KEY].contains(&group.key.as_str());
        if !is_end && !delta.groups.iter().any(is_record) {
            return;
        }
        let newest = files.newest(&folder);
        let is_news = newest > self.named;
        // Files that a running cell sends may fail without its process.
        if is_end {
            files.writes(&cx.session(), false);
            CellNotes::of_node(&cx.services.spill).end(&cx.session());
            self.named = newest;
        }
        if is_news {
            delta.groups.push(Group {
                key: KEY.to_owned(),
                names: Vec::new(),
                rank: 0,
                inline: Bytes::copy_from_slice(&newest.to_le_bytes()),
                buffers: Vec::new(),
            });
        }
    }
}

/// Takes the group that names files out of a change; gives the newest change of files that the other groups may need.
pub(super) fn named_files(groups: &mut Vec<Group>) -> u64 {
    let named = groups.extract_if(.., |group| group.key == KEY).last();
    let version = named.and_then(|group| Some(u64::from_le_bytes(group.inline[..].try_into().ok()?)));
    version.unwrap_or_default()
}
