//! Whose turn it is: the cell at hand, and the cells that wait behind it.

mod cell;
mod failures;
mod outputs;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use nbos_protocol::{CellSeq, JupyterMessage, Origin, RequestMeta};

use super::{Arrival, Log, Micros, Step};
use crate::state::Asker;
use failures::Failures;

pub(super) use cell::{Cell, Finished, Missing, Phase};
pub(super) use failures::stops_queue;

/// Cells waiting at one executor. A front end's "run all" sends a few hundred at most.
const MAX_QUEUED_CELLS: usize = 1_000;

/// Bytes of code and metadata waiting at one executor.
const MAX_QUEUED_BYTES: usize = 64 << 20;

#[derive(Default)]
pub(super) struct Turn {
    cell: Option<Cell>,
    queue: VecDeque<Queued>,
    queue_bytes: usize,
    failures: Failures,
    /// No cell starts before: another replica is to become the executor.
    yield_until: Micros,
    /// Another replica has heard that the log has all that this process holds, and may act on that until this time.
    promised_until: Micros,
}

/// A request that waits for its turn.
pub(super) struct Queued {
    pub(super) msg_id: String,
    pub(super) message: JupyterMessage,
    pub(super) meta: RequestMeta,
    pub(super) origins: Vec<Origin>,
    /// When this replica took it.
    pub(super) since: Micros,
}

/// Replies for this origin go where its client is now.
pub(super) fn follow(origin: &mut Origin, client: &Origin) {
    if origin.connection == client.connection {
        origin.gateway.clone_from(&client.gateway);
    }
}

impl Turn {
    /// The cell at hand.
    pub(super) fn cell(&self) -> Option<&Cell> {
        self.cell.as_ref()
    }

    pub(super) fn cell_mut(&mut self) -> Option<&mut Cell> {
        self.cell.as_mut()
    }

    /// How far the cell at hand has come.
    pub(super) fn phase(&self) -> Option<&Phase> {
        self.cell.as_ref().map(Cell::phase)
    }

    /// When the change of the cell at hand came, if it did.
    pub(super) fn arrival(&self) -> Option<Arrival> {
        self.cell.as_ref().and_then(Cell::arrival)
    }

    /// User code runs here now.
    pub(super) fn is_running(&self) -> bool {
        self.cell.as_ref().is_some_and(Cell::is_running)
    }

    /// The Python process runs the cell at hand, or holds its result until the log has taken it.
    pub(super) fn has_begun(&self) -> bool {
        self.cell.as_ref().is_some_and(Cell::has_begun)
    }

    /// The cell at hand, if there is one, needs nothing of the process that another would not give it: it waits for a process, for GPUs, or to be run.
    pub(super) fn leaves_process_alone(&self) -> bool {
        matches!(
            self.phase(),
            None | Some(Phase::Asking { asked: None } | Phase::AwaitingGpus | Phase::Ready { .. })
        )
    }

    /// No cell is at hand, and none waits.
    pub(super) fn is_idle(&self) -> bool {
        self.cell.is_none() && self.queue.is_empty()
    }

    /// Cells wait behind the one at hand.
    pub(super) fn has_queue(&self) -> bool {
        !self.queue.is_empty()
    }

    /// A client of this gateway has sent the cell at hand, or one that waits.
    pub(super) fn serves(&self, gateway: &nbos_mesh::NodeName) -> bool {
        let (at_hand, waiting) = (
            self.cell.iter().flat_map(Cell::origins),
            self.queue.iter().flat_map(|it| &it.origins),
        );
        at_hand.chain(waiting).any(|origin| origin.gateway == *gateway)
    }

    /// A cell of this client waits.
    pub(super) fn has_waiting(&self, client: &Origin) -> bool {
        self.queue.iter().any(|queued| queued.origins.contains(client))
    }

    /// A cell comes to the front.
    pub(super) fn begin(&mut self, cell: Cell) {
        self.cell = Some(cell);
    }

    /// The cell at hand is over, or goes elsewhere.
    pub(super) fn take(&mut self) -> Option<Cell> {
        self.cell.take()
    }

    pub(super) fn take_if(&mut self, is_it: impl FnOnce(&Cell) -> bool) -> Option<Cell> {
        self.cell.take_if(|cell| is_it(cell))
    }

    /// The cell at hand, if the log has it at this position.
    pub(super) fn take_at(&mut self, seq: CellSeq) -> Option<Cell> {
        self.take_if(|cell| cell.phase().seq() == Some(seq))
    }

    /// A client sends a cell. False when too many wait.
    pub(super) fn submit(
        &mut self,
        msg_id: String,
        message: JupyterMessage,
        meta: RequestMeta,
        origin: Origin,
        now: Micros,
    ) -> bool {
        if self.add_origin(&msg_id, &origin) {
            return true;
        }
        if self.queue.len() >= MAX_QUEUED_CELLS || self.queue_bytes + message.size() > MAX_QUEUED_BYTES {
            return false;
        }
        self.queue_bytes += message.size();
        self.queue.push_back(Queued {
            msg_id,
            message,
            meta,
            origins: vec![origin],
            since: now,
        });
        true
    }

