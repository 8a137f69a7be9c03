//! Views of the stored session: its points, its variables, and what a cell has changed. They need no Python process and no commit.

use nbos_protocol::history::{History, Point as ShownPoint, PointCell, Variable, VariablesQuery};
use nbos_protocol::internal::{CodedError, ErrorCode};
use nbos_protocol::time::iso8601;
use nbos_protocol::{Channel, ExecutionState, JupyterMessage, Origin, ShownCell, Version};

use super::history::words_of;
use super::{Clients, Facts, Log, Micros, Step, Turn, gaps};
use crate::state::{Cause, KernelState, NumberedOutput, Point};
use crate::variables::Variables;

/// "Run All" sends its cells within a moment, and a listing among them belongs in its place. One that comes later asks about the present.
const SENT_TOGETHER_US: Micros = 1_000_000;

const WHILE_BUSY: &str = "A cell is running. Its changes count only as far as a save point has them.\n";

/// What cells have shown that have ended since this time, and those that run or wait.
pub(super) fn shown_cells(since: Option<&str>, log: &Log, turn: &Turn) -> Vec<ShownCell> {
    let outcomes = log.state().outcomes().all();
    let recent = outcomes.filter(|outcome| match since {
        Some(since) => outcome.ended().is_none_or(|ended| ended.as_str() >= since),
        None => false,
    });
    let ended = recent.map(|outcome| ShownCell {
        header: outcome.reply.parent_header.clone(),
        outputs: messages(&outcome.outputs),
        is_whole: outcome.is_whole() || NumberedOutput::are_condensed(&outcome.outputs),
        reply: Some(outcome.reply.clone()),
    });
    let at_hand = turn.cell().map(|cell| ShownCell {
        header: cell.header().clone(),
        outputs: messages(&cell.outputs()),
        is_whole: true,
        reply: None,
    });
    let waiting = turn.waiting().map(|message| ShownCell {
        header: message.header.clone(),
        outputs: Vec::new(),
        is_whole: true,
        reply: None,
    });
    ended.chain(at_hand).chain(waiting).collect()
}

/// The answer to a cell that consists of `%vars` or `%changes`.
pub(super) fn listing(request: &JupyterMessage, facts: Facts<'_>) -> Option<Result<String, CodedError>> {
    let words = words_of(request, &["%vars", "%changes"])?;
    let state = facts.log.state();
    Some(query_of(state, &words).and_then(|query| {
        let variables = variables(state, &query)?;
        let mut table = match (variables.is_empty(), words[0].as_str()) {
            (true, "%vars") => "There are no variables.\n".to_owned(),
            (true, _) => "No variable has changed.\n".to_owned(),
            (false, _) => Variable::table(&variables),
        };
        let mut gaps = gaps::shown(query.at.as_deref(), facts)?;
        if let Some(line) = gaps.unchecked_line().filter(|_| words[0] == "%vars") {
            table += &line;
        }
        // A cell that still runs needs no `%resume`.
        gaps.unfinished
            .take_if(|_| query.at.is_none() && state.running().is_some());
        Ok(match gaps.is_empty() {
            true => table,
            false => format!("{table}[{}] {gaps}\n", ErrorCode::StateHasGaps),
        })
    }))
}

/// Answers a listing outside the queue, where it would wake the session or wait for the cell at hand. A listing does wait for a cell that
/// its client has just sent, and for that client's other cells.
pub(super) fn lists_at_once(
    request: &JupyterMessage,
    client: &Origin,
    facts: Facts<'_>,
    clients: &mut Clients,
    step: &mut Step,
) -> bool {
    let (now, is_busy) = (step.now, facts.turn.cell().is_some());
    let may_pass = match facts.turn.cell() {
        Some(cell) => now >= cell.phase_since() + SENT_TOGETHER_US || !cell.origins().contains(client),
        None => facts.process.rests(),
    };
    let may_pass = may_pass && !facts.turn.has_waiting(client);
    let Some(listing) = may_pass.then(|| listing(request, facts)).flatten() else {
        return false;
    };
    let header = &request.header;
    // A failure here stops no queue: the cells that wait are other clients'.
    let [output, reply] = match listing {
        Ok(text) => {
            let note = if is_busy { WHILE_BUSY } else { "" };
            clients.success(header, &(text + note), now)
        }
        Err(refusal) => clients.failure(header, "HistoryError", &refusal.to_string(), now),
    };
    clients.publish_status(ExecutionState::Busy, header.clone(), step);
    Clients::publish(None, output, step);
    Clients::reply(client, Channel::Shell, reply, step);
    clients.publish_status(ExecutionState::Idle, header.clone(), step);
    if is_busy {
        // Front ends show the last status that they have heard.
        clients.publish_status(ExecutionState::Busy, bytes::Bytes::new(), step);
    }
    true
}

