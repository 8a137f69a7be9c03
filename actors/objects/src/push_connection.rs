//! A connection over which chunks are pushed to one peer. It is made when there is a chunk to push, and again when it breaks.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use nbos_mesh::Duplex;
use nbos_supervision::BackOff;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::encoding::Encoded;
use crate::handle::blocking;
use crate::push::{Peer, PushConnection, Pushes};
use crate::push_queue::{Followers, Outcome, Step};
use crate::wire::{self, Answer, Broken, Refusal, Request};
use crate::{BlobId, Error};

/// Longest wait for an answer. The peer may have to wait for a busy disk.
const SILENCE: Duration = Duration::from_secs(15);
/// An unused connection is closed after this.
const IDLE: Duration = Duration::from_secs(60);
/// How often the connection is checked for silence. As often, the peer is asked again for chunks that it expected from elsewhere.
const LOOK: Duration = Duration::from_secs(1);
/// How often a connection that holds back background chunks looks whether they may go.
const LOOK_AGAIN: Duration = Duration::from_millis(20);
/// The first pause is longer than a restart of the peer's actor takes. The longest is the time until a peer that is back gets chunks again.
pub(crate) const REDIALS: BackOff = BackOff::from_millis(50, 1_000);

/// Serves one connection for ever.
pub(crate) async fn run(pushes: Arc<Pushes>, peer: Arc<Peer>, connection: Arc<PushConnection>) {
    let _turn = connection.turn.lock().await;
    // An earlier loop may have left questions without answers.
    pushes.with(&connection, |queue| queue.lost());
    let mut failures = 0;
    loop {
        while pushes.with(&connection, |queue| queue.is_empty()) {
            connection.work.notified().await;
        }
        let before = Instant::now();
        let reason = match pushes.dialer.dial(&peer.name).await {
            Err(reason) => reason,
            Ok(stream) => match talk(&pushes, &peer, &connection, stream).await {
                Broken::Idle => {
                    // A question may have been sent just before the connection ended.
                    pushes.with(&connection, |queue| queue.lost());
                    continue;
                }
                broken => broken.to_string(),
            },
        };
        tracing::debug!(peer = %peer.name, %reason, "no chunks can be pushed now");
        *peer.failure.lock() = Some(reason);
        peer.forget();
        let late = pushes.with(&connection, |queue| {
            queue.lost();
            queue.expire(Instant::now())
        });
        if !late.is_empty() {
            tracing::warn!(peer = %peer.name, chunks = late.len(), "peer was away for too long to be sent chunks");
        }
        pushes.news(&peer, late);
        pushes.changed.send_modify(|count| *count += 1);
        // The connection held for a while, so the next one is likely to hold too.
        if before.elapsed() > REDIALS.max {
            failures = 0;
        }
        tokio::time::sleep(REDIALS.pause(failures)).await;
        failures += 1;
    }
}

/// Pushes chunks until the connection breaks, or has been idle for a while.
async fn talk(pushes: &Arc<Pushes>, peer: &Peer, connection: &PushConnection, stream: Box<dyn Duplex>) -> Broken {
    let (reader, writer) = tokio::io::split(stream);
    let last = Mutex::new(Instant::now());
    let ended = tokio::select! {
        broken = say(pushes, peer, connection, writer, &last) => broken,
        broken = hear(pushes, peer, connection, reader, &last) => broken,
        broken = watch(pushes, connection, &last) => Err(broken),
    };
    ended.err().unwrap_or(Broken::Closed)
}

