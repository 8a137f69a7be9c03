//! Puts an idle session to sleep, and notes that on the disk: a node that starts again must not start the Python of a thousand sleepers.

use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use nbos_protocol::{CellSeq, KernelId};
use tokio::sync::broadcast;

use super::actor::{State, now};
use super::hibernation::Summary;
use super::message::Message;
use crate::core::Event;
use crate::state::ReplicaNumber;

/// Offers that wait for the host. A replica repeats an offer that was lost.
const OFFERS: usize = 256;

/// When the sessions of a host sleep, and which do.
#[derive(Clone, Debug)]
pub struct Sleepers {
    /// Has a note for each sleeping replica. A note that is lost costs one start of Python.
    dir: PathBuf,
    after: Option<Duration>,
    offers: broadcast::Sender<KernelId>,
}

/// One replica's part.
#[derive(Default)]
pub(super) struct Bedtime {
    has_timer: bool,
    is_noted: bool,
}

impl Sleepers {
    /// With 0 seconds only a lack of memory puts sessions to sleep.
    pub fn new(dir: PathBuf, after_seconds: u64) -> Self {
        Self {
            dir,
            offers: broadcast::Sender::new(OFFERS),
            after: (after_seconds > 0).then(|| Duration::from_secs(after_seconds)),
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
        super::heap::trim_soon();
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

impl State {
    /// Comes before the core's first event.
    pub(super) fn go_on_sleeping(&mut self) {
        let note = fs::read(self.services.sleepers.note(self.identity.kernel, self.identity.replica));
        if let Ok(Ok((since, cells))) = note.map(|note| serde_json::from_slice(&note)) {
            self.bedtime.is_noted = true;
            self.group.allow_dormancy(true);
            super::heap::trim_soon();
            self.step(Event::Slept {
                since,
                cells: CellSeq(cells),
            });
        }
    }

    /// Comes after each step. A replica with a process has one timer, which cells do not move.
    pub(super) fn watch_idleness(&mut self) {
        let (sleepers, kernel, replica) = (&self.services.sleepers, self.identity.kernel, self.identity.replica);
        match (
            self.core.is_asleep(),
            std::mem::replace(&mut self.bedtime.is_noted, self.core.is_asleep()),
        ) {
            (true, false) => {
                tracing::info!("session sleeps");
                self.group.allow_dormancy(true);
                super::heap::trim_soon();
                self.note_python(nbos_supervision::Status::Stopped, None);
                let note = format!(
                    "[{}, {}]",
                    self.core.idle_since().unwrap_or_else(now),
                    self.core.state().cells().0
                );
                let file = nbos_private::make_dir(&sleepers.dir)
                    .and_then(|()| nbos_private::create(&sleepers.note(kernel, replica)));
                if let Err(error) = file.and_then(|mut file| file.write_all(note.as_bytes())) {
                    tracing::warn!(%error, "the session will wake when this node starts again");
                }
            }
            (false, true) => {
                self.group.allow_dormancy(false);
                sleepers.forget(kernel, replica);
            }
            (true, true) | (false, false) => {}
        }
        if let Some(after) = sleepers
            .after
            .filter(|_| self.child.is_some() && !self.bedtime.has_timer)
        {
            // A process that could not end in time, as for a pinned variable, is looked at again after the whole time.
            let left = after.checked_sub(self.idle_for()).unwrap_or(after);
            self.bedtime.has_timer = true;
            self.myself.send_after(left, || Message::Bedtime);
        }
    }

    pub(super) fn bedtime(&mut self) {
        self.bedtime.has_timer = false;
        match self.services.sleepers.after {
            Some(after) if self.idle_for() >= after => self.step(Event::Unload),
            _ => self.watch_idleness(),
        }
    }

    fn idle_for(&self) -> Duration {
        Duration::from_micros(self.core.idle_since().map_or(0, |since| now().saturating_sub(since)))
    }
}
