//! The directory in which the session works, where hosts have disks of their own: it has what other hosts wrote there before anything here
//! needs it, and they hear of what cells write.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use nbos_files::internal::publish_after_cell;
use nbos_files::{CellNotes, Files, Shelf, Waits};
use nbos_protocol::{Channel, JupyterMessage, Pinned, RequestMeta};
use nbos_python::{
    Answer, Captured, ChildEvent, ChildHandle, ChildId, Flow, Group, Order, Question, RawDelta, RawPinned,
};
use nbos_supervision::SpawnTask;
use tokio::task::AbortHandle;

use super::actor::State;
use super::message::Message;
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
    pub(super) notice: Option<String>,
}

/// A cell that waits until the directory is ready, and the messages for the shell that came after it.
struct Held {
    cell: JupyterMessage,
    meta: RequestMeta,
    behind: Vec<JupyterMessage>,
}

impl WorkingDirectory {
    /// Whether the message has to wait, and does so.
    pub(super) fn holds(&mut self, message: &JupyterMessage) -> bool {
        let Some(held) = self.held.as_mut().filter(|held| held.behind.len() < MAX_HELD) else {
            return false;
        };
        held.behind.push(message.clone());
        true
    }
}

impl State {
    /// A new process works there, with the packages of this environment.
    pub(super) fn enter(&mut self, folder: Option<&Path>, environment: Option<&Path>) {
        self.directory = WorkingDirectory {
            folder: folder.map(Path::to_owned),
            shelf: folder
                .zip(environment)
                .and_then(|(folder, environment)| self.shelf(folder, environment)),
            told: self.services.files.as_ref().map_or(0, Files::version),
            ..WorkingDirectory::default()
        };
    }

    /// A session in a directory of its own has none: no other kernel could use it.
    fn shelf(&self, folder: &Path, environment: &Path) -> Option<Shelf> {
        let (options, files) = (&self.services.options, self.services.files.as_ref()?);
        let below = &options.environments.as_ref()?.below;
        let is_own = folder.ends_with(self.identity.spec.directory_of(self.identity.kernel).to_string());
        (!is_own).then(|| files.shelf(environment.strip_prefix(below).unwrap_or(environment)))
    }

    /// The process is up.
    pub(super) fn has_entered(&self, pid: u32) {
        if let Some((files, folder)) = self.files() {
            files.enter(&self.identity.kernel.to_string(), &folder, pid);
        }
    }

    /// The process works in another folder from now on, with the same packages.
    pub(super) fn change_folder(&mut self, folder: PathBuf) {
        if self.directory.folder.as_ref() != Some(&folder) {
            (self.directory.folder, self.directory.notice) = (Some(folder), None);
            if let Some(pid) = self.child.as_ref().and_then(ChildHandle::pid) {
                self.has_entered(pid);
            }
        }
    }

    pub(super) fn leave(&self) {
        if let Some(files) = &self.services.files {
            files.leave(&self.identity.kernel.to_string());
        }
    }

    pub(super) fn files(&self) -> Option<(Files, PathBuf)> {
        self.services.files.clone().zip(self.directory.folder.clone())
    }

    /// Sends a cell to the process, once its directory has what other hosts have.
    pub(super) fn run(&mut self, mut cell: JupyterMessage, mut meta: RequestMeta) {
        meta.renamed = self.follow_rename();
        meta.files.extend(self.directory.notice.clone());
        let files = self.files().filter(|_| self.directory.held.is_none());
        let (Some((files, folder)), Some(child)) = (files, self.child.as_ref().map(|child| child.id)) else {
            meta.write(&mut cell);
            return self.send_to_child(Channel::Shell, cell);
        };
        // A cell is cut with its process, so only the first cell of a process can find what it has left.
        let is_first = !std::mem::replace(&mut self.directory.is_searched, true);
        if !is_first && files.is_current(&folder) {
            return self.begin(&files, &folder, cell, meta, None);
        }
        let (behind, notes) = (Vec::new(), self.cell_notes());
        self.directory.held = Some(Held { cell, meta, behind });
        self.pipe(async move {
            files.bring(&folder).await;
            let leftovers = match is_first {
                true => files.leftovers(&folder, notes).await,
                false => None,
            };
            Message::FilesHere(child, leftovers)
        });
    }

