//! The GPUs of this replica's cells: what the cell at hand needs, holds or waits for, and what this host keeps for a cell of another
//! replica.
//!
//! "Why does this cell wait?" is answered in [`search`]. Each lease has an owner here, so that the end of one never ends another.
//! [`work`] has the share that threads, callbacks and child processes have in the session's lease.

mod magics;
mod needs;
mod notice;
mod preference;
mod reservation;
mod rotation;
mod search;
mod tenure;
#[cfg(test)]
mod tests;
mod work;

use nbos_gpu::LeaseId;
use nbos_mesh::NodeName;
use nbos_protocol::internal::{CodedError, ErrorCode, GpuRequestId};
use nbos_protocol::{Awaited, Epoch, Place};

use super::{Action, Micros, Step};
use reservation::Reservation;
use search::Search;
use work::{Parked, Work};

pub(super) use magics::{gpu_magics, nbos_magics};
pub(super) use needs::{Needs, code_of, for_python};
pub(super) use notice::WaitNotice;
pub(crate) use notice::span;
pub(crate) use preference::KEY as PREFERENCE_KEY;
pub(super) use preference::Preference;
pub(crate) use rotation::TurnNews;
pub(super) use rotation::{Rotation, TurnOrder};
pub(super) use search::TELL_AFTER_US;
pub(super) use tenure::{Tenure, ended};
pub(crate) use work::ChildUse;
pub(super) use work::Holder;

/// A replica's code for "not here, or not now".
pub(super) const NOT_READY: ErrorCode = ErrorCode::GpusNotHeld;

pub(super) struct Gpus {
    host: NodeName,
    /// A cell waits this long for GPUs.
    timeout: Micros,
    /// Searches so far.
    searches: u64,
    /// The cell at hand waits for GPUs.
    search: Option<Search>,
    /// The time at which the last search or reservation began.
    asked_at: Micros,
    pub(super) won_at: Micros,
    /// The GPUs of the cell at hand.
    own: Option<Own>,
    /// GPUs of this host for a cell that another replica still has.
    reservation: Option<Reservation>,
    /// The last search for which another replica no longer needs GPUs of this host; it needs none for earlier ones either.
    cancelled: GpuRequestId,
    /// GPUs of a cell that another replica has handed to this one, and that has yet to start.
    claimed: Option<LeaseId>,
    pub(super) work: Work,
    parked: Option<Parked>,
    /// The lease whose GPUs CUDA does not show to the process, and whether the next lease is such a one.
    foreign: Option<LeaseId>,
    is_next_foreign: bool,
    /// Nothing kept the process when the search began, so it takes any GPUs.
    pub(super) takes_any: bool,
    /// The search is that of a training which has yielded, and does not give up.
    pub(super) is_patient: bool,
}

enum Own {
    Lent(LeaseId),
    /// The ledger has ended the lease while the cell needed it: why.
    Lost(String),
}

/// What the search for a cell's GPUs came to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// This host has lent them.
    Granted,
    /// That host keeps them for the cell for a moment: its replica is to become the executor.
    RunAt(NodeName),
    /// The cell does not get them: what its user reads.
    Refused(String),
}

/// The hosts in whose queues a cell stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    AnyHost,
    /// Only this one, if it has such GPUs at all.
    ThisHost,
}

/// The host of another replica, which may have GPUs for the cell at hand.
pub(super) struct Neighbour {
    pub(super) host: NodeName,
    /// It answers.
    pub(super) is_up: bool,
}

/// What became of a lease that the ledger has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lost {
    /// It was the lease of the cell at hand.
    Own,
    /// Work beside the cells was on its GPUs, and perhaps the cell at hand too.
    Work,
    /// It was for a cell that another replica has handed to this one.
    Claimed,
    /// It was given back before.
    Neither,
}

