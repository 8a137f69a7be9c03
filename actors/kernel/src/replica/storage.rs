//! The stored bytes of a session: the store hears of its garbage, and the accounts of its size where its owner has a limit for that.

use nbos_objects::Objects;
use nbos_protocol::users::Limit;
use nbos_protocol::{Refusal, Version};
use nbos_supervision::SpawnTask;
use ractor::ActorRef;

use super::actor::State;
use super::message::Message;
use crate::core::{Arrival, Event};

#[derive(Default)]
pub(super) struct Storage {
    pub(super) limit: Option<Limit>,
    /// The state that was counted last, by its version and its cells, and the bytes that the accounts know.
    counted: Option<(Version, u64)>,
    told: u64,
    /// The change that was last given to the store.
    pub(super) change: Option<Arrival>,
}

impl Storage {
    pub(super) fn new(limit: Option<Limit>) -> Self {
        Self {
            limit,
            ..Self::default()
        }
    }
}

impl State {
    /// Asks the accounts before a change with chunks is committed.
    pub(super) fn may_store(&mut self, change: Arrival) -> impl Future<Output = Result<(), Refusal>> + use<> {
        self.storage.limit = self.services.meter.storage_limit(&self.identity.spec.person());
        let bytes = self.storage.limit.as_ref().map(|_| self.core.stored_after(change));
        self.storage.told = bytes.unwrap_or_default();
        let (meter, myself) = (self.services.meter.clone(), self.myself.clone());
        let (person, kernel) = (self.identity.spec.person(), self.identity.kernel);
        // A training would repeat the warning with each save point.
        let warns = !self.core.is_save_point(change);
        async move {
            let Some(bytes) = bytes else {
                return Ok(());
            };
            let verdict = meter.may_store(person, kernel, bytes).await;
            if verdict != Ok(None) {
                let _ = myself.cast(Message::Event(Event::ShortOfRoom));
            }
            if let Some(warning) = verdict?.filter(|_| warns) {
                let _ = myself.cast(Message::Event(Event::Warning(warning)));
            }
            Ok(())
        }
    }

    /// Comes after each step, before its actions: tells the store of the session's state, so that replaced chunks go at once.
    pub(super) fn note_chunks(&mut self) {
        let state = self.core.state();
        if !self.storage.change.is_some_and(|change| self.core.is_pending(change)) {
            self.chunks.end_change(state.version(), |id| state.manifest().keeps(id));
        }
        self.chunks.note_released(state.manifest().released_bytes());
    }

    /// Comes after each step: tells the accounts what the log says, so that deleted variables and changes that failed count no more.
    pub(super) fn count_stored(&mut self) {
        let state = self.core.state();
        let now = (state.version(), state.cells().0);
        if self.storage.limit.is_none() || self.storage.counted.replace(now) == Some(now) {
            return;
        }
        let bytes = state.manifest().stored_bytes_after(&[], &[]);
        if std::mem::replace(&mut self.storage.told, bytes) != bytes {
            self.services
                .meter
                .stores(self.identity.spec.person(), self.identity.kernel, bytes);
        }
    }
}

/// Tells the replica whenever this host's disk turns out to be nearly full, so that its history makes room.
pub(super) fn watch_room(objects: &Objects, replica: ActorRef<Message>) {
    let mut shortages = objects.shortages();
    replica.get_cell().spawn_task(async move {
        while shortages.changed().await.is_ok() {
            let _ = replica.cast(Message::Event(Event::ShortOfRoom));
        }
    });
}
