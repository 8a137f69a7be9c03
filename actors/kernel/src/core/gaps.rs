//! The executor's side of a state that lacks something: which records are losses, and who is told.
//!
//! A record of postponed cells or of stale variables is no loss while this replica has their changes. Once these are gone, lost cells stop
//! the next cell, because it was written for the state after them. Other gaps are a notice on the next cell's stderr.

use nbos_protocol::internal::{ErrorCode, Gaps};
use nbos_protocol::{JupyterMessage, Level, Refusal};
use nbos_python::RawDelta;

use super::{Core, Micros};
use crate::state::{
    Asker, Behind, CellAborted, Command, GapsTold, Losses, Notice, Record, Stale, Unkept, is_beyond_outputs,
};

/// Forks and backups name a gap for this long after the session has gone on, unless the client that lost work has been told. A reloaded
/// page is a new client, so the old one may never return.
const IN_COPIES_US: Micros = 86_400_000_000;

/// A move that waits for stale variables has them captured again after this pause. Cells run meanwhile.
const CAPTURE_AGAIN_US: Micros = 10_000_000;

pub(super) struct GapWatch {
    /// The cluster's level says which commands the other replicas read.
    level: Level,
    /// The process that has reported stale variables last, and so has their newest values.
    holder: Option<u64>,
    /// No move asks that process for a pass before this time.
    capture_at: Micros,
    /// The last cell began while the log lacked an earlier change.
    unkept: Option<Unkept>,
}

impl Default for GapWatch {
    fn default() -> Self {
        Self {
            level: Level::NEWEST,
            holder: None,
            capture_at: 0,
            unkept: None,
        }
    }
}

impl Core {
    pub(crate) fn set_level(&mut self, level: Level) {
        self.gaps.level = level;
    }

    /// The cells whose changes the log will never get.
    pub(super) fn lost_cells(&self) -> Option<Behind> {
        Behind::of(self.log.state()).filter(|_| !self.passes.have_postponed())
    }

    /// This replica's process has newer values than the log, and could not capture them.
    pub(super) fn holds_stale(&self) -> bool {
        let is_holder = self.gaps.holder == Some(self.process.number()) && self.process.is_live();
        let record = || self.log.state().manifest().get(Stale::KEY);
        is_holder && record().is_some_and(|entry| !entry.is_restored)
    }

    /// Whether a move has to wait for stale variables, without another attempt to capture them now.
    pub(super) fn delays_move(&mut self) -> bool {
        let (holds, is_early) = (self.holds_stale(), self.step.now < self.gaps.capture_at);
        if holds && !is_early {
            self.gaps.capture_at = self.step.now + CAPTURE_AGAIN_US;
        }
        holds && is_early
    }

    /// Another replica is the executor, so later records are not of this process.
    pub(super) fn forget_gaps(&mut self) {
        (self.gaps.holder, self.gaps.unkept) = (None, None);
    }

    /// The start of the cell at hand is about to be proposed.
    pub(super) fn note_unkept(&mut self) {
        let state = self.log.state();
        let lacks = state.version_of::<Behind>().is_some() || self.holds_stale();
        let counts = lacks && !self.has_history_cell() && self.asker().is_some();
        let seq = state.cells().next();
        self.gaps.unkept = counts.then_some(Unkept { seq });
    }

    /// Completes the records in a change that the process reports.
    pub(super) fn note_gaps(&mut self, delta: &mut RawDelta) {
        if let Some(mut stale) = Stale::among(&delta.groups) {
            stale.authors = Stale::of(self.log.state()).unwrap_or_default().authors;
            if let Some(asker) = self.asker() {
                asker.join(&mut stale.authors);
            }
            delta.groups.retain(|group| group.key != Stale::KEY);
            delta.groups.push(stale.group());
            self.gaps.holder = Some(self.process.number());
        }
        let changes = |_: &Unkept| !delta.deleted.is_empty() || delta.groups.iter().any(is_beyond_outputs);
        if let Some(unkept) = self.gaps.unkept.filter(changes) {
            delta.groups.push(unkept.group());
        }
    }

    /// All that a copy of the session lacks, at a point or as it is.
    pub(super) fn gaps_at(&self, at: Option<&str>) -> Result<Gaps, Refusal> {
        let state = self.log.state();
        let point = at.map(|text| state.history().find(text)).transpose()?;
        let contents = state.contents_at(point).expect("invariant: the point was just found");
        if point.is_some() {
            return Ok(contents.gaps());
        }
        let mut gaps = self.untold(|notice| notice.is_new() || self.step.now < notice.at.saturating_add(IN_COPIES_US));
        gaps.stale.extend(Stale::of(state).unwrap_or_default().variables);
        gaps.unfinished = contents.unfinished.or(gaps.unfinished);
        gaps.is_pending = self.holds_stale();
        Ok(gaps)
    }