impl Gpus {
    pub(super) fn new(host: NodeName, timeout: Micros) -> Self {
        Self {
            host,
            timeout,
            searches: 0,
            search: None,
            asked_at: 0,
            won_at: 0,
            own: None,
            reservation: None,
            cancelled: GpuRequestId::default(),
            claimed: None,
            work: Work::default(),
            parked: None,
            foreign: None,
            is_next_foreign: false,
            takes_any: false,
            is_patient: false,
        }
    }

    /// Begins the search for the GPUs of the cell at hand: at this host first, and for so long at this one alone.
    pub(super) fn find(&mut self, epoch: Epoch, msg_id: &str, needs: &Needs, here_for: Micros, step: &mut Step) {
        self.asked_at = step.now;
        self.searches += 1;
        let id = GpuRequestId {
            epoch,
            round: self.searches,
        };
        self.search = Some(Search::begin(id, msg_id, needs, here_for, step));
    }

    pub(super) fn waited(&self, now: Micros) -> Micros {
        now - self.asked_at
    }

    /// Another session has left these GPUs for the cell, and would take them back for a whole turn.
    pub(super) fn are_won(&self) -> bool {
        self.won_at > self.asked_at
    }

    pub(super) fn expect_foreign(&mut self) {
        self.is_next_foreign = true;
    }

    /// This host's ledger has answered a request.
    pub(super) fn leased(
        &mut self,
        msg_id: &str,
        result: Result<LeaseId, CodedError>,
        step: &mut Step,
    ) -> Option<Outcome> {
        if let (true, Ok(lease)) = (std::mem::take(&mut self.is_next_foreign), &result) {
            self.foreign = Some(*lease);
        }
        if self
            .work
            .search
            .as_ref()
            .is_some_and(|(search, _)| search.is_for(msg_id))
        {
            self.work_leased(result, step);
            return None;
        }
        let patience = self.patience();
        let Some(search) = self.search.as_mut().filter(|search| search.is_for(msg_id)) else {
            self.reserved(msg_id, result, step);
            return None;
        };
        match result {
            Ok(lease) => {
                let here = self.host.clone();
                self.end_search(Some(&here), step);
                self.own = Some(Own::Lent(lease));
                Some(Outcome::Granted)
            }
            Err(why) => {
                search.refused_here(step.now, patience, why);
                None
            }
        }
    }

    /// Another host keeps GPUs for the cell at hand, or does not.
    pub(super) fn answered(
        &mut self,
        id: GpuRequestId,
        host: NodeName,
        result: Result<(), CodedError>,
        step: &mut Step,
    ) -> Option<Outcome> {
        let search = self.search.as_mut().filter(|search| search.id() == id);
        match (search, result) {
            (Some(_), Ok(())) => {
                self.end_search(Some(&host), step);
                Some(Outcome::RunAt(host))
            }
            (Some(search), Err(why)) => {
                search.refused_there(step.now, host, why);
                None
            }
            // The search has ended: another host was faster, or the cell does not wait any more.
            (None, Ok(())) => {
                step.push(Action::CancelReservation { host, id });
                None
            }
            (None, Err(_)) => None,
        }
    }

    /// A host has said where the cell stands in its queue.
    pub(super) fn placed(&mut self, id: GpuRequestId, host: NodeName, place: Option<Place>) {
        let of_work = self.work.search.as_mut().map(|(search, _)| search);
        if let Some(search) = self.search.as_mut().or(of_work).filter(|search| search.id() == id) {
            search.placed(host, place);
        }
    }

    /// Asks whom it is time to ask, and gives up what has waited too long.
    pub(super) fn advance(&mut self, neighbours: &[Neighbour], step: &mut Step) -> Option<Outcome> {
        let refusal = self
            .search
            .as_mut()?
            .advance(self.timeout, &self.host, neighbours, step)?;
        self.end_search(None, step);
        Some(Outcome::Refused(refusal))
    }

