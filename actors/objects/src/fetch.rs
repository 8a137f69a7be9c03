//! Fetches chunks from the peers that have them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use nbos_mesh::{Duplex, NodeName};
use parking_lot::Mutex;
use tokio::io::{ReadHalf, WriteHalf};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::cold::Cold;
use crate::dial::Dialer;
use crate::fetch_plan::{FetchPlan, Source};
use crate::push_connection::REDIALS;
use crate::store::{Bringer, Store, Turn};
use crate::wire::{self, Answer, Broken, Request};
use crate::{BlobId, Error, background_pool, receive};

/// Most chunks that one peer is asked for at once: it reads one from its disk while one travels and one is stored here.
const WINDOW: usize = 3;
/// Longest silence of a peer that was asked for a chunk. Then another peer is asked.
const SILENCE: Duration = Duration::from_secs(5);
/// A chunk that another connection or call brings here is fetched after all when nothing of the kind has arrived for this long. That is
/// longer than a peer takes to answer a hint, and longer than a busy disk stalls.
const ELSEWHERE: Duration = Duration::from_secs(3);

/// The state that the tasks of one `fetch` call share.
pub(crate) struct Fetching {
    store: Arc<Store>,
    bringer: Bringer,
    dialer: Dialer,
    plan: Mutex<FetchPlan>,
    /// Bytes of content that have arrived. Its watchers wake at every event.
    arrived: watch::Sender<u64>,
    /// Bytes as they travelled, over all calls.
    travelled: Arc<AtomicU64>,
    /// An error that ends the whole call: this node's own disk failed.
    failed: Mutex<Option<Error>>,
    /// The last failure of each peer, for people.
    reasons: Mutex<BTreeMap<NodeName, String>>,
}

impl Drop for Fetching {
    fn drop(&mut self) {
        self.store.retire(self.bringer);
    }
}

impl Fetching {
    pub(crate) fn new(store: &Arc<Store>, dialer: &Dialer, plan: FetchPlan, travelled: &Arc<AtomicU64>) -> Arc<Self> {
        Arc::new(Self {
            store: Arc::clone(store),
            bringer: store.bringer(None),
            dialer: Arc::clone(dialer),
            plan: Mutex::new(plan),
            arrived: watch::Sender::default(),
            travelled: Arc::clone(travelled),
            failed: Mutex::new(None),
            reasons: Mutex::default(),
        })
    }

    /// Fetches from the store of cold copies what no peer has.
    pub(crate) async fn work_cold(self: Arc<Self>, cold: Arc<Cold>) {
        let mut arrived = self.arrived.subscribe();
        let mut failures = 0;
        while let Some(id) = self.next(Source::Reserve, &mut arrived).await {
            match cold.get(id, &self.store).await {
                Ok(bytes) => {
                    tracing::info!(%id, "chunk came back from its cold copy");
                    self.arrived(&id, bytes);
                }
                Err(Error::NotFound(_) | Error::Corrupt(_) | Error::TooLarge { .. }) => {
                    self.without(Source::Reserve, &id);
                }
                Err(error @ (Error::NoSpace { .. } | Error::Storage { .. })) => {
                    *self.failed.lock() = Some(error);
                    self.tell(0);
                }
                Err(error) => {
                    self.reasons
                        .lock()
                        .insert(NodeName::from("cold copies"), error.to_string());
                    self.plan.lock().lost(Source::Reserve);
                    tokio::time::sleep(REDIALS.pause(failures)).await;
                    failures += 1;
                }
            }
        }
    }

