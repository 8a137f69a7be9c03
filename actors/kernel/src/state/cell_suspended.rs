//! `CellSuspended`: a cell that was cut goes on from its save point. It gets no outcome, so the same request can start once more and has
//! one reply.

use nbos_protocol::{CellSeq, Epoch, JupyterMessage};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Applied, Executor, KernelState, Outcome, Record, SavePoint};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CellSuspended {
    pub seq: CellSeq,
    /// One above the session's epoch, also when the executor stays: no late copy of the cell's first start may start it again.
    pub epoch: Epoch,
    pub executor: Executor,
    /// The cause, for people.
    pub why: String,
    /// A planned stop is no failure of the cell.
    pub is_planned: bool,
}

impl KernelState {
    pub(super) fn cell_suspended(&mut self, command: &CellSuspended) -> Applied {
        let point = self.running_save_point().filter(|point| point.resumes_unasked);
        let Some(mut point) = point.filter(|_| command.epoch == self.epoch.next()) else {
            return Applied::Stale;
        };
        let Some(running) = self.running.take_if(|running| running.seq == command.seq) else {
            return Applied::Stale;
        };
        self.epoch = command.epoch;
        self.executor = Some(command.executor);
        point.resumes += u32::from(!command.is_planned);
        point.cut_by.clone_from(&command.why);
        point.suspended = Some(String::from_utf8_lossy(&running.header).into_owned());
        self.amend(&point);
        Applied::Aborted { seq: command.seq }
    }

    /// `ResumeRefused`: the suspended cell could not start again. Its client has an error that says why; one that asks again gets this one.
    pub(super) fn resume_refused(&mut self, epoch: Epoch) -> Applied {
        let Some(point) = self.suspended().filter(|_| epoch == self.epoch) else {
            return Applied::Stale;
        };
        self.end_suspension();
        let header = json!({
            "msg_id": format!("{}-refused", point.msg_id),
            "msg_type": "execute_reply", "session": "", "username": "", "version": "5.4",
        });
        let evalue = format!(
            "{}; it could not start again; run `%resume` to go on from its save point",
            point.cut_by
        );
        let content = json!({
            "status": "error", "ename": "ExecutorLost", "evalue": evalue, "traceback": [evalue], "execution_count": 0,
        });
        self.cells = self.cells.next();
        self.outcomes.push(Outcome {
            seq: self.cells,
            msg_id: point.msg_id,
            reply: JupyterMessage::build(&header, point.suspended.unwrap_or_default().into(), &content),
            outputs: Vec::new(),
        });
        Applied::Aborted { seq: self.cells }
    }

    pub(super) fn end_suspension(&mut self) {
        if let Some(mut point) = SavePoint::of(self)
            && point.suspended.take().is_some()
        {
            self.amend(&point);
        }
    }
}