async fn say(
    pushes: &Arc<Pushes>,
    peer: &Peer,
    connection: &PushConnection,
    mut stream: impl AsyncWrite + Unpin,
    last: &Mutex<Instant>,
) -> Result<(), Broken> {
    loop {
        let followers = pushes.followers();
        let Some(step) = pushes.with(connection, |queue| queue.next(followers)) else {
            match followers {
                Followers::Go => connection.work.notified().await,
                Followers::Wait => {
                    // The loop looks again, whether it was woken or not.
                    let _ = tokio::time::timeout(LOOK_AGAIN, connection.work.notified()).await;
                }
            }
            continue;
        };
        match step {
            Step::Ask { batch, ids } => {
                let ids = pushes.with(connection, |queue| ids.iter().map(|id| (*id, queue.user(id))).collect());
                wire::write(&mut stream, &Request::Ask { batch, ids }, &[]).await?;
            }
            Step::Flush { batch, ids } => wire::write(&mut stream, &Request::Flush { batch, ids }, &[]).await?,
            Step::Put(id) => {
                if let Some(Encoded { encoding, bytes }) = payload(pushes, peer, connection, id).await {
                    let user = pushes.with(connection, |queue| queue.user(&id));
                    wire::write(&mut stream, &Request::Put { id, encoding, user }, &bytes).await?;
                    pushes.pushed_bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
                    if followers == Followers::Go {
                        pushes.followed();
                    }
                }
            }
        }
        *last.lock() = Instant::now();
    }
}

/// The chunk's bytes, from memory or from the disk.
async fn payload(pushes: &Arc<Pushes>, peer: &Peer, connection: &PushConnection, id: BlobId) -> Option<Encoded> {
    if let Some(encoded) = pushes.write_buffer.get(&id) {
        return Some(encoded);
    }
    let store = Arc::clone(&pushes.store);
    let error = match blocking(move || store.read_encoded(&id)).await {
        Ok(encoded) => return Some(encoded),
        Err(error) => error,
    };
    // A chunk that a later version has replaced is collected here before a slow peer gets it.
    if !matches!(error, Error::NotFound(_)) {
        tracing::warn!(%id, peer = %peer.name, %error, "chunk cannot be pushed");
    }
    if matches!(error, Error::Corrupt(_)) {
        // The chunk's file is gone. Reading it again removes it from the index too.
        let _ = pushes.suspect(id).await;
    }
    pushes.with(connection, |queue| queue.give_up(&id));
    pushes.news(peer, vec![(id, Outcome::Refused(Refusal::Storage(error.to_string())))]);
    None
}

async fn hear(
    pushes: &Arc<Pushes>,
    peer: &Peer,
    connection: &PushConnection,
    mut stream: impl AsyncRead + Unpin,
    last: &Mutex<Instant>,
) -> Result<(), Broken> {
    loop {
        let (answer, body) = wire::read_head::<Answer>(&mut stream).await?;
        if body > 0 {
            return Err(Broken::Nonsense("bytes that were not asked for".to_owned()));
        }
        *last.lock() = Instant::now();
        let taken = match answer {
            Answer::Known { batch, held } => pushes.answered(peer, connection, |queue| queue.known(batch, &held)),
            Answer::Taken { id, outcome } => {
                if outcome == Err(Refusal::Corrupt) && pushes.suspect(id).await.is_ok() {
                    tracing::warn!(%id, peer = %peer.name, "chunk was damaged on its way");
                }
                pushes.answered(peer, connection, |queue| Ok(queue.taken(id, outcome)))
            }
            Answer::Flushed { batch, outcome } => {
                pushes.answered(peer, connection, |queue| queue.flushed(batch, &outcome))
            }
            Answer::Hurry { ids } => {
                pushes.with(connection, |queue| ids.iter().for_each(|id| queue.hurry(id)));
                Ok(())
            }
            Answer::Chunk { .. } | Answer::Refused { .. } => Err(crate::push_queue::Nonsense),
        };
        taken.map_err(|_| Broken::Nonsense("an answer to no question".to_owned()))?;
        *peer.failure.lock() = None;
        connection.work.notify_one();
    }
}

async fn watch(pushes: &Pushes, connection: &PushConnection, last: &Mutex<Instant>) -> Broken {
    loop {
        tokio::time::sleep(LOOK).await;
        let (awaits, is_empty) = pushes.with(connection, |queue| {
            queue.ask_again();
            (queue.awaits(), queue.is_empty())
        });
        connection.work.notify_one();
        let silent = last.lock().elapsed();
        if awaits && silent >= SILENCE {
            return Broken::Silent;
        }
        if is_empty && silent >= IDLE {
            return Broken::Idle;
        }
    }
}
