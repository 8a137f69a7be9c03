//! Decides what to send to a peer next over one connection: the pure part of pushing, without clock or wire.
//!
//! The peer is asked about a chunk first, and is sent only chunks that it lacks. It is asked again about all unacknowledged chunks when the
//! connection has ended, and after a while about chunks that it expected from elsewhere. Urgent chunks come first, but every eighth chunk
//! is the oldest.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use crate::BlobId;
use crate::store::Level;
use crate::user::User;
use crate::wire::{Has, MAX_IDS, Refusal};

/// Most bytes that are sent and not acknowledged. Three chunks keep the peer's disk and network busy at the same time.
const WINDOW: u64 = 12 << 20;
/// Most questions under way at once, so that the next one is asked while an answer is on its way.
const MAX_BATCHES: usize = 4;
/// Most chunks in one order to flush. The answer of a slow disk has to come before the connection is taken for dead.
const MAX_FLUSH: usize = 16;
/// The peer is asked no further ahead than until this many chunks are known to be lacking there, so that chunks that become urgent later
/// are asked about before others.
const LACKING_AHEAD: usize = 32;
/// One in so many chunks is the oldest, so that a stream of urgent chunks does not starve the others.
const OLDEST_EVERY: u64 = 8;
/// Most chunks that are queued for a peer that is away (64 GiB of full ones). The peer fetches others when it needs them.
const MAX_CHUNKS: usize = 16_384;
/// How long a chunk stays queued for a peer that is away, unless it is wanted again.
const PATIENCE: Duration = Duration::from_secs(120);

/// The order in which chunks are sent: lower ranks first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank(u64);

impl Rank {
    /// The peer's acknowledgement will be needed soon.
    pub const FIRST: Self = Self(1 << 40);
    /// The peer gets the chunk in the background.
    pub const FOLLOW: Self = Self(1 << 41);

    /// A call waits for this many bytes in all. Small calls come first.
    pub fn awaited(bytes: u64) -> Self {
        Self(bytes.min(Self::FIRST.0 - 1))
    }
}

/// Whether chunks may be sent now for which no call waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Followers {
    Go,
    Wait,
}

/// What to say next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    Ask { batch: u64, ids: Vec<BlobId> },
    Put(BlobId),
    Flush { batch: u64, ids: Vec<BlobId> },
}

/// What the peer has said about a chunk, or what came of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    Held(Level),
    Refused(Refusal),
    /// The peer was away for too long, or too many chunks are queued for it.
    Late,
}

/// The peer answered a question that was not asked, or only a part of one.
#[derive(Debug, PartialEq, Eq)]
pub struct Nonsense;

#[derive(Debug, Default)]
pub struct PushQueue {
    items: BTreeMap<BlobId, Item>,
    /// Chunks that the peer is still to be asked about, by rank and age.
    unasked: BTreeSet<(Rank, u64, BlobId)>,
    lacking: BTreeSet<(Rank, u64, BlobId)>,
    unflushed: BTreeSet<(Rank, u64, BlobId)>,
    /// Questions under way, with their chunks.
    asked: BTreeMap<u64, Vec<BlobId>>,
    flushing: BTreeMap<u64, Vec<BlobId>>,
    sent: BTreeMap<BlobId, u64>,
    sent_bytes: u64,
    urgent: usize,
    next_number: u64,
    puts: u64,
}

#[derive(Debug)]
struct Item {
    bytes: u64,
    rank: Rank,
    number: u64,
    level: Level,
    phase: Phase,
    since: Instant,
    user: Option<User>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Unasked,
    Asked,
    /// The peer expects the chunk from elsewhere, and is asked about it again after a while.
    Elsewhere,
    Lacking,
    Sent,
    Unflushed,
    Flushing,
}

impl PushQueue {
    /// Queues a chunk for the peer. A second call can make the chunk more urgent and its level safer, never less, and its waiting time
    /// begins anew.
    pub fn want(&mut self, id: BlobId, bytes: u64, rank: Rank, level: Level, now: Instant) -> Result<(), Outcome> {
        if let Some(item) = self.items.get_mut(&id) {
            item.level = item.level.max(level);
            item.since = now;
            let rank = item.rank.min(rank);
            let is_elsewhere = item.phase == Phase::Elsewhere;
            self.rerank(id, rank);
            if is_elsewhere {
                self.set_phase(id, Phase::Unasked);
            }
            return Ok(());
        }
        if self.items.len() == MAX_CHUNKS {
            return Err(Outcome::Late);
        }
        let number = self.number();
        let item = Item {
            bytes,
            rank,
            number,
            level,
            phase: Phase::Unasked,
            since: now,
            user: None,
        };
        self.urgent += usize::from(rank < Rank::FOLLOW);
        self.unasked.insert((rank, number, id));
        self.items.insert(id, item);
        Ok(())
    }

