//! Which points are made, and when the oldest ones go: at the admin's bounds, at a quota, on a full disk, and when the session falls asleep.

use nbos_objects::CHUNK_BYTES;
use nbos_protocol::Version;
use nbos_protocol::internal::{Coded, CodedError, ErrorCode};
use serde::Deserialize;
use serde_json::Value;

use crate::core::{Facts, HistoryCells, Log, Micros};
use crate::state::{Behind, Cause, CellNote, Command, HistoryTrimmed, NewPoint, Record, Room, SavePoint, Size};

/// Old bytes outside chunks are in every snapshot, and in the memory of every replica.
const OLD_INLINE: u64 = 8 << 20;

/// Characters of a cell's first line that its point keeps.
const LINE: usize = 80;

/// How much of its past each session keeps, for `%undo` and `%checkout`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct HistoryBounds {
    /// The most points without a mark. With `0`, cells and restarts cannot be undone. Default: `200`.
    pub points: u32,
    /// The most points without a mark that a session keeps when it falls asleep. Default: `10`.
    pub asleep_points: u32,
    /// The most marks. Their bytes count against the owner's `stored_bytes`, and not against the two keys below.
    /// Default: `32`.
    pub marks: u32,
    /// The most bytes that points without a mark keep on each host, in percent of the session's size. The chunks that
    /// the running cell has written count too. The newest point is always kept. Default: `125`.
    pub old_percent: u32,
    /// The bytes that points without a mark may keep, however small the session is. Default: `536870912` (512 MiB).
    pub old_at_least: u64,
}

#[derive(Default)]
pub(in crate::core) struct Retention {
    bounds: HistoryBounds,
    /// The most bytes that the session's owner may store.
    quota: Option<u64>,
    /// The chunks that have come since the last change of the session.
    arrived: u64,
    /// The version, the number of points and `arrived` at the last look at the bounds.
    seen: (Version, usize, u64),
    is_short_of_room: bool,
}

impl Default for HistoryBounds {
    fn default() -> Self {
        Self {
            points: 200,
            asleep_points: 10,
            marks: 32,
            // With the live state, a training that rewrites all of it stays below two and a half times its size.
            old_percent: 125,
            old_at_least: 512 << 20,
        }
    }
}

impl Retention {
    pub(in crate::core) fn new(bounds: HistoryBounds, quota: Option<u64>) -> Self {
        Self {
            bounds,
            quota,
            ..Self::default()
        }
    }

    /// The process has handed over a chunk of a change.
    pub(in crate::core) fn chunk_arrived(&mut self) {
        self.arrived += 1;
    }

    /// A disk or the owner's quota is nearly full.
    pub(in crate::core) fn lacks_room(&mut self) {
        self.is_short_of_room = true;
    }

    /// A change waits for this reason.
    pub(in crate::core) fn hear_obstacle(&mut self, failure: &CodedError) {
        self.is_short_of_room |= failure.has_code(ErrorCode::ChunkDiskFull);
    }

    /// The point that keeps the state before the cell at hand.
    pub(in crate::core) fn point_before_cell(&self, facts: Facts<'_>, history: &HistoryCells) -> Option<NewPoint> {
        let (state, cell) = (facts.log.state(), facts.turn.cell()?);
        let goes_on = cell.is_resumed() && SavePoint::of(state).is_some_and(|it| it.msg_id == cell.msg_id());
        // The log lacks the changes of the last cells, so its state is not the one before this cell.
        let is_behind = state.manifest().get(Behind::KEY).is_some();
        if goes_on || history.has_cell(facts.turn) || is_behind {
            return None;
        }
        let request: Value = serde_json::from_slice(&cell.message().content).ok()?;
        let mut lines = request["code"].as_str()?.lines().map(str::trim);
        let line = lines.find(|line| !line.is_empty() && !line.starts_with('#'));
        let line = line.filter(|_| request["silent"] != true)?;
        let is_name = line.len() <= LINE && line.chars().all(|it| it.is_alphanumeric() || it == '_');
        self.new_point(
            Cause::Cell(CellNote {
                number: (request["store_history"] != false).then(|| state.execution_count().max(1)),
                cell_id: cell.meta().cell_id().map(|id| id.chars().take(LINE).collect()),
                line: line.chars().filter(|it| !it.is_control()).take(LINE).collect(),
                only_shows: is_name && lines.all(str::is_empty),
            }),
            facts.log,
            facts.now,
        )
    }