    /// The directory is ready for the cell that waits for it.
    pub(super) fn files_are_here(&mut self, leftovers: Option<String>) {
        let (Some(held), Some((files, folder))) = (self.directory.held.take(), self.files()) else {
            return;
        };
        self.begin(&files, &folder, held.cell, held.meta, leftovers);
        for message in held.behind {
            self.send_to_child(Channel::Shell, message);
        }
    }

    fn cell_notes(&self) -> CellNotes {
        CellNotes::of_node(&self.services.spill)
    }

    fn begin(
        &mut self,
        files: &Files,
        folder: &Path,
        mut cell: JupyterMessage,
        mut meta: RequestMeta,
        leftovers: Option<String>,
    ) {
        meta.files.extend(files.news(folder, self.directory.told));
        meta.files.extend(leftovers);
        self.directory.told = files.version();
        meta.packages = self.directory.shelf.as_ref().and_then(Shelf::visit);
        meta.write(&mut cell);
        files.writes(&self.identity.kernel.to_string(), true);
        self.cell_notes().begin(&self.identity.kernel.to_string(), folder);
        self.send_to_child(Channel::Shell, cell);
    }

    /// The process has found these files changed, and waits until others can have them.
    pub(super) fn publish(&self, id: u64, paths: &[PathBuf]) {
        let Some(child) = &self.child else { return };
        let (orders, number) = (child.orders(), child.id);
        let answer = move |news, again| Order::Filed { need: id, news, again };
        let Some((files, folder)) = self.files() else {
            return self.order(answer(Vec::new(), false));
        };
        let paths = paths.iter().map(|path| folder.join(path)).collect();
        let (chunks, waits) = (self.chunks.clone(), self.waits(number));
        let session = self.identity.kernel.to_string();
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
    pub(super) fn answer_question(&mut self, need: u64, question: Question) {
        let Some(child) = &self.child else { return };
        let (orders, waits) = (child.orders(), self.waits(child.id));
        let (files, shelf, chunks) = (self.files(), self.directory.shelf.clone(), self.chunks.clone());
        let answering = self.myself.spawn_task(async move {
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
            let _ = orders.send(Order::Answer { need, answer }).await;
        });
        if let Some(before) = self.directory.answering.replace(answering.abort_handle()) {
            before.abort();
        }
    }

    /// Tells the cell of this process what its chunks wait for.
    fn waits(&self, id: ChildId) -> Waits {
        let myself = self.myself.clone();
        Arc::new(move |failure| {
            let flow = Flow {
                id,
                event: ChildEvent::ChunkWaits(failure),
                permit: None,
            };
            let _ = myself.cast(Message::Child(flow));
        })
    }

    /// Completes a change by what the process does not know: the files that stay on a host, like variables that cannot leave their process; and
    /// after a cell or with a save point the newest files that it could see, when that is news.
    pub(super) fn name_files(&mut self, delta: &mut RawDelta) {
        let Some((files, folder)) = self.files() else {
            return;
        };
        let staying = files.staying(&folder).into_iter();
        delta.pinned.extend(staying.map(|(path, host)| RawPinned {
            name: Pinned::name_of_file(&path),
            type_name: "file".to_owned(),
            why: "it is on that host alone (NB0914)".to_owned(),
            home: Some(host),
            cell: Some(0),
        }));
        let is_end = matches!(delta.of, Captured::Cell { .. });
        let is_record = |group: &Group| [SavePoint::KEY, Written::KEY].contains(&group.key.as_str());
        if !is_end && !delta.groups.iter().any(is_record) {
            return;
        }
        let newest = files.newest(&folder);
        let is_news = newest > self.directory.named;
        // Files that a running cell sends may fail without its process.
        if is_end {
            files.writes(&self.identity.kernel.to_string(), false);
            self.cell_notes().end(&self.identity.kernel.to_string());
            self.directory.named = newest;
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