    /// Fetches until every chunk is here, or one cannot be had. The caller sets the deadline; the token ends the tasks.
    pub(crate) async fn run(
        self: &Arc<Self>,
        peers: &[NodeName],
        ended: &CancellationToken,
        progress: impl Fn(u64),
    ) -> Result<(), Error> {
        let mut arrived = self.arrived.subscribe();
        let mut arrivals = self.store.arrivals();
        let mut last = Instant::now();
        for (number, name) in peers.iter().enumerate() {
            let (fetching, name, ended) = (Arc::clone(self), name.clone(), ended.clone());
            // The task hashes and writes every piece where it reads it, which blocks its thread.
            let work = async move {
                let working = fetching.work(Source::Peer(number), &name);
                ended.run_until_cancelled(working).await;
            };
            if let Err(error) = background_pool::run("objects-fetch", work) {
                return Err(Error::Storage {
                    what: "start a thread",
                    source: Arc::new(error),
                });
            }
        }
        loop {
            progress(*arrived.borrow_and_update());
            if let Some(error) = self.failed.lock().take() {
                return Err(error);
            }
            {
                let plan = self.plan.lock();
                if plan.is_over() {
                    drop(plan);
                    // The last chunk may have arrived since the report above.
                    progress(*arrived.borrow());
                    return Ok(());
                }
                if let Some(id) = plan.nowhere() {
                    return Err(Error::NotFound(id));
                }
            }
            tokio::select! {
                // The wait cannot fail, because `self` holds the sender.
                _ = arrived.changed() => {}
                _ = arrivals.changed() => {
                    if self.look_elsewhere() {
                        last = Instant::now();
                    }
                }
                () = tokio::time::sleep(ELSEWHERE.saturating_sub(last.elapsed())) => {
                    last = Instant::now();
                    self.stop_waiting();
                }
            }
        }
    }

    /// Says which chunk is late, and why.
    pub(crate) fn complaint(&self) -> Error {
        let reasons = self.reasons.lock();
        let reasons: Vec<String> = reasons
            .iter()
            .map(|(peer, reason)| format!("{peer}: {reason}"))
            .collect();
        let id = self.plan.lock().first_open();
        Error::Late {
            id: id.expect("invariant: what is late is not all here"),
            reasons: if reasons.is_empty() {
                "no peer has answered".to_owned()
            } else {
                reasons.join("; ")
            },
        }
    }

    /// Asks one peer for chunks for as long as the call lasts.
    async fn work(&self, source: Source, name: &NodeName) {
        let mut failures = 0;
        let mut arrived = self.arrived.subscribe();
        loop {
            let Some(first) = self.next(source, &mut arrived).await else {
                return;
            };
            let before = Instant::now();
            let reason = match self.dialer.dial(name).await {
                Err(reason) => reason,
                Ok(stream) => {
                    self.plan.lock().reached(source);
                    match self.talk(source, stream, first).await {
                        Ok(()) => return,
                        Err(broken) => broken.to_string(),
                    }
                }
            };
            self.reasons.lock().insert(name.clone(), reason);
            self.plan.lock().lost(source);
            self.tell(0);
            if before.elapsed() > REDIALS.max {
                failures = 0;
            }
            tokio::time::sleep(REDIALS.pause(failures)).await;
            failures += 1;
        }
    }

    /// The chunk to ask the source for next. Waits while there is none; returns None when every chunk is here.
    async fn next(&self, source: Source, arrived: &mut watch::Receiver<u64>) -> Option<BlobId> {
        loop {
            arrived.borrow_and_update();
            {
                let plan = self.plan.lock();
                if plan.is_over() {
                    return None;
                }
                drop(plan);
                if let Some(id) = self.pick(source) {
                    return Some(id);
                }
            }
            arrived.changed().await.ok()?;
        }
    }

    /// Asks for chunks over one connection, beginning with `first`, until every chunk is here.
    async fn talk(&self, source: Source, stream: Box<dyn Duplex>, first: BlobId) -> Result<(), Broken> {
        let (mut reader, mut writer) = tokio::io::split(stream);
        let mut arrived = self.arrived.subscribe();
        let mut buffer = Vec::new();
        let mut owed = 0;
        let mut next = Some(first);
        loop {
            while owed < WINDOW {
                let Some(id) = next.take().or_else(|| self.pick(source)) else {
                    break;
                };
                wire::write(&mut writer, &Request::Get { id }, &[]).await?;
                owed += 1;
            }
            if owed == 0 {
                // The other missing chunks are on their way from other sources, which may fail.
                next = self.next(source, &mut arrived).await;
                if next.is_none() {
                    return Ok(());
                }
                continue;
            }
            self.take(source, &mut reader, &mut writer, &mut buffer).await?;
            owed -= 1;
        }
    }