    /// A client is at this gateway now, and gets its replies there.
    pub(super) fn follow(&mut self, client: &Origin) {
        let at_hand = self.cell.iter_mut().flat_map(Cell::origins_mut);
        let waiting = self.queue.iter_mut().flat_map(|queued| &mut queued.origins);
        at_hand.chain(waiting).for_each(|origin| follow(origin, client));
    }

    /// Another client waits for a cell that is at hand or waits. False when there is no such cell.
    pub(super) fn add_origin(&mut self, msg_id: &str, client: &Origin) -> bool {
        if let Some(cell) = self.cell.as_mut().filter(|cell| cell.msg_id() == msg_id) {
            cell.add_origin(client.clone());
            return true;
        }
        let Some(queued) = self.queue.iter_mut().find(|queued| queued.msg_id == msg_id) else {
            return false;
        };
        cell::add_origin(&mut queued.origins, client.clone());
        true
    }

    /// The requests that wait behind the cell at hand.
    pub(super) fn waiting(&self) -> impl Iterator<Item = &JupyterMessage> {
        self.queue.iter().map(|queued| &queued.message)
    }

    /// A cell that waits.
    pub(super) fn queued(&self, msg_id: &str) -> Option<&Queued> {
        self.queue.iter().find(|queued| queued.msg_id == msg_id)
    }

    /// A cell leaves the queue out of turn.
    pub(super) fn take_queued(&mut self, msg_id: &str) -> Option<Queued> {
        let index = self.queue.iter().position(|queued| queued.msg_id == msg_id)?;
        let queued = self.queue.remove(index)?;
        self.queue_bytes -= queued.message.size();
        Some(queued)
    }

    /// The next cell in the queue.
    pub(super) fn take_next(&mut self) -> Option<Queued> {
        self.next_if(|_| true)
    }

    /// The next cell in the queue, if it has waited for so long.
    pub(super) fn take_next_after(&mut self, wait: Micros, step: &mut Step) -> Option<Queued> {
        self.next_if(|queued| step.reached(queued.since + wait))
    }

    pub(super) fn next_if(&mut self, is_it: impl FnOnce(&Queued) -> bool) -> Option<Queued> {
        let queued = self.queue.pop_front_if(|queued| is_it(queued))?;
        self.queue_bytes -= queued.message.size();
        Some(queued)
    }

    /// The cell at hand goes back to the front of the queue, to be tried again.
    pub(super) fn requeue(&mut self, cell: Cell, now: Micros) {
        self.put_first(cell.requeue(now));
    }

    pub(super) fn put_first(&mut self, queued: Queued) {
        self.queue_bytes += queued.message.size();
        self.queue.push_front(queued);
    }

    /// The cells that wait are not run here.
    pub(super) fn take_queue(&mut self) -> VecDeque<Queued> {
        self.queue_bytes = 0;
        std::mem::take(&mut self.queue)
    }

    /// Another replica is about to become the executor: no cell starts for a while.
    pub(super) fn promise_until(&mut self, time: Micros) {
        (self.yield_until, self.promised_until) = (time, time);
    }

    /// Whether not even the cell at hand may start now.
    pub(super) fn is_promised(&self, now: Micros) -> bool {
        now < self.promised_until
    }

    /// Another replica may become the executor: no cell starts for this long at least.
    pub(super) fn yield_at_least_until(&mut self, time: Micros) {
        self.yield_until = self.yield_until.max(time);
    }

    /// Cells start again.
    pub(super) fn stop_yielding(&mut self) {
        self.promise_until(0);
    }

    /// A cell at hand needs regular ticks, because its deadlines do not count a standstill of this host.
    pub(super) fn name_deadlines(&self, step: &mut Step) {
        step.wake_at(self.yield_until);
        step.wake_at(self.promised_until);
        if self.cell.is_some() {
            step.watch();
        }
    }

    /// Whether no cell may start now.
    pub(super) fn yields(&self, now: Micros) -> bool {
        now < self.yield_until
    }

    /// The end of such a cell is on its way to the log, and no find may be proposed on the version before it.
    pub(super) fn is_finishing_early(&self) -> bool {
        let is_it = |cell: &Cell| matches!(cell.phase(), Phase::Committing { .. }) && cell.postponed().is_some();
        self.cell().is_some_and(is_it)
    }

    pub(super) fn enter(&mut self, phase: Phase, now: Micros) {
        if let Some(cell) = self.cell_mut() {
            cell.enter(phase, now);
        }
    }

    /// The cell that runs by the log is the one at hand.
    pub(super) fn has_logged_cell(&self, log: &Log) -> bool {
        let running = log.state().running().map(|running| running.msg_id.as_str());
        running.is_some() && running == self.cell().map(Cell::msg_id)
    }

    pub(super) fn asker(&self) -> Option<Asker> {
        Asker::of(self.cell()?.message())
    }
}