/// The points as the API and `%timeline` show them.
pub(super) fn points(state: &KernelState) -> History {
    let (history, path) = (state.history(), state.history().path());
    let show = |(version, point): (Version, &Point)| {
        let mut shown = ShownPoint::default();
        (shown.id, shown.parent) = (Point::name(version), point.parent.map(Point::name));
        (shown.what, shown.time) = (point.cause.to_string(), iso8601(point.at));
        shown.marks = history.names_of(version).into_iter().map(str::to_owned).collect();
        shown.bytes = point.size.chunks + point.size.inline;
        shown.undone = matches!(point.cause, Cause::Cell(_) | Cause::Restart) && !path.contains(&version);
        if let Cause::Cell(note) = &point.cause {
            shown.cell = Some(PointCell::new(note.number, note.cell_id.clone(), note.line.clone()));
        }
        shown
    };
    History::new(history.points().map(show).collect())
}

fn query_of(state: &KernelState, words: &[String]) -> Result<VariablesQuery, CodedError> {
    let mut query = VariablesQuery::default();
    match (words[0].as_str(), &words[1..]) {
        ("%vars", []) => {}
        ("%vars", [point]) => query.at = Some(point.clone()),
        ("%vars", _) => return Err(ErrorCode::HistoryMisused.error("write `%vars [POINT]`")),
        (_, []) => {
            // A mark changes nothing, so the point before it counts.
            let mut points = state.history().points().rev();
            let newest = points.find(|(_, point)| point.cause != Cause::Mark);
            let (version, _) = newest.ok_or_else(|| ErrorCode::PointUnknown.error("the history is empty"))?;
            query.since = Some(Point::name(version));
        }
        (_, [point]) => match point.parse() {
            Ok(cell) => query.cell = Some(cell),
            Err(_) => query.since = Some(point.clone()),
        },
        (_, [since, at]) => (query.since, query.at) = (Some(since.clone()), Some(at.clone())),
        _ => return Err(ErrorCode::HistoryMisused.error("write `%changes [CELL | POINT [POINT]]`")),
    }
    Ok(query)
}

pub(super) fn variables(state: &KernelState, query: &VariablesQuery) -> Result<Vec<Variable>, CodedError> {
    let find = |point: &Option<String>| point.as_deref().map(|it| state.history().find(it)).transpose();
    let (since, at) = match query.cell {
        Some(cell) => around(state, cell)?,
        None => (find(&query.since)?, find(&query.at)?),
    };
    let of = |point| {
        let contents = state
            .contents_at(point)
            .expect("invariant: a point that was found is kept");
        Variables::of(contents.groups, contents.pinned)
    };
    Ok(match since {
        Some(_) => of(at).since(of(since)),
        None => of(at).list(),
    })
}

/// The points before and after a cell. The state after the last cell is the present one, which is no point.
fn around(state: &KernelState, cell: u64) -> Result<(Option<Version>, Option<Version>), CodedError> {
    let history = state.history();
    let before = history.find(&cell.to_string())?;
    match history.points().find(|(version, _)| *version > before) {
        Some((after, point)) if point.parent == Some(before) => Ok((Some(before), Some(after))),
        None if history.head() == Some(before) => Ok((Some(before), None)),
        // Any later state would show the work of other cells too.
        _ => Err(ErrorCode::PointUnknown.error(format!("the state after cell [{cell}] is not kept"))),
    }
}

fn messages(outputs: &[NumberedOutput]) -> Vec<JupyterMessage> {
    outputs.iter().map(|output| output.message.clone()).collect()
}
