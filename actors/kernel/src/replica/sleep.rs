//! Notes on the disk which sessions sleep, and which replicas hibernate: a node that starts again must not start the Python of a thousand
//! sleepers. The core decides both.

use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use nbos_consensus::{Group, GroupId, Groups, LogIndex, ReplicaId};
use nbos_objects::BlobId;
use nbos_protocol::{CellSeq, KernelId, ReplicaInfo};
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, broadcast};

use super::context::Context;
use super::spare::Budget;
use crate::core::{Event, HistoryBounds, Micros};
use crate::state::ReplicaNumber;

/// Offers that wait for the host. A replica repeats an offer that was lost.
const OFFERS: usize = 256;

/// When the sessions of a host sleep, which do, and how much history they keep, awake and asleep.
#[derive(Clone, Debug)]
pub struct Sleepers {
    /// Has a note for each sleeping replica. A note that is lost costs one start of Python.
    dir: PathBuf,
    pub(super) after: Option<Duration>,
    pub(super) history: HistoryBounds,
    pub(super) spares: Budget,
    offers: broadcast::Sender<KernelId>,
    /// A session has freed memory.
    freed: Arc<Notify>,
}

/// The answers of a replica for as long as its log does not grow.
#[derive(Debug, Serialize, Deserialize)]
pub struct Summary {
    pub info: ReplicaInfo,
    pub blobs: Vec<BlobId>,
}

impl Summary {
    /// Whether the log still ends where it did.
    pub fn is_current(&self, groups: &Groups) -> bool {
        let last = |group| groups.last_log(&group, ReplicaId(self.info.replica));
        GroupId::new(self.info.kernel.to_string()).ok().and_then(last) == Some(LogIndex(self.info.log))
    }
}

impl Sleepers {
    /// With 0 seconds only a lack of memory puts sessions to sleep.
    pub fn new(dir: PathBuf, after_seconds: u64) -> Self {
        Self {
            dir,
            spares: Budget::default(),
            freed: Arc::default(),
            offers: broadcast::Sender::new(OFFERS),
            after: (after_seconds > 0).then(|| Duration::from_secs(after_seconds)),
            history: HistoryBounds::default(),
        }
    }

    #[must_use]
    pub fn keeping(self, history: HistoryBounds) -> Self {
        Self { history, ..self }
    }

    /// The spare processes of the host may take so many bytes.
    #[doc(hidden)]
    #[must_use]
    pub fn with_spares(self, bytes: u64) -> Self {
        let spares = Budget::new(bytes);
        Self { spares, ..self }
    }

    /// Gives the memory of sleeping sessions back to the system. The host runs this loop.
    pub async fn trim_heap(self) {
        loop {
            self.freed.notified().await;
            super::heap::trim_soon().await;
        }
    }

    /// The replica is awake, or gone.
    pub fn forget(&self, kernel: KernelId, replica: ReplicaNumber) {
        self.forget_summary(kernel, replica);
        let _ = fs::remove_file(self.note(kernel, replica));
    }

    /// The kernels whose replicas are ready to hibernate.
    pub fn offers(&self) -> broadcast::Receiver<KernelId> {
        self.offers.subscribe()
    }

    pub(super) fn offer(&self, kernel: KernelId) {
        let _ = self.offers.send(kernel);
    }

    /// A replica has ended its actors, and the next start of the node need not start them.
    pub fn keep_summary(&self, summary: &Summary) {
        self.freed.notify_one();
        let file = nbos_private::create(&self.summary_file(summary.info.kernel, summary.info.replica));
        if let Err(error) = file.and_then(|mut file| file.write_all(&serde_json::to_vec(summary)?)) {
            tracing::warn!(%error, "the replica will read its log when this node starts again");
        }
    }

    /// The file is not synced: after a crash it may be cut, or older than the log.
    pub fn summary(&self, kernel: KernelId, replica: ReplicaNumber) -> Option<Summary> {
        serde_json::from_slice(&fs::read(self.summary_file(kernel, replica)).ok()?).ok()
    }

    pub fn forget_summary(&self, kernel: KernelId, replica: ReplicaNumber) {
        let _ = fs::remove_file(self.summary_file(kernel, replica));
    }

    fn summary_file(&self, kernel: KernelId, replica: ReplicaNumber) -> PathBuf {
        self.note(kernel, replica).with_extension("summary")
    }

    fn note(&self, kernel: KernelId, replica: ReplicaNumber) -> PathBuf {
        self.dir.join(format!("{kernel}-{replica}"))
    }
}

/// Comes before the core's first event.
pub(super) fn go_on_sleeping(cx: &Context, group: &Group) -> Option<Event> {
    let note = fs::read(cx.services.sleepers.note(cx.identity.kernel, cx.identity.replica));
    let (since, cells) = serde_json::from_slice(&note.ok()?).ok()?;
    group.allow_dormancy(true);
    cx.services.sleepers.freed.notify_one();
    Some(Event::Slept {
        since,
        cells: CellSeq(cells),
    })
}

pub(super) fn fall_asleep(cx: &Context, group: &Group, since: Micros, cells: CellSeq) {
    tracing::info!("session sleeps");
    let sleepers = &cx.services.sleepers;
    group.allow_dormancy(true);
    sleepers.freed.notify_one();
    cx.note_python(nbos_supervision::Status::Stopped, None);
    let note = sleepers.note(cx.identity.kernel, cx.identity.replica);
    let file = nbos_private::make_dir(&sleepers.dir).and_then(|()| nbos_private::create(&note));
    if let Err(error) = file.and_then(|mut file| file.write_all(format!("[{since}, {}]", cells.0).as_bytes())) {
        tracing::warn!(%error, "the session will wake when this node starts again");
    }
}

pub(super) fn wake(cx: &Context, group: &Group) {
    group.allow_dormancy(false);
    cx.services.sleepers.forget(cx.identity.kernel, cx.identity.replica);
}