    /// Drops points when their chunks no longer fit. A small cell needs no command for that: its start says which point it replaces.
    pub(in crate::core) fn advance(&mut self, facts: Facts<'_>, history: &HistoryCells) -> Option<Command> {
        let state = facts.log.state();
        let (version, points) = (state.version(), state.history().points().len());
        if self.seen.0 != version || state.running().is_none() {
            self.arrived = 0;
        }
        let now = (version, points, self.arrived);
        if (self.seen == now && !self.is_short_of_room) || !may_trim(facts, history) {
            return None;
        }
        self.seen = now;
        let (history, kept) = (facts.log.state().history(), facts.log.state().manifest().kept_bytes());
        let by_quota = |quota: u64| quota.saturating_sub(kept - history.spare().chunks);
        let is_short = std::mem::take(&mut self.is_short_of_room);
        let quota = self.quota.filter(|_| facts.log.is_executor());
        let hard = is_short.then_some(0).or_else(|| quota.map(by_quota));
        let hard = hard.and_then(|chunks| history.keep_from(Room::for_chunks(chunks)));
        let bounded = facts.log.is_executor().then(|| {
            let mut room = self.room(facts.log);
            (room.bytes.inline, room.at_least) = (u64::MAX, 1);
            history.keep_from(room)
        });
        trim(hard.max(bounded.flatten()), facts.log)
    }

    /// The session is about to fall asleep.
    pub(in crate::core) fn trim_for_sleep(&self, facts: Facts<'_>, history: &HistoryCells) -> Option<Command> {
        let mut room = Room::for_chunks(u64::MAX);
        room.points = self.bounds.asleep_points as usize;
        let may_trim = facts.log.is_executor() && may_trim(facts, history);
        trim(
            facts.log.state().history().keep_from(room).filter(|_| may_trim),
            facts.log,
        )
    }

    pub(in crate::core) fn new_point(&self, cause: Cause, log: &Log, now: Micros) -> Option<NewPoint> {
        let mut room = self.room(log);
        room.points = room.points.checked_sub(1)?;
        Some(NewPoint {
            cause,
            at: now,
            keep_from: log.state().history().keep_from(room).unwrap_or_default(),
        })
    }

    /// The room that the admin's bounds give to points without a mark.
    fn room(&self, log: &Log) -> Room {
        let (history, bounds) = (log.state().history(), &self.bounds);
        let (live, spare) = (history.live(), history.spare());
        // New chunks make at most the live ones old.
        let arrived = (self.arrived * CHUNK_BYTES).min(live.chunks);
        let part = |bytes: u64| (bytes / 100).saturating_mul(bounds.old_percent.into());
        let of_size = |size: Size| Size {
            chunks: part(size.chunks).max(bounds.old_at_least).saturating_sub(arrived),
            inline: part(size.inline).max(OLD_INLINE),
        };
        let mut bytes = of_size(live);
        if !spare.fits(bytes) {
            // A session that a restart or a `del` has made small is measured by its largest point, or exactly that point would go.
            let sizes = history.unmarked().map(|(_, point)| point.size);
            bytes = of_size(sizes.fold(live, Size::widened));
        }
        Room {
            points: bounds.points as usize,
            bytes,
            at_least: 0,
        }
    }
}

/// A cell such as `%checkout` relies on the points that it has found.
fn may_trim(facts: Facts<'_>, history: &HistoryCells) -> bool {
    if facts.log.is_executor() {
        let is_trim = |command: &Command| matches!(command, Command::HistoryTrimmed(_));
        return !history.has_cell(facts.turn) && !facts.log.proposed().any(is_trim);
    }
    let is_member = !facts.members.is_joining() && !facts.members.is_leaving();
    is_member && facts.log.is_quiet() && facts.log.state().running().is_none()
}

fn trim(keep_from: Option<Version>, log: &Log) -> Option<Command> {
    let epoch = log.is_executor().then(|| log.state().epoch());
    keep_from.map(|keep_from| Command::HistoryTrimmed(HistoryTrimmed { epoch, keep_from }))
}
