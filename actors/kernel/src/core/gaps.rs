//! The executor's side of a state that lacks something: which records are losses, and who is told.
//!
//! A record of postponed cells or of stale variables is no loss while this replica has their changes. Once these are gone, lost cells stop
//! the next cell, because it was written for the state after them. Other gaps are a notice on the next cell's stderr.

use nbos_protocol::internal::{CodedError, ErrorCode, Gaps};
use nbos_protocol::{CellSeq, HeaderFields, JupyterMessage, Level};
use nbos_python::internal::Capture;

use super::turn::Cell;
use super::{Facts, HistoryCells, Log, Micros, Process, Turn};
use crate::state::{
    Asker, Behind, CellAborted, Command, GapsTold, Losses, Notice, Record, SavePoint, Stale, Unchecked, Unkept,
    is_beyond_outputs,
};
use crate::variables::is_listed;

/// Forks and backups name a gap for this long after the session has gone on, unless the client that lost work has been told. A reloaded
/// page is a new client, so the old one may never return.
const IN_COPIES_US: Micros = 86_400_000_000;

/// A move that waits for stale variables has them captured again after this pause. Cells run meanwhile.
const CAPTURE_AGAIN_US: Micros = 10_000_000;

pub(super) struct GapWatch {
    /// The cluster's level says which commands the other replicas read.
    level: Level,
    /// The cut cell whose error tells of lost cells.
    told_by: Option<CellSeq>,
    /// No move asks that process for a pass before this time.
    capture_at: Micros,
    /// The last cell began while the log lacked an earlier change.
    unkept: Option<Unkept>,
}

impl Default for GapWatch {
    fn default() -> Self {
        Self {
            level: Level::NEWEST,
            told_by: None,
            capture_at: 0,
            unkept: None,
        }
    }
}

impl GapWatch {
    /// Whether a move has to wait for stale variables, without another attempt to capture them now.
    pub(super) fn delays_move(&mut self, facts: Facts<'_>) -> bool {
        let (holds, is_early) = (facts.process.holds_stale(facts.log), facts.now < self.capture_at);
        if holds && !is_early {
            self.capture_at = facts.now + CAPTURE_AGAIN_US;
        }
        holds && is_early
    }

    /// The start of the cell at hand is about to be proposed.
    pub(super) fn note_unkept(&mut self, facts: Facts<'_>, history: &HistoryCells) {
        let state = facts.log.state();
        let lacks = state.version_of::<Behind>().is_some() || facts.process.holds_stale(facts.log);
        let counts = lacks && !history.has_cell(facts.turn) && facts.turn.asker().is_some();
        let seq = state.cells().next();
        self.unkept = counts.then_some(Unkept { seq });
    }

    /// Completes the records in a change that the process reports.
    pub(super) fn complete(&mut self, delta: &mut Capture, log: &Log, process: &mut Process, turn: &Turn) {
        if let Some(mut stale) = Stale::among(&delta.groups) {
            stale.authors = Stale::of(log.state()).unwrap_or_default().authors;
            if let Some(asker) = turn.asker() {
                asker.join(&mut stale.authors);
            }
            delta.groups.retain(|group| group.key != Stale::KEY);
            delta.groups.push(stale.group());
            process.note_stale();
        }
        let changes = |_: &Unkept| !delta.deleted.is_empty() || delta.groups.iter().any(is_beyond_outputs);
        if let Some(unkept) = self.unkept.filter(changes) {
            delta.groups.push(unkept.group());
        }
    }