    /// The line about a limit for which the cell at hand waits, once.
    pub(super) fn limit_words(&mut self, now: Micros) -> Option<String> {
        self.search.as_mut()?.limit_words(now)
    }

    /// The reason why the cell at hand or the work waits, when that is worth a word.
    pub(super) fn notice(&self, now: Micros) -> Option<String> {
        let of_work = self.work.search.as_ref().map(|(search, _)| search);
        self.parked_notice()
            .or_else(|| self.search.as_ref().or(of_work)?.notice(now))
    }

    pub(super) fn timeout(&self) -> Micros {
        self.timeout
    }

    fn patience(&self) -> Micros {
        if self.is_patient {
            super::micros(std::time::Duration::MAX)
        } else {
            self.timeout
        }
    }

    pub(super) fn is_parked(&self) -> bool {
        self.parked.is_some()
    }

    /// The cell at hand stands in the queues of its kernel's hosts, because this host had no free capacity at once.
    pub(super) fn is_queued(&self) -> bool {
        self.search.as_ref().is_some_and(Search::is_queued)
    }

    /// The cell at hand has yet to get its GPUs.
    pub(super) fn is_searching(&self) -> bool {
        self.search.is_some() || self.is_parked()
    }

    /// For the kernel's record: what the cell at hand or the work waits for.
    pub(super) fn awaited(&self) -> Option<Awaited> {
        let of_work = self.work.search.as_ref().map(|(search, _)| search);
        let parked = self.parked.as_ref().map(|it| Awaited {
            gpus: it.gpus,
            since_us: it.since,
            nearest: None,
        });
        self.search.as_ref().or(of_work).map(Search::awaited).or(parked)
    }

    /// The cell at hand or the work has GPUs.
    pub(super) fn are_held(&self) -> bool {
        self.lease().is_some() || self.work.lease().is_some()
    }

    /// The work holds the GPUs on which the process has its memory.
    pub(super) fn work_covers_process(&self) -> bool {
        self.work.lease().is_some_and(|lease| self.foreign != Some(lease))
    }

    /// The cell at hand has other GPUs than those with which CUDA has started.
    pub(super) fn are_foreign(&self) -> bool {
        self.lease().is_some_and(|lease| self.foreign == Some(lease))
    }

    /// The lease of the cell at hand.
    pub(super) fn lease(&self) -> Option<LeaseId> {
        match self.own {
            Some(Own::Lent(lease)) => Some(lease),
            Some(Own::Lost(_)) | None => None,
        }
    }

    /// Why the ledger has ended the lease of the cell at hand, if it has.
    pub(super) fn lost(&self) -> Option<&str> {
        match &self.own {
            Some(Own::Lost(why)) => Some(why),
            Some(Own::Lent(_)) | None => None,
        }
    }

    /// The cell at hand needs no GPUs any more, whether it has them or still waits for them.
    pub(super) fn give_back(&mut self, step: &mut Step) {
        self.end_search(None, step);
        self.parked = None;
        if let Some(Own::Lent(lease)) = self.own.take()
            && self.work.lease() != Some(lease)
        {
            step.push(Action::ReleaseLease(lease));
        }
    }

    /// The ledger has ended a lease.
    pub(super) fn lease_lost(&mut self, lease: LeaseId, why: String) -> Lost {
        let is_own = self.lease() == Some(lease);
        if is_own {
            self.own = Some(Own::Lost(why));
        }
        if self.work.lose(lease) {
            Lost::Work
        } else if is_own {
            Lost::Own
        } else if self.claimed.take_if(|claimed| *claimed == lease).is_some() {
            Lost::Claimed
        } else {
            self.reservation.take_if(|reservation| reservation.holds(lease));
            Lost::Neither
        }
    }

    /// Leaves all queues but that of the host that has lent the GPUs.
    fn end_search(&mut self, lender: Option<&NodeName>, step: &mut Step) {
        if let Some(search) = self.search.take() {
            search.leave(&self.host, lender, step);
        }
    }
}
