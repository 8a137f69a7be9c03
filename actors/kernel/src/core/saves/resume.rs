//! How a cell goes on from its save point: on `%resume` as a new cell, or with `resume=True` as the same request.
//!
//! Either way the request gets the code that the save point has for it, and is an ordinary cell from then on: it waits for GPUs, and may
//! run on any host.

use bytes::Bytes;
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{CellSeq, Epoch, JupyterMessage, RequestMeta};
use serde_json::{Value, json};

use crate::core::gpus::code_of;
use crate::core::turn::{Cell, Phase, Queued};
use crate::core::{Clients, Facts, Log, Members, Micros, Saves, Step, Turn};
use crate::state::{CellSuspended, Command, Record, SavePoint};

/// A cell that fails more often would probably fail for ever.
pub(in crate::core) const MOST_RESUMES: u32 = 3;

/// Gateways pass on only outputs with a higher number than the last. So each epoch in which a cell goes on has numbers of its own.
const OUTPUTS_AN_EPOCH: u64 = 1 << 36;
/// A new executor has this long to start a suspended cell. Two replicas that cannot hear each other would else take the role from each other
/// for ever.
const RESUME_AFTER_US: Micros = 3_000_000;

/// The suspended cell, as far as this replica has dealt with it in an epoch.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Resuming {
    #[default]
    No,
    Queued(Epoch),
    Refused(Epoch),
}

impl Saves {
    /// The command that cuts the running cell so that it goes on, if it is to.
    pub(in crate::core) fn suspension(&self, seq: CellSeq, why: &str, facts: Facts<'_>) -> Option<Command> {
        let point = facts.log.newest_record(|point: &SavePoint| &point.msg_id)?;
        // An executor without the cell at hand has told its client that it would not run.
        let is_given_up = facts.log.is_executor() && facts.turn.phase().and_then(Phase::seq).is_none();
        let is_planned = self.stands(facts.turn);
        let goes_on = point.resumes_unasked && !is_given_up && (is_planned || point.resumes < MOST_RESUMES);
        goes_on.then(|| {
            Command::CellSuspended(CellSuspended {
                seq,
                epoch: facts.log.state().epoch().next(),
                executor: facts.members.me(),
                why: match self.stop {
                    Some(super::Stop::Yielded) if is_planned => {
                        format!("{}: others had a turn on its GPUs", ErrorCode::Yielded)
                    }
                    _ => why.to_owned(),
                },
                is_planned,
            })
        })
    }

    /// A cell is to go on although no client may be there to ask for the kernel.
    pub(in crate::core) fn may_resume(&mut self, log: &Log, step: &mut Step) -> bool {
        log.state().suspended().is_some() && step.reached(self.executor_since + RESUME_AFTER_US)
    }

    pub(in crate::core) fn executor_changed(&mut self, now: Micros) {
        self.executor_since = now;
    }

    /// The save point of a suspended cell that is to join the queue now. The log hears when the cell was refused there.
    pub(in crate::core) fn due_resume(&mut self, log: &mut Log, turn: &Turn, step: &mut Step) -> Option<SavePoint> {
        let point = log.state().suspended().filter(|_| log.is_executor())?;
        let epoch = log.state().epoch();
        let is_it = |cell: &Cell| cell.msg_id() == point.msg_id;
        if self.resuming == Resuming::Queued(epoch) {
            if !turn.cell().is_some_and(is_it) && turn.queued(&point.msg_id).is_none() {
                self.resuming = Resuming::Refused(epoch);
                log.propose(Command::ResumeRefused(epoch), step);
            }
            return None;
        }
        if self.resuming == Resuming::Refused(epoch) {
            return None;
        }
        (self.resuming, self.stop) = (Resuming::Queued(epoch), None);
        Some(point)
    }
}

/// Gives a request the code that goes on from the save point, if it is `%resume` or the cell that has made that. An error says why
/// it cannot go on.
pub(in crate::core) fn resume(queued: &mut Queued, log: &Log) -> Result<(), String> {
    let point = SavePoint::of(log.state());
    let is_same = point.as_ref().is_some_and(|point| point.msg_id == queued.msg_id);
    if !is_same && !says_resume(&queued.message) {
        return Ok(());
    }
    let refusal = |why: &str| format!("{}: {why}", ErrorCode::NotResumable);
    let point = point.ok_or_else(|| refusal("no cell of this session was cut after a save point"))?;
    let obstacle = || refusal(&format!("the cut cell cannot go on by itself: {}", point.obstacle));
    let rest = point.rest.as_ref().ok_or_else(obstacle)?;
    let mut content: Value = serde_json::from_slice(&queued.message.content).unwrap_or_default();
    if let Some(content) = content.as_object_mut() {
        content.insert("code".to_owned(), json!(rest));
    }
    queued.message.content = content.to_string().into();
    queued.meta = RequestMeta::default();
    queued.meta.resumed = true;
    queued.meta.gpus = point.gpus.and_then(|gpus| gpus.try_into().ok()).map(Ok);
    // The cell may yet be handed to another replica, which gets only the message.
    queued.meta.write(&mut queued.message);
    Ok(())
}

/// The log has started the cell at hand. One that goes on from a save point says so.
pub(in crate::core) fn tell_resumed(
    log: &Log,
    members: &Members,
    turn: &mut Turn,
    clients: &mut Clients,
    step: &mut Step,
) {
    let state = log.state();
    let (Some(point), Some(cell)) = (SavePoint::of(state), turn.cell_mut()) else {
        return;
    };
    if !cell.is_resumed() {
        return;
    }
    let cause = if point.msg_id == cell.msg_id() {
        cell.skip_outputs(state.epoch().0.saturating_mul(OUTPUTS_AN_EPOCH));
        format!(" (it was cut by {})", point.cut_by)
    } else {
        String::new()
    };
    let (code, host) = (ErrorCode::Resumed, members.host());
    clients.tell(
        &format!(
            "[{code}] the cell goes on from its save point {}, on {host}{cause}\n",
            point.place
        ),
        turn,
        step,
    );
}

/// Whether a cell consists of `%resume`.
fn says_resume(request: &JupyterMessage) -> bool {
    const MAGIC: &str = "%resume";
    // Most cells are spared the parsing.
    let has_word = request.content.windows(MAGIC.len()).any(|it| it == MAGIC.as_bytes());
    let is_alone = |code: String| {
        let lines = code.lines().map(str::trim);
        lines.filter(|it| !it.is_empty() && !it.starts_with('#')).eq([MAGIC])
    };
    has_word && code_of(request).is_some_and(is_alone)
}

/// The request of a suspended cell, without its code.
pub(in crate::core) fn request_of(point: &SavePoint) -> JupyterMessage {
    JupyterMessage {
        header: point.suspended.clone().unwrap_or_default().into(),
        parent_header: Bytes::from_static(b"{}"),
        metadata: Bytes::from_static(b"{}"),
        content: json!(point.options).to_string().into(),
        ..JupyterMessage::default()
    }
}
