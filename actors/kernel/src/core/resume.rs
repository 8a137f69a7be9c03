//! How a cell goes on from its save point: on `%resume` as a new cell, or with `resume=True` as the same request.
//!
//! Either way the request gets the code that the save point has for it, and is an ordinary cell from then on: it waits for GPUs, and may
//! run on any host.

use bytes::Bytes;
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{CellSeq, Epoch, JupyterMessage, Origin, RequestMeta};
use serde_json::{Value, json};

use super::gpus::code_of;
use super::turn::{Cell, Phase, Queued};
use super::{Clients, Core};
use crate::state::{CellSuspended, Command, NumberedOutput, Record, SavePoint};

/// A cell that fails more often would probably fail for ever.
pub(super) const MOST_RESUMES: u32 = 3;

/// Gateways pass on only outputs with a higher number than the last. So each epoch in which a cell goes on has numbers of its own.
const OUTPUTS_AN_EPOCH: u64 = 1 << 36;

/// The suspended cell, as far as this replica has dealt with it in an epoch.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Resuming {
    #[default]
    No,
    Queued(Epoch),
    Refused(Epoch),
}

impl Core {
    /// A cell is to go on although no client may be there to ask for the kernel.
    pub(super) fn resumes_unasked(&self) -> bool {
        self.log.state().suspended().is_some()
    }

    /// The command that cuts the running cell so that it goes on, if it is to.
    pub(super) fn suspension(&self, seq: CellSeq, why: &str) -> Option<Command> {
        let point = self.newest_record(|point: &SavePoint| &point.msg_id)?;
        // An executor without the cell at hand has told its client that it would not run.
        let is_given_up = self.is_executor() && self.turn.phase().and_then(Phase::seq).is_none();
        let is_planned = self.stands_at_save_point();
        let goes_on = point.resumes_unasked && !is_given_up && (is_planned || point.resumes < MOST_RESUMES);
        goes_on.then(|| {
            Command::CellSuspended(CellSuspended {
                seq,
                epoch: self.log.state().epoch().next(),
                executor: self.members.me(),
                why: why.to_owned(),
                is_planned,
            })
        })
    }

    /// Puts a suspended cell at the front of the executor's queue, and tells the log when it was refused there.
    pub(super) fn advance_resume(&mut self) {
        let Some(point) = self.log.state().suspended().filter(|_| self.is_executor()) else {
            return;
        };
        let (epoch, now) = (self.log.state().epoch(), self.step.now);
        let is_it = |cell: &Cell| cell.msg_id() == point.msg_id;
        if self.resuming == Resuming::Queued(epoch) {
            if !self.turn.cell().is_some_and(is_it) && self.turn.queued(&point.msg_id).is_none() {
                self.resuming = Resuming::Refused(epoch);
                self.propose(Command::ResumeRefused(epoch));
            }
            return;
        }
        if self.resuming == Resuming::Refused(epoch) {
            return;
        }
        self.resuming = Resuming::Queued(epoch);
        // The kernel stays busy, so clients need not hear of a new process.
        self.clients.forget_recovery();
        if let Some(cell) = self.turn.take_if(|cell| is_it(cell) && cell.phase().seq().is_some()) {
            if cell.ran_in(self.process.number()) {
                self.kill_child();
            }
            self.gpus.give_back(&mut self.step);
            self.turn.requeue(cell, now);
        } else if !self.turn.cell().is_some_and(is_it) {
            let queued = self.turn.take_queued(&point.msg_id).unwrap_or_else(|| Queued {
                message: request_of(&point),
                meta: RequestMeta::default(),
                msg_id: point.msg_id,
                origins: Vec::new(),
                since: now,
            });
            self.turn.put_first(queued);
        }
    }

    /// Gives a request the code that goes on from the save point, if it is `%resume` or the cell that has made that. An error says why
    /// it cannot go on.
    pub(super) fn resume(&self, queued: &mut Queued) -> Result<(), String> {
        let point = SavePoint::of(self.log.state());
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
    pub(super) fn tell_resumed(&mut self) {
        let state = self.log.state();
        let (Some(point), Some(cell)) = (SavePoint::of(state), self.turn.cell_mut()) else {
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
        let (code, host) = (ErrorCode::Resumed, self.members.host());
        self.tell(&format!(
            "[{code}] the cell goes on from its save point {}, on {host}{cause}\n",
            point.place
        ));
    }

    /// A client of this Jupyter session is connected. If its cell has gone on here unasked, this replica may not know where the reply goes.
    pub(super) fn rejoin(&mut self, client: &Origin, session: &str) {
        let is_its = |cell: &&Cell| {
            cell.is_resumed()
                && !cell.origins().contains(client)
                && cell.message().header_fields().is_some_and(|it| it.session == session)
        };
        let Some(cell) = self.turn.cell().filter(is_its) else {
            return;
        };
        let (msg_id, outputs) = (cell.msg_id().to_owned(), cell.outputs());
        self.turn.add_origin(&msg_id, client);
        self.clients.remember(&msg_id, client.clone());
        // The cell may have begun before the client's gateway found this replica. Gateways drop what a client has had.
        if !NumberedOutput::are_condensed(&outputs) {
            for output in &outputs {
                Clients::publish_output(&msg_id, output, &mut self.step);
            }
        }
    }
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
fn request_of(point: &SavePoint) -> JupyterMessage {
    JupyterMessage {
        header: point.suspended.clone().unwrap_or_default().into(),
        parent_header: Bytes::from_static(b"{}"),
        metadata: Bytes::from_static(b"{}"),
        content: json!(point.options).to_string().into(),
        ..JupyterMessage::default()
    }
}
