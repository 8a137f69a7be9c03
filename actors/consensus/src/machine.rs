//! The application's state machine as openraft wants it: state in memory, snapshots on disk.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use nbos_protocol::internal::Coded;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use parking_lot::Mutex;

use crate::error::Error;
use crate::id::GroupId;
use crate::snapshot::SnapshotFile;
use crate::state_machine::StateMachine;
use crate::types::{Answer, LogId, Payload, Snapshot, SnapshotMeta, StoredMembership, Types};

/// The pause between two snapshots grows with each multiple of this size, so that all snapshots together take time in proportion to the
/// commands.
const SMALL_SNAPSHOT: u64 = 4 << 20;

/// A cheap handle. All clones share one state machine, which outlives a restart of its group's actor.
#[derive(Clone)]
pub(crate) struct Machine {
    inner: Arc<Inner>,
}

struct Inner {
    group: GroupId,
    state: tokio::sync::Mutex<State>,
    /// Why the state in memory is no state of the group, or cannot follow the log any further.
    failure: OnceLock<Error>,
    file: SnapshotFile,
    /// Held while the snapshot file is replaced.
    writing: Mutex<()>,
    /// The last entry in the snapshot file.
    stored: Mutex<Option<LogId>>,
    stored_bytes: AtomicU64,
    entries: AtomicU64,
    bytes: AtomicU64,
}

struct State {
    application: Box<dyn StateMachine>,
    last: Option<LogId>,
    membership: StoredMembership,
}

impl Machine {
    /// `stored` is the last entry in the file.
    pub(crate) fn new(
        group: GroupId,
        application: Box<dyn StateMachine>,
        file: SnapshotFile,
        stored: Option<LogId>,
    ) -> Self {
        let state = State {
            application,
            last: None,
            membership: StoredMembership::default(),
        };
        Self {
            inner: Arc::new(Inner {
                group,
                state: tokio::sync::Mutex::new(state),
                failure: OnceLock::new(),
                file,
                writing: Mutex::default(),
                stored: Mutex::new(stored),
                stored_bytes: AtomicU64::new(0),
                entries: AtomicU64::new(0),
                bytes: AtomicU64::new(0),
            }),
        }
    }

    /// Whether more entries, or bytes of commands, than these were applied since the last snapshot was begun. The limits are those for a
    /// small snapshot.
    pub(crate) fn has_grown_by(&self, entries: u64, bytes: u64) -> bool {
        let times = (self.inner.stored_bytes.load(Ordering::Relaxed) / SMALL_SNAPSHOT).max(1);
        self.inner.entries.load(Ordering::Relaxed) > entries * times
            || self.inner.bytes.load(Ordering::Relaxed) > bytes * times
    }

    pub(crate) fn failure(&self) -> Option<Error> {
        self.inner.failure.get().cloned()
    }

    /// The last entry in the snapshot file.
    pub(crate) fn stored(&self) -> Option<LogId> {
        *self.inner.stored.lock()
    }

    /// Does work whose time grows with the state on a thread of its own, so that heartbeats go on.
    async fn aside<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Inner) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let inner = self.inner.clone();
        let done = tokio::task::spawn_blocking(move || work(&inner));
        done.await.map_err(io::Error::other)?
    }
}

impl Inner {
    /// Replaces the snapshot file, unless the file is as new already.
    fn store(&self, meta: &SnapshotMeta, data: &[u8]) -> io::Result<()> {
        let _writing = self.writing.lock();
        let stored = *self.stored.lock();
        if stored.is_none() || stored < meta.last_log_id {
            self.file.write(meta, data)?;
            *self.stored.lock() = meta.last_log_id;
        }
        self.stored_bytes.store(data.len() as u64, Ordering::Relaxed);
        Ok(())
    }

    /// The state as it is now.
    fn copy(&self) -> io::Result<Snapshot> {
        let state = self.state.blocking_lock();
        if let Some(failure) = self.failure.get() {
            return Err(failure.clone().into());
        }
        let meta = SnapshotMeta {
            last_log_id: state.last,
            last_membership: state.membership.clone(),
        };
        let snapshot = state.application.snapshot();
        Ok(Snapshot { meta, snapshot })
    }