    async fn take(
        &self,
        source: Source,
        reader: &mut ReadHalf<Box<dyn Duplex>>,
        writer: &mut WriteHalf<Box<dyn Duplex>>,
        buffer: &mut Vec<u8>,
    ) -> Result<(), Broken> {
        let answer = tokio::time::timeout(SILENCE, wire::read_head::<Answer>(reader)).await;
        let (answer, body) = answer.unwrap_or(Err(Broken::Silent))?;
        match answer {
            Answer::Chunk { id, encoding } => {
                let taken = receive::chunk(&self.store, reader, buffer, id, encoding, body, None).await?;
                self.travelled.fetch_add(body as u64, Ordering::Relaxed);
                match taken {
                    Ok(bytes) => self.arrived(&id, bytes),
                    Err(Error::Corrupt(_)) => {
                        tracing::warn!(%id, "a peer's copy of a chunk is damaged");
                        self.without(source, &id);
                        wire::write(writer, &Request::Doubt { id }, &[]).await?;
                    }
                    Err(error) => {
                        *self.failed.lock() = Some(error);
                        self.tell(0);
                    }
                }
            }
            Answer::Refused { id, refusal } if body == 0 => {
                tracing::debug!(%id, ?refusal, "chunk is not to be had there");
                self.without(source, &id);
            }
            Answer::Refused { .. }
            | Answer::Known { .. }
            | Answer::Hurry { .. }
            | Answer::Taken { .. }
            | Answer::Flushed { .. } => {
                return Err(Broken::Nonsense("an answer to no question".to_owned()));
            }
        }
        Ok(())
    }

    /// The chunk to ask the source for now, if there is one.
    fn pick(&self, source: Source) -> Option<BlobId> {
        let mut plan = self.plan.lock();
        while let Some(id) = plan.next(source) {
            match self.store.turn(&id, self.bringer, Instant::now()) {
                Turn::Own => return Some(id),
                Turn::Another => {
                    plan.leave(&id);
                    self.store.hurry(&id);
                }
                Turn::Here => {
                    plan.arrived(&id);
                    self.tell(self.store.len(&id).unwrap_or(0));
                }
            }
        }
        None
    }

    /// Checks on the chunks that another connection or call brings here. True when some of them have arrived, or have to be fetched after
    /// all.
    fn look_elsewhere(&self) -> bool {
        let mut plan = self.plan.lock();
        let (mut moved, mut bytes) = (false, 0);
        for id in plan.left() {
            match self.store.turn(&id, self.bringer, Instant::now()) {
                Turn::Here => {
                    plan.arrived(&id);
                    bytes += self.store.len(&id).unwrap_or(0);
                }
                Turn::Own => plan.retry(&id),
                Turn::Another => continue,
            }
            moved = true;
        }
        drop(plan);
        if moved {
            self.tell(bytes);
        }
        moved
    }

    /// Stops waiting for chunks that another connection or call was to bring, so that they are fetched.
    fn stop_waiting(&self) {
        self.plan.lock().left().iter().for_each(|id| self.store.overdue(id));
        self.look_elsewhere();
    }

    fn arrived(&self, id: &BlobId, bytes: u64) {
        self.store.ended(id, self.bringer);
        // The plan stays locked, so that a call which finds it complete has counted these bytes.
        let mut plan = self.plan.lock();
        plan.arrived(id);
        self.tell(bytes);
    }

    fn without(&self, source: Source, id: &BlobId) {
        self.plan.lock().without(source, id);
        self.tell(0);
    }

    fn tell(&self, bytes: u64) {
        self.arrived.send_modify(|arrived| *arrived += bytes);
    }
}