    /// Names the user who brings a queued chunk.
    pub(crate) fn set_user(&mut self, id: &BlobId, user: User) {
        if let Some(item) = self.items.get_mut(id) {
            item.user = Some(user);
        }
    }

    pub(crate) fn user(&self, id: &BlobId) -> Option<User> {
        self.items.get(id)?.user
    }

    /// The queued chunks. An acknowledgement of any of them may be on its way.
    pub fn chunks(&self) -> impl Iterator<Item = BlobId> {
        self.items.keys().copied()
    }

    /// Notes that no call waits for the chunk any more.
    pub fn demote(&mut self, id: &BlobId) {
        self.rerank(*id, Rank::FOLLOW);
    }

    /// Notes that a call on the peer's node waits for the chunk.
    pub fn hurry(&mut self, id: &BlobId) {
        if let Some(item) = self.items.get(id) {
            let rank = item.rank.min(Rank::FIRST);
            self.rerank(*id, rank);
        }
    }

    /// Has the peer asked again about the chunks that it expected from elsewhere: they should be there by now.
    pub fn ask_again(&mut self) {
        let elsewhere = self.items.iter().filter(|(_, item)| item.phase == Phase::Elsewhere);
        for id in elsewhere.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.set_phase(id, Phase::Unasked);
        }
    }

    /// How many chunks have a call that waits for them, or soon will.
    pub fn urgent(&self) -> usize {
        self.urgent
    }

    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Whether the peer owes an answer.
    pub fn awaits(&self) -> bool {
        !(self.asked.is_empty() && self.flushing.is_empty() && self.sent.is_empty())
    }

    /// What to say next. None when an answer has to come first.
    pub fn next(&mut self, followers: Followers) -> Option<Step> {
        if self.flushing.len() < MAX_BATCHES
            && let Some(ids) = self.take_batch(Phase::Unflushed, Phase::Flushing, MAX_FLUSH)
        {
            let batch = self.number();
            self.flushing.insert(batch, ids.clone());
            return Some(Step::Flush { batch, ids });
        }
        let ahead = self.lacking.len() >= LACKING_AHEAD && self.best(Phase::Unasked) >= self.best(Phase::Lacking);
        if !ahead
            && self.asked.len() < MAX_BATCHES
            && let Some(ids) = self.take_batch(Phase::Unasked, Phase::Asked, MAX_IDS)
        {
            let batch = self.number();
            self.asked.insert(batch, ids.clone());
            return Some(Step::Ask { batch, ids });
        }
        self.next_put(followers).map(Step::Put)
    }

    fn next_put(&mut self, followers: Followers) -> Option<BlobId> {
        let allowed = |entry: &&(Rank, u64, BlobId)| followers == Followers::Go || entry.0 < Rank::FOLLOW;
        let first = self.lacking.iter().take_while(allowed);
        let (.., id) = if self.puts % OLDEST_EVERY == OLDEST_EVERY - 1 {
            *first.min_by_key(|(_, number, _)| *number)?
        } else {
            *{ first }.next()?
        };
        let bytes = self.items[&id].bytes;
        if self.sent_bytes > 0 && self.sent_bytes + bytes > WINDOW {
            return None;
        }
        self.puts += 1;
        self.set_phase(id, Phase::Sent);
        self.sent.insert(id, bytes);
        self.sent_bytes += bytes;
        Some(id)
    }

    /// Takes the answer to `Ask`, and returns what it says about chunks.
    pub fn known(&mut self, batch: u64, held: &[Has]) -> Result<Vec<(BlobId, Outcome)>, Nonsense> {
        let ids = self.asked.remove(&batch).ok_or(Nonsense)?;
        if ids.len() != held.len() {
            return Err(Nonsense);
        }
        let mut news = Vec::new();
        for (id, held) in ids.into_iter().zip(held) {
            match held {
                // The chunk was given up while the question was under way.
                _ if !self.items.contains_key(&id) => {}
                Has::Held(level) => self.holds(id, *level, &mut news),
                Has::Coming => self.set_phase(id, Phase::Elsewhere),
                Has::Nothing => self.set_phase(id, Phase::Lacking),
            }
        }
        Ok(news)
    }

    /// Takes the answer to `Put`. An answer about a chunk that was not sent changes nothing.
    pub fn taken(&mut self, id: BlobId, outcome: Result<Level, Refusal>) -> Vec<(BlobId, Outcome)> {
        let mut news = Vec::new();
        let Some(bytes) = self.sent.remove(&id) else {
            return news;
        };
        self.sent_bytes -= bytes;
        match outcome {
            _ if !self.items.contains_key(&id) => {}
            Ok(level) => self.holds(id, level, &mut news),
            Err(refusal) => {
                self.remove(&id);
                news.push((id, Outcome::Refused(refusal)));
            }
        }
        news
    }

    /// Takes the answer to `Flush`. If the peer has lost a chunk of the order, it is asked again about each of them.
    pub fn flushed(&mut self, batch: u64, outcome: &Result<(), Refusal>) -> Result<Vec<(BlobId, Outcome)>, Nonsense> {
        let mut news = Vec::new();
        for id in self.flushing.remove(&batch).ok_or(Nonsense)? {
            match outcome {
                _ if !self.items.contains_key(&id) => {}
                Ok(()) => self.holds(id, Level::Durable, &mut news),
                Err(Refusal::Missing | Refusal::Corrupt) => self.set_phase(id, Phase::Unasked),
                Err(refusal) => {
                    self.remove(&id);
                    news.push((id, Outcome::Refused(refusal.clone())));
                }
            }
        }
        Ok(news)
    }

    /// Drops a chunk that cannot be read here, so that there is nothing to send.
    pub fn give_up(&mut self, id: &BlobId) {
        if let Some(bytes) = self.sent.remove(id) {
            self.sent_bytes -= bytes;
        }
        self.remove(id);
    }

    /// Notes that the connection ended. The peer is asked again about all unacknowledged chunks on the next one.
    pub fn lost(&mut self) {
        self.asked.clear();
        self.flushing.clear();
        self.sent.clear();
        self.sent_bytes = 0;
        let ids: Vec<BlobId> = self.items.keys().copied().collect();
        for id in ids {
            self.set_phase(id, Phase::Unasked);
        }
    }

    /// Gives up the chunks that have waited too long for a peer that is away.
    pub fn expire(&mut self, now: Instant) -> Vec<(BlobId, Outcome)> {
        let late = |item: &Item| now.saturating_duration_since(item.since) >= PATIENCE;
        let late = self.items.iter().filter(|(_, item)| late(item));
        let ids: Vec<BlobId> = late.map(|(id, _)| *id).collect();
        ids.into_iter()
            .map(|id| {
                self.give_up(&id);
                (id, Outcome::Late)
            })
            .collect()
    }

    fn holds(&mut self, id: BlobId, level: Level, news: &mut Vec<(BlobId, Outcome)>) {
        news.push((id, Outcome::Held(level)));
        if level >= self.items[&id].level {
            self.remove(&id);
        } else {
            self.set_phase(id, Phase::Unflushed);
        }
    }

    fn take_batch(&mut self, from: Phase, to: Phase, most: usize) -> Option<Vec<BlobId>> {
        let ids: Vec<BlobId> = self.queue(from)?.iter().take(most).map(|(.., id)| *id).collect();
        for id in &ids {
            self.set_phase(*id, to);
        }
        (!ids.is_empty()).then_some(ids)
    }

    /// The best rank in a queue. An empty queue sorts behind all others.
    fn best(&mut self, phase: Phase) -> (bool, Option<Rank>) {
        let first = self
            .queue(phase)
            .and_then(|queue| queue.first().map(|(rank, ..)| *rank));
        (first.is_none(), first)
    }

    fn queue(&mut self, phase: Phase) -> Option<&mut BTreeSet<(Rank, u64, BlobId)>> {
        match phase {
            Phase::Unasked => Some(&mut self.unasked),
            Phase::Lacking => Some(&mut self.lacking),
            Phase::Unflushed => Some(&mut self.unflushed),
            Phase::Asked | Phase::Elsewhere | Phase::Sent | Phase::Flushing => None,
        }
    }

    fn set_phase(&mut self, id: BlobId, phase: Phase) {
        let Some(item) = self.items.get_mut(&id) else { return };
        let key = (item.rank, item.number, id);
        let before = std::mem::replace(&mut item.phase, phase);
        if let Some(queue) = self.queue(before) {
            queue.remove(&key);
        }
        if let Some(queue) = self.queue(phase) {
            queue.insert(key);
        }
    }

    fn rerank(&mut self, id: BlobId, rank: Rank) {
        let Some(item) = self.items.get_mut(&id) else { return };
        let (number, phase) = (item.number, item.phase);
        let before = std::mem::replace(&mut item.rank, rank);
        self.urgent -= usize::from(before < Rank::FOLLOW);
        self.urgent += usize::from(rank < Rank::FOLLOW);
        if let Some(queue) = self.queue(phase) {
            queue.remove(&(before, number, id));
            queue.insert((rank, number, id));
        }
    }

    fn remove(&mut self, id: &BlobId) {
        let Some(item) = self.items.remove(id) else { return };
        self.urgent -= usize::from(item.rank < Rank::FOLLOW);
        if let Some(queue) = self.queue(item.phase) {
            queue.remove(&(item.rank, item.number, *id));
        }
    }

    fn number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number
    }
}

#[cfg(test)]
mod tests;