    /// Reads the file. A file that was damaged while the replica ran is made anew from the state in memory.
    fn current(&self) -> io::Result<Option<Snapshot>> {
        let stored = *self.stored.lock();
        let error = match self.file.read() {
            Ok(None) if stored.is_some() => self.file.damaged("it is missing"),
            Ok(found) => return Ok(found.map(|(meta, snapshot)| Snapshot { meta, snapshot })),
            Err(error) => error,
        };
        if self.state.blocking_lock().last < stored {
            return Err(error.into());
        }
        tracing::warn!(code = %error.error_code(), %error, "snapshot is written again from memory");
        let _writing = self.writing.lock();
        let copy = self.copy()?;
        if copy.meta.last_log_id < *self.stored.lock() {
            // A newer snapshot has been stored meanwhile.
            return Ok(self.file.read()?.map(|(meta, snapshot)| Snapshot { meta, snapshot }));
        }
        self.file.write(&copy.meta, &copy.snapshot)?;
        *self.stored.lock() = copy.meta.last_log_id;
        Ok(Some(copy))
    }

    /// Runs code of the application. When that fails, the replica stops for good.
    fn guarded<T>(&self, what: impl Fn() -> String, work: impl FnOnce() -> Result<T, String>) -> io::Result<T> {
        let failure = match catch_unwind(AssertUnwindSafe(work)) {
            Ok(Ok(done)) => return Ok(done),
            Ok(Err(why)) => Error::unreadable(&self.group, &what(), &why),
            Err(_) => Error::Internal {
                group: self.group.clone(),
                why: format!("{} made the state machine panic", what()),
            },
        };
        Err(self.failure.get_or_init(|| failure).clone().into())
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let state = self.inner.state.lock().await;
        Ok((state.last, state.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let mut state = self.inner.state.lock().await;
            let answer = state.apply(entry.log_id, entry.payload, &self.inner)?;
            if let Some(responder) = responder {
                responder.send(Answer(answer));
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<Builder> {
        Some(self.get_snapshot_builder().await)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        self.inner.entries.store(0, Ordering::Relaxed);
        self.inner.bytes.store(0, Ordering::Relaxed);
        Builder {
            machine: self.clone(),
            copy: self.aside(Inner::copy).await,
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: Bytes) -> io::Result<()> {
        let meta = meta.clone();
        self.aside(move |inner| {
            inner.store(&meta, &data)?;
            let mut state = inner.state.blocking_lock();
            inner.guarded(|| "its snapshot".to_owned(), || state.application.restore(&data))?;
            state.last = meta.last_log_id;
            state.membership = meta.last_membership;
            Ok(())
        })
        .await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        self.aside(Inner::current).await
    }
}

impl State {
    fn apply(&mut self, id: LogId, payload: Payload, to: &Inner) -> io::Result<Bytes> {
        let answer = match payload {
            EntryPayload::Blank => Bytes::new(),
            EntryPayload::Normal(command) => {
                to.bytes.fetch_add(command.0.len() as u64, Ordering::Relaxed);
                let what = || format!("entry {} of its log", id.index);
                to.guarded(what, || self.application.try_apply(id.index, &command.0))?
            }
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(id), membership);
                Bytes::new()
            }
        };
        to.entries.fetch_add(1, Ordering::Relaxed);
        self.last = Some(id);
        Ok(answer)
    }
}

/// A copy of the state, on its way to the snapshot file.
pub(crate) struct Builder {
    machine: Machine,
    copy: io::Result<Snapshot>,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let snapshot = std::mem::replace(&mut self.copy, Err(io::Error::other("a snapshot is built once")))?;
        let store = move |inner: &Inner| inner.store(&snapshot.meta, &snapshot.snapshot).map(|()| snapshot);
        self.machine.aside(store).await
    }
}
