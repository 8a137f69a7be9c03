//! `%nbos durable`: whether a cell's reply waits until its change is on a majority of the hosts.
//!
//! With `later`, a cell that has chunks ends in the log without its change, which follows beside the next cells
//! (`process/passes/postponed.rs`). The record [`Behind`] says meanwhile which cell is the last safe one.

use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{CellSeq, JupyterMessage, ReplyMeta};
use nbos_python::{Group, RawDelta};
use serde::{Deserialize, Serialize};

use super::gpus::{Preference, code_of, nbos_magics};
use super::turn::{Cell, Finished, Phase};
use super::{Arrival, Clients, Core};
use crate::state::{Asker, Behind, CellFinished, Command, Delta, Record};

/// The user's choice. It is a group of the session, so it moves with the session and ends with a restart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Durable {
    later: bool,
}

impl Record for Durable {
    const KEY: &'static str = "@durable";
}

/// The meaning of a cell's `%nbos` lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Asked {
    Nothing,
    Status,
    Choice(Durable),
}

impl Asked {
    /// An error says what is wrong with a line.
    pub(super) fn of(request: &JupyterMessage) -> Result<Self, String> {
        // Most cells have no such line, and their JSON is not parsed for it.
        if !request.content.windows(5).any(|word| word == b"%nbos") {
            return Ok(Self::Nothing);
        }
        let mut asked = Self::Nothing;
        for line in nbos_magics(&code_of(request).unwrap_or_default()) {
            let words = line.split('#').next().unwrap_or_default().split_whitespace();
            asked = match words.skip(1).collect::<Vec<_>>()[..] {
                ["durable"] if asked == Self::Nothing => Self::Status,
                ["durable"] => asked,
                ["durable", "now"] => Self::Choice(Durable { later: false }),
                ["durable", "later"] => Self::Choice(Durable { later: true }),
                _ => {
                    let code = ErrorCode::MagicNotUnderstood;
                    return Err(format!(
                        "{code}: `{line}`: write `%nbos durable`, `%nbos durable now` or `%nbos durable later`"
                    ));
                }
            };
        }
        Ok(asked)
    }

    /// The group that the cell's change gets for its choice.
    pub(super) fn group(request: &JupyterMessage) -> Option<Group> {
        match Self::of(request) {
            Ok(Self::Choice(choice)) => Some(choice.group()),
            Ok(Self::Nothing | Self::Status) | Err(_) => None,
        }
    }
}

impl Core {
    /// Answers the `%nbos` lines of the cell that begins to run.
    pub(super) fn tell_durability(&mut self) {
        let later = match self.turn.cell().map(|cell| Asked::of(cell.message())) {
            Some(Ok(Asked::Status)) => self.replies_early(&[]),
            Some(Ok(Asked::Choice(choice))) => choice.later,
            Some(Ok(Asked::Nothing) | Err(_)) | None => return,
        };
        let when = match later {
            true => "later: a reply does not wait until the cell's change is on other hosts",
            false => "now: a reply means that the cell's change is on a majority of the hosts",
        };
        let safe = match Behind::of(self.log.state()) {
            Some(Behind { safe: 0, .. }) => "No cell is safe yet".to_owned(),
            Some(behind) => format!("The last safe cell is [{}]", behind.safe),
            None => "All earlier cells are safe".to_owned(),
        };
        if let Some(cell) = self.turn.cell_mut() {
            let text = format!("durable {when}. {safe}.\n");
            let message = self.clients.stdout(cell.header().clone(), &text, self.step.now);
            let place = cell.add_output(&message, &mut self.step);
            Clients::publish(Some(place), message, &mut self.step);
        }
    }

    /// Whether the cell at hand, whose process has said all, ends without its change.
    pub(super) fn postpones(&self, cell: &Cell, arrival: Arrival) -> bool {
        let would_wait = self.passes.come_before(arrival) || cell.changed().iter().any(|it| !it.buffers.is_empty());
        would_wait && self.replies_early(cell.changed()) && self.passes.have_room(arrival)
    }

    /// Proposes the end of the cell at hand with the records that the next cell reads. The cell keeps the rest of its change.
    pub(super) fn finish_early(&mut self, seq: CellSeq) {
        // A command that is on its way would change the version that this one names.
        if !self.log.is_quiet() {
            return;
        }
        self.end_progress();
        let (spent, now) = (self.spent_records(), self.step.now);
        let Some(cell) = self.turn.cell_mut() else {
            return;
        };
        let Some(Finished {
            mut reply,
            outputs,
            mut delta,
        }) = cell.finish(seq, now)
        else {
            return;
        };
        let state = self.log.state();
        let mut behind = self.passes.behind(seq, &delta, state);
        if let Some(asker) = Asker::of(cell.message()) {
            asker.join(&mut behind.authors);
        }
        ReplyMeta::name_safe_cell(&mut reply, behind.safe);
        let is_choice = |group: &mut Group| [Preference::KEY, Durable::KEY].contains(&group.key.as_str());
        let records = delta.groups.extract_if(.., is_choice).chain([behind.group()]).collect();
        delta.deleted.extend(spent);
        cell.postpone(delta);
        let delta = Delta {
            groups: records,
            pinned: state.pinned().to_vec(),
            execution_count: state.execution_count(),
            ..Delta::default()
        };
        self.propose(Command::CellFinished(Box::new(CellFinished {
            seq,
            epoch: state.epoch(),
            base: Some(self.passes.cell_base()),
            reply,
            outputs,
            delta,
            history: None,
        })));
    }

    /// The end of such a cell is on its way to the log, and no find may be proposed on the version before it.
    pub(super) fn is_finishing_early(&self) -> bool {
        let is_it = |cell: &Cell| matches!(cell.phase(), Phase::Committing { .. }) && cell.postponed().is_some();
        self.turn.cell().is_some_and(is_it)
    }

    /// The log has taken the end of this cell.
    pub(super) fn send_postponed(&mut self, cell: &Cell) {
        if let Some((arrival, delta)) = cell.arrival().zip(cell.postponed()) {
            self.passes.postpone(arrival, RawDelta::clone(delta));
        }
    }

    /// New chunks stay on this host until their change has its turn, because a later cell may replace them before that.
    pub(crate) fn holds_chunks_back(&self) -> bool {
        self.replies_early(&[])
    }

    /// The choice in these groups comes before the session's, and that before the admin's.
    fn replies_early(&self, groups: &[Group]) -> bool {
        let choice = Durable::among(groups).or_else(|| Durable::of(self.log.state()));
        choice.map_or_else(|| self.spec.is_durable_later(), |choice| choice.later)
    }
}