    /// The key of a record that the end of the cell at hand removes, where the cluster's level has no command for that.
    pub(super) fn spent_record(&self, facts: Facts<'_>) -> Option<&'static str> {
        let is_there = self.level < Level::GAPS && losses(facts).brought.is_some();
        (is_there && facts.turn.asker().is_some()).then_some(Gaps::KEY)
    }

    /// Another replica is the executor, so later records are not of this process.
    pub(super) fn forget_unkept(&mut self) {
        self.unkept = None;
    }

    pub(super) fn is_told_by(&self, aborted: &CellAborted) -> bool {
        self.told_by == Some(aborted.seq)
    }

    pub(super) fn set_level(&mut self, level: Level) {
        self.level = level;
    }

    /// The sentences for the error of the running cell, which is cut, if the session has lost cells before it.
    pub(super) fn loss_at_cut(&mut self, facts: Facts<'_>) -> Option<String> {
        let has_point = facts.log.newest_record(|point: &SavePoint| &point.msg_id).is_some();
        let running = facts
            .log
            .state()
            .running()
            .filter(|_| !has_point && facts.passes.lost_cells(facts.log).is_some());
        self.told_by = running.map(|running| running.seq);
        let header: HeaderFields = serde_json::from_slice(&running?.header).unwrap_or_default();
        Some(loss_for(Some(&Asker::notebook(&header.session)), facts))
    }

    /// The command which records that a client has heard of the losses.
    pub(super) fn told(&self, to: Option<Asker>, facts: Facts<'_>) -> Option<Command> {
        let (epoch, losses, at) = (facts.log.state().epoch(), losses(facts), facts.now);
        match self.level >= Level::GAPS {
            _ if !facts.log.is_executor() => None,
            true => Some(Command::GapsTold(GapsTold { epoch, losses, to, at })),
            false => losses.behind.map(Command::LossTold),
        }
    }
}

/// All that a copy of the session lacks, at a point or as it is.
pub(super) fn at(at: Option<&str>, facts: Facts<'_>) -> Result<Gaps, CodedError> {
    let state = facts.log.state();
    let point = at.map(|text| state.history().find(text)).transpose()?;
    let contents = state.contents_at(point).expect("invariant: the point was just found");
    if point.is_some() {
        return Ok(contents.gaps());
    }
    let mut gaps = untold(
        |notice| notice.is_new() || facts.now < notice.at.saturating_add(IN_COPIES_US),
        facts,
    );
    gaps.stale.extend(Stale::of(state).unwrap_or_default().variables);
    gaps.unfinished = contents.unfinished.or(gaps.unfinished);
    gaps.is_pending = facts.process.holds_stale(facts.log);
    Ok(gaps)
}

/// The same for people, with the variables that are not yet checked.
pub(super) fn shown(point: Option<&str>, facts: Facts<'_>) -> Result<Gaps, CodedError> {
    let mut gaps = at(point, facts)?;
    if let Some(unchecked) = Unchecked::of(facts.log.state()).filter(|_| point.is_none()) {
        gaps.unchecked = unchecked.variables;
        gaps.unchecked.retain(|name| is_listed(name));
    }
    Ok(gaps)
}

/// Whether this cell must not run, because the session has lost cells and its client has yet to hear of that.
pub(super) fn is_behind_loss(request: &JupyterMessage, facts: Facts<'_>) -> bool {
    let stops = |notice: &Notice| notice.stops && Asker::of(request).is_some_and(|it| notice.is_for(&it));
    facts.passes.lost_cells(facts.log).is_some() || notices(facts).iter().any(stops)
}

/// The sentences of an error for a client whose session has lost cells.
pub(super) fn loss_for(asker: Option<&Asker>, facts: Facts<'_>) -> String {
    let gaps = untold(
        |notice| asker.map_or_else(|| notice.is_new(), |asker| notice.is_for(asker)),
        facts,
    );
    format!("{}: {gaps}", ErrorCode::SessionWentBack)
}

fn losses(facts: Facts<'_>) -> Losses {
    let state = facts.log.state();
    Losses {
        behind: facts.passes.lost_cells(facts.log).map(|behind| behind.seq),
        stale: state
            .version_of::<Stale>()
            .filter(|_| !facts.process.holds_stale(facts.log)),
        brought: state.version_of::<Gaps>(),
    }
}

fn notices(facts: Facts<'_>) -> Vec<Notice> {
    facts.log.state().notices(losses(facts), facts.now)
}

fn untold(is_wanted: impl Fn(&Notice) -> bool, facts: Facts<'_>) -> Gaps {
    let mut gaps = Gaps::default();
    for notice in notices(facts).into_iter().filter(is_wanted) {
        gaps.add(notice.gaps);
    }
    gaps
}

/// The gaps of which the cell at hand tells when it begins to run. None if there is nothing to record either.
pub(super) fn news(facts: Facts<'_>) -> Option<Gaps> {
    let has_losses = losses(facts) != Losses::default();
    if !has_losses && notices(facts).is_empty() {
        return None;
    }
    let asker = facts.turn.asker();
    let mut gaps = untold(|notice| asker.as_ref().is_some_and(|asker| notice.is_for(asker)), facts);
    let is_news = has_losses || !gaps.is_empty();
    gaps.unfinished
        .take_if(|_| facts.turn.cell().is_some_and(Cell::is_resumed));
    is_news.then_some(gaps)
}
