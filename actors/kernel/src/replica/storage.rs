//! The stored bytes of a session: the store hears of its garbage, and the accounts of its size where its owner has a limit for that.

pub(super) mod images;

use std::time::Duration;

use nbos_mesh::NodeName;
use nbos_objects::{BlobId, Chunks, FetchPriority, Hold, Peers};
use nbos_protocol::internal::CodedError;
use nbos_protocol::users::Limit;
use nbos_protocol::{Member, Version};
use nbos_supervision::{ScopedTask, SpawnTask};

use super::Assignment;
use super::context::Context;
use super::message::Message;
use crate::core::{Arrival, Core, Event};

pub(super) struct Storage {
    pub(super) chunks: Chunks,
    pub(super) limit: Option<Limit>,
    /// The state that was counted last, by its version and its cells, and the bytes that the accounts know.
    counted: Option<(Version, u64)>,
    told: u64,
    /// The change that was last given to the store.
    change: Option<Arrival>,
    /// The wait until a quorum has that change's chunks.
    storing: Option<ScopedTask>,
    /// The hold and the fetch of the chunks that the kernel is to begin with.
    gathering: Option<(Hold, ScopedTask)>,
}

impl Storage {
    pub(super) fn new(cx: &Context) -> Self {
        let (identity, services) = (&cx.identity, &cx.services);
        let peers = peers_of(identity, services.mesh.local());
        let within = Duration::from_secs(services.options.store_within);
        let chunks = Chunks::new(services.objects.clone(), peers, within);
        Self {
            chunks: chunks.of_session(identity.kernel).of_user(identity.spec.owner()),
            limit: services.meter.storage_limit(&identity.spec.person()),
            counted: None,
            told: 0,
            change: None,
            storing: None,
            gathering: None,
        }
    }

    pub(super) fn follow_members(&self, cx: &Context) {
        self.chunks.set_peers(peers_of(&cx.identity, cx.services.mesh.local()));
    }

    pub(super) fn tick(&self, core: &Core) -> Option<Event> {
        core.wants_progress()
            .then(|| self.chunks.progress())?
            .map(Event::Copied)
    }

    pub(super) fn stop_storing(&mut self) {
        if self.storing.take().is_some() {
            self.chunks.forget_progress();
        }
    }

    /// Waits until the chunks of a change are on a quorum, in place of an earlier wait.
    pub(super) fn store(&mut self, cx: &Context, core: &Core, change: Arrival, ids: Vec<BlobId>, bytes: u64) {
        let here = match core.is_save_point(change) {
            true => self.chunks.for_running_cell(bytes),
            false => self.chunks.clone(),
        };
        let myself = cx.myself.clone();
        self.change = Some(change);
        let allowed = self.may_store(cx, core, change);
        let storing = cx.pipe(async move {
            let waits = |failure| {
                let failure = CodedError::from(failure);
                let _ = myself.cast(Message::Event(Event::StoreWaits { change, failure }));
            };
            let result = match allowed.await {
                Ok(()) => here.settle_change(&ids, bytes, waits).await.map_err(Into::into),
                refused => refused,
            };
            Event::Stored { change, result }
        });
        self.storing = Some(ScopedTask::new(storing));
    }

    /// Brings chunks of a group that the process needs to this host.
    pub(super) fn fetch(&self, cx: &Context, key: String, chunks: Vec<BlobId>) {
        let here = self.chunks.clone();
        cx.pipe(async move {
            let result = here.fetch(&chunks).await;
            Event::Fetched { key, result }
        });
    }

    /// Makes one attempt to complete this host's copy of the session.
    pub(super) fn pull(&self, cx: &Context, chunks: Vec<BlobId>, failures: u32) {
        let here = self.chunks.clone();
        cx.pipe(async move {
            let missing = here.pull_once(&chunks, failures).await;
            Event::Pulled { missing }
        });
    }

    /// Asks the accounts before a change with chunks is committed.
    fn may_store(
        &mut self,
        cx: &Context,
        core: &Core,
        change: Arrival,
    ) -> impl Future<Output = Result<(), CodedError>> + use<> {
        self.limit = cx.services.meter.storage_limit(&cx.identity.spec.person());
        let bytes = self.limit.as_ref().map(|_| core.stored_after(change));
        self.told = bytes.unwrap_or_default();
        let (meter, myself) = (cx.services.meter.clone(), cx.myself.clone());
        let (person, kernel) = (cx.identity.spec.person(), cx.identity.kernel);
        // A training would repeat the warning with each save point.
        let warns = !core.is_save_point(change);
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
    pub(super) fn note_chunks(&mut self, core: &Core) {
        let state = core.state();
        if !self.change.is_some_and(|change| core.is_pending(change)) {
            self.chunks.end_change(state.version(), |id| state.manifest().keeps(id));
        }
        self.chunks.note_released(state.manifest().released_bytes());
        self.chunks.hold_back(core.holds_chunks_back());
    }

    /// Comes after each step: tells the accounts what the log says, so that deleted variables and changes that failed count no more.
    pub(super) fn count_stored(&mut self, cx: &Context, core: &Core) {
        let state = core.state();
        let now = (state.version(), state.cells().0);
        if self.limit.is_none() || self.counted.replace(now) == Some(now) {
            return;
        }
        let bytes = state.manifest().stored_bytes_after(&[], &[]);
        if std::mem::replace(&mut self.told, bytes) != bytes {
            cx.services
                .meter
                .stores(cx.identity.spec.person(), cx.identity.kernel, bytes);
        }
    }
}

/// Tells the replica whenever this host's disk turns out to be nearly full, so that its history makes room.
pub(super) fn watch_room(cx: &Context) {
    let (mut shortages, replica) = (cx.services.objects.shortages(), cx.myself.clone());
    cx.myself.spawn_task(async move {
        while shortages.changed().await.is_ok() {
            let _ = replica.cast(Message::Event(Event::ShortOfRoom));
        }
    });
}

/// The hosts of the other replicas, a majority of each set of which has to have a change.
fn peers_of(identity: &Assignment, local: &NodeName) -> Peers {
    let others = |members: Vec<&Member>| {
        let hosts = members.into_iter().map(|member| member.host.clone());
        hosts.filter(|host| host != local).collect()
    };
    let is_new = identity
        .membership
        .change
        .is_some_and(|change| change.staying == identity.replica);
    Peers {
        quorums: identity.membership.quorums().into_iter().map(others).collect(),
        priority: if identity.membership.has(identity.replica) && !is_new {
            FetchPriority::Background
        } else {
            FetchPriority::Awaited
        },
    }
}