    /// Whether this cell must not run, because the session has lost cells and its client has yet to hear of that.
    pub(super) fn is_behind_loss(&self, request: &JupyterMessage) -> bool {
        let stops = |notice: &Notice| notice.stops && Asker::of(request).is_some_and(|it| notice.is_for(&it));
        self.lost_cells().is_some() || self.notices().iter().any(stops)
    }

    /// Ends the cell at hand with an error if it is behind a loss. The error also stops the cells that were sent with it.
    pub(super) fn refuse_after_loss(&mut self) -> bool {
        if !self.turn.cell().is_some_and(|cell| self.is_behind_loss(cell.message())) {
            return false;
        }
        let asker = self.asker();
        let loss = self.loss_for(asker.as_ref());
        // No person sees the reply to a silent request.
        if asker.is_some() {
            self.note_told(asker);
        }
        self.gpus.cancel(&mut self.step);
        self.refuse_cell("SessionWentBack", &format!("{loss}. This cell has not run"));
        true
    }

    /// The sentences of an error for a client whose session has lost cells.
    pub(super) fn loss_for(&self, asker: Option<&Asker>) -> String {
        let gaps = self.untold(|notice| asker.map_or_else(|| notice.is_new(), |asker| notice.is_for(asker)));
        format!("{}: {gaps}", ErrorCode::SessionWentBack)
    }

    /// The error of a cut cell may have told of the loss.
    pub(super) fn note_loss_told(&mut self, aborted: &CellAborted) {
        let names_it = || String::from_utf8_lossy(&aborted.reply.content).contains(ErrorCode::SessionWentBack.as_str());
        if self.lost_cells().is_some() && names_it() {
            self.note_told(Some(Asker::notebook(&aborted.reply.parent_fields().session)));
        }
    }

    /// The cell at hand begins to run. Its point has the records, so an undo of this cell brings them back.
    pub(super) fn tell_gaps(&mut self) {
        let has_losses = self.losses() != Losses::default();
        if !has_losses && self.notices().is_empty() {
            return;
        }
        let asker = self.asker();
        let mut gaps = self.untold(|notice| asker.as_ref().is_some_and(|asker| notice.is_for(asker)));
        if has_losses || !gaps.is_empty() {
            self.note_told(asker);
        }
        if self.turn.cell().is_some_and(|cell| cell.is_resumed()) {
            gaps.unfinished = None;
        }
        if !gaps.is_empty() {
            self.tell(&format!("[{}] {gaps}\n", ErrorCode::StateHasGaps));
        }
    }

    /// The key of a record that the end of the cell at hand removes, where the cluster's level has no command for that.
    pub(super) fn spent_gaps(&self) -> Option<&'static str> {
        let is_there = self.gaps.level < Level::GAPS && self.losses().brought.is_some();
        (is_there && self.asker().is_some()).then_some(Gaps::KEY)
    }

    fn note_told(&mut self, to: Option<Asker>) {
        if !self.is_executor() {
            return;
        }
        let (epoch, losses, at) = (self.log.state().epoch(), self.losses(), self.step.now);
        if self.gaps.level >= Level::GAPS {
            self.propose(Command::GapsTold(GapsTold { epoch, losses, to, at }));
        } else if let Some(seq) = losses.behind {
            self.propose(Command::LossTold(seq));
        }
    }

    fn losses(&self) -> Losses {
        let state = self.log.state();
        Losses {
            behind: self.lost_cells().map(|behind| behind.seq),
            stale: state.version_of::<Stale>().filter(|_| !self.holds_stale()),
            brought: state.version_of::<Gaps>(),
        }
    }

    fn notices(&self) -> Vec<Notice> {
        self.log.state().notices(self.losses(), self.step.now)
    }

    fn untold(&self, is_wanted: impl Fn(&Notice) -> bool) -> Gaps {
        let mut gaps = Gaps::default();
        for notice in self.notices().into_iter().filter(is_wanted) {
            gaps.add(notice.gaps);
        }
        gaps
    }

    fn asker(&self) -> Option<Asker> {
        Asker::of(self.turn.cell()?.message())
    }
}
