//! `%nbos durable`: whether a cell's reply waits until its change is on a majority of the hosts.
//!
//! With `later`, a cell that has chunks ends in the log without its change, which follows beside the next cells
//! (`process/passes/postponed.rs`). The record [`Behind`] says meanwhile which cell is the last safe one.

use nbos_protocol::JupyterMessage;
use nbos_protocol::internal::{ErrorCode, Specification};
use nbos_python::Group;
use serde::{Deserialize, Serialize};

use super::gpus::{code_of, nbos_magics};
use super::turn::Cell;
use super::{Arrival, Clients, Log, Passes, Step, Turn};
use crate::state::{Behind, Record};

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
                        "{code}: `{line}`: write `%nbos why`, `%nbos durable`, `%nbos durable now` or `%nbos durable later`"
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

/// Answers the `%nbos` lines of the cell that begins to run.
pub(super) fn tell(log: &Log, turn: &mut Turn, spec: &Specification, clients: &mut Clients, step: &mut Step) {
    let later = match turn.cell().map(|cell| Asked::of(cell.message())) {
        Some(Ok(Asked::Status)) => replies_early(&[], log, spec),
        Some(Ok(Asked::Choice(choice))) => choice.later,
        Some(Ok(Asked::Nothing) | Err(_)) | None => return,
    };
    let when = match later {
        true => "later: a reply does not wait until the cell's change is on other hosts",
        false => "now: a reply means that the cell's change is on a majority of the hosts",
    };
    let safe = match Behind::of(log.state()) {
        Some(Behind { safe: 0, .. }) => "No cell is safe yet".to_owned(),
        Some(behind) => format!("The last safe cell is [{}]", behind.safe),
        None => "All earlier cells are safe".to_owned(),
    };
    if let Some(cell) = turn.cell_mut() {
        let text = format!("durable {when}. {safe}.\n");
        let message = clients.stdout(cell.header().clone(), &text, step.now);
        let place = cell.add_output(&message, step);
        Clients::publish(Some(place), message, step);
    }
}

/// Whether the cell at hand, whose process has said all, ends without its change.
pub(super) fn postpones(cell: &Cell, arrival: Arrival, log: &Log, passes: &Passes, spec: &Specification) -> bool {
    let would_wait = passes.come_before(arrival) || cell.changed().iter().any(|it| !it.buffers.is_empty());
    would_wait && replies_early(cell.changed(), log, spec) && passes.have_room(arrival)
}

/// The choice in these groups comes before the session's, and that before the admin's.
pub(super) fn replies_early(groups: &[Group], log: &Log, spec: &Specification) -> bool {
    let choice = Durable::among(groups).or_else(|| Durable::of(log.state()));
    choice.map_or(spec.is_durable_later, |choice| choice.later)
}
