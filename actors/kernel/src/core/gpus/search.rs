//! Why a cell waits for GPUs.
//!
//! The executor asks its own host first. If that has no free capacity, the cell joins the queues of all hosts that live, at once: the first
//! to grant wins, and the cell leaves the other queues, so that no cell waits for a silent host. Another host keeps the GPUs for two
//! seconds, until the cell is handed to it or not. Replicas come and go meanwhile: a new one is asked like the others. When no host
//! has free capacity, the control nodes are told, which may move a replica to a host that has. A cell that touches what is pinned here waits for
//! this host alone.
//!
//! A cell whose user has reached a limit stands in no queue: it asks its own host again until the limit has free capacity, or fails if no wait helps.
//!
//! The cell's client reads where the cell stands in the queue that is nearest to its end.

use std::collections::BTreeMap;

use nbos_mesh::NodeName;
use nbos_protocol::internal::{Coded, CodedError, ErrorCode, GpuRequest, GpuRequestId};
use nbos_protocol::{Awaited, GpuWish, Place};

use super::{NOT_READY, Needs, Neighbour, Scope};
use crate::core::{Action, Micros, Step};

/// A host that refused, or did not answer, is asked again after this.
const ASK_AGAIN_US: Micros = 1_000_000;

/// A new member is asked before it knows itself that it is one, and cannot lend yet: a matter of milliseconds. A member that refuses again
/// is left alone twice as long each time, up to [`ASK_AGAIN_US`]: it may have no Python process for as long as the cell waits.
const NOT_READY_AGAIN_US: Micros = 50_000;

/// All hosts have answered by then; a moment more does not hurt a cell that waits for GPUs of a new host.
const RELOCATE_AFTER_US: Micros = 150_000;

/// A scheduler that could do nothing, or did not hear of the cell, is told again.
const RELOCATE_AGAIN_US: Micros = 10_000_000;

/// The ledger answers a request that does not wait at once; this is a last resort.
const ANSWER_US: Micros = 600_000_000;

/// Shorter waits are not worth a word.
pub(in crate::core) const TELL_AFTER_US: Micros = 2_000_000;

/// Early enough for the hosts' answers to be part of the first word.
const ASK_PLACES_AFTER_US: Micros = 1_500_000;

const ASK_PLACES_EVERY_US: Micros = 2_000_000;

/// The ledger's code for "this host does not have such devices". From this replica's own host it means that no host has.
pub(super) const IMPOSSIBLE: ErrorCode = ErrorCode::GpusImpossible;

/// The ledger's code for "no GPU became free in time".
const NO_CAPACITY: ErrorCode = ErrorCode::NoRoomForGpus;

/// The search for the GPUs of one cell.
pub(super) struct Search {
    id: GpuRequestId,
    msg_id: String,
    wish: GpuWish,
    scope: Scope,
    since: Micros,
    /// None while this host alone was asked.
    queues: Option<Queues>,
    /// The limit that stands in the way, and whether the client has read of it.
    limit: Option<CodedError>,
    has_told_limit: bool,
}

/// The queues that the cell stands in.
struct Queues {
    /// The cell gives up then.
    until: Micros,
    here: Queue,
    there: BTreeMap<NodeName, Queue>,
    /// How long to leave a host alone that was not ready, should it still not be.
    not_ready: BTreeMap<NodeName, Micros>,
    /// When to tell the control nodes that no host has free capacity.
    relocate_at: Micros,
    standing: Standing,
}

enum Queue {
    Waiting,
    Out { why: CodedError, again_at: Micros },
}

/// What the hosts have said of the cell's places in their queues.
#[derive(Default)]
struct Standing {
    places: BTreeMap<NodeName, Place>,
    asked_at: Option<Micros>,
    /// The reason why the host that would have the GPUs does not come.
    obstacle: Option<String>,
}

impl Search {
    /// Asks this host, which answers within this time.
    pub(super) fn begin(id: GpuRequestId, msg_id: &str, needs: &Needs, within: Micros, step: &mut Step) -> Self {
        let search = Self {
            id,
            msg_id: msg_id.to_owned(),
            wish: needs.wish().clone(),
            scope: needs.scope(),
            since: step.now,
            queues: None,
            limit: None,
            has_told_limit: false,
        };
        step.push(request(msg_id, needs.wish(), within));
        search
    }

    pub(super) fn id(&self) -> GpuRequestId {
        self.id
    }

    pub(super) fn wish(&self) -> &GpuWish {
        &self.wish
    }

    /// The queues of other hosts are left at the next [`Self::advance`].
    pub(super) fn stay_here(&mut self) {
        self.scope = Scope::ThisHost;
    }

    pub(super) fn is_for(&self, msg_id: &str) -> bool {
        self.msg_id == msg_id
    }

    pub(super) fn is_queued(&self) -> bool {
        self.queues.is_some()
    }

    /// This host has no free capacity. The first time, that sends the cell into the queues of all hosts.
    pub(super) fn refused_here(&mut self, now: Micros, timeout: Micros, why: CodedError) {
        self.limit = matches!(
            why.error_code().general(),
            ErrorCode::LimitReached | ErrorCode::LimitInUse
        )
        .then(|| why.clone());
        if matches!(why.error_code().general(), IMPOSSIBLE | NOT_READY) {
            self.scope = Scope::AnyHost;
        }
        match &mut self.queues {
            Some(queues) => {
                queues.standing.obstacle = why.has_code(ErrorCode::HostNotStarted).then(|| why.to_string());
                queues.here = Queue::out(why, now + ASK_AGAIN_US);
            }
            None => {
                self.since = now;
                self.queues = Some(Queues {
                    until: now.saturating_add(timeout),
                    here: Queue::out(why, now),
                    there: BTreeMap::new(),
                    not_ready: BTreeMap::new(),
                    relocate_at: now + RELOCATE_AFTER_US,
                    standing: Standing::default(),
                });
            }
        }
    }

    /// Another host has no free capacity, or its replica is not ready to run the cell.
    pub(super) fn refused_there(&mut self, now: Micros, host: NodeName, why: CodedError) {
        if let Some(queues) = &mut self.queues {
            let pause = queues.pause_for(&host, &why);
            queues.there.insert(host, Queue::out(why, now + pause));
        }
    }

    /// Joins each queue that it is time to join. Tells why the cell gets no GPUs once no wait can help.
    pub(super) fn advance(
        &mut self,
        timeout: Micros,
        myself: &NodeName,
        neighbours: &[Neighbour],
        step: &mut Step,
    ) -> Option<String> {
        let (now, since) = (step.now, self.since);
        let (id, wish, gpus) = (self.id, &self.wish, self.wish.count);
        let neighbours = match self.scope {
            Scope::AnyHost => neighbours,
            Scope::ThisHost => &[],
        };
        let Some(queues) = &mut self.queues else {
            let late = step.reached(since + ANSWER_US + 1);
            return late.then(|| format!("{}: no answer to the request for GPUs", ErrorCode::GpuRequestUnanswered));
        };
        queues.leave_gone(id, neighbours, step);
        if let Queue::Out { why, .. } = &queues.here
            && queues.are_hopeless(neighbours)
        {
            return Some(why.to_string());
        }
        let left = queues.until.saturating_sub(now);
        step.wake_at(since + TELL_AFTER_US);
        if step.reached(queues.until) {
            return Some(too_late(gpus, timeout, &queues.here));
        }
        if let Some(limit) = &self.limit {
            if limit.has_code(ErrorCode::LimitReached) {
                return Some(limit.to_string());
            }
            if queues.here.is_due(step) {
                queues.here = Queue::Waiting;
                step.push(request(&self.msg_id, wish, 0));
            }
            return None;
        }
        if queues.here.is_due(step) {
            queues.here = Queue::Waiting;
            step.push(request(&self.msg_id, wish, left));
        }
        for neighbour in neighbours.iter().filter(|neighbour| neighbour.is_up) {
            let host = neighbour.host.clone();
            if queues.there.get(&host).is_none_or(|queue| queue.is_due(step)) {
                queues.there.insert(host.clone(), Queue::Waiting);
                let request = GpuRequest {
                    id,
                    msg_id: self.msg_id.clone(),
                    wish: wish.clone(),
                    within_us: left,
                };
                step.push(Action::ReserveGpus { host, request });
            }
        }
        if step.reached(queues.relocate_at) && self.scope == Scope::AnyHost {
            queues.relocate_at = now + RELOCATE_AGAIN_US;
            let waited = now - since;
            step.push(Action::AskRelocation {
                wish: wish.clone(),
                waited,
            });
        }
        queues.ask_places(since, id, myself, step);
        None
    }

    pub(super) fn placed(&mut self, host: NodeName, place: Option<Place>) {
        if let Some(Queues { standing, .. }) = &mut self.queues {
            match place {
                Some(place) => standing.places.insert(host, place),
                None => standing.places.remove(&host),
            };
        }
    }

    pub(super) fn limit_words(&mut self, now: Micros) -> Option<String> {
        let limit = self.limit.as_ref()?.refusal();
        let is_due = now >= self.since + TELL_AFTER_US && !std::mem::replace(&mut self.has_told_limit, true);
        is_due.then(|| format!("[{}] waiting for GPUs: {}\n", limit.code, limit.message))
    }

    pub(super) fn notice(&self, now: Micros) -> Option<String> {
        let is_due = self.limit.is_none() && now >= self.since + TELL_AFTER_US;
        Some(self.queues.as_ref().filter(|_| is_due)?.standing.words(self.wish.count))
    }

    pub(super) fn awaited(&self) -> Awaited {
        let nearest = self.queues.as_ref().and_then(|queues| queues.standing.nearest());
        Awaited {
            gpus: self.wish.count,
            since_us: self.since,
            nearest: nearest.map(|(host, place)| (host.clone(), place.clone())),
        }
    }

    /// The search is over: gives up every place in a queue but the lender's.
    pub(super) fn leave(self, myself: &NodeName, lender: Option<&NodeName>, step: &mut Step) {
        if self.queues.as_ref().is_none_or(|queues| queues.here.waits()) && lender != Some(myself) {
            step.push(Action::LeaveQueue);
        }
        for (host, queue) in self.queues.into_iter().flat_map(|queues| queues.there) {
            if queue.waits() && lender != Some(&host) {
                let id = self.id;
                step.push(Action::CancelReservation { host, id });
            }
        }
    }
}

impl Queues {
    /// Leaves the queues of hosts that have no replica of the kernel any more.
    fn leave_gone(&mut self, id: GpuRequestId, neighbours: &[Neighbour], step: &mut Step) {
        let is_gone = |host: &NodeName| !neighbours.iter().any(|neighbour| neighbour.host == *host);
        for (host, queue) in self.there.extract_if(.., |host, _| is_gone(host)) {
            if queue.waits() {
                step.push(Action::CancelReservation { host, id });
            }
        }
    }

    /// No host has that many devices.
    fn are_hopeless(&self, neighbours: &[Neighbour]) -> bool {
        let is_hopeless = |neighbour: &Neighbour| self.there.get(&neighbour.host).is_some_and(Queue::is_hopeless);
        self.here.is_hopeless() && neighbours.iter().all(is_hopeless)
    }

    /// How long to leave a host alone that has refused.
    fn pause_for(&mut self, host: &NodeName, why: &CodedError) -> Micros {
        if !why.has_code(NOT_READY) {
            return ASK_AGAIN_US;
        }
        let next = self.not_ready.entry(host.clone()).or_insert(NOT_READY_AGAIN_US);
        std::mem::replace(next, (*next * 2).min(ASK_AGAIN_US))
    }

    /// Asks each host in whose queue the cell stands for its place there.
    fn ask_places(&mut self, since: Micros, id: GpuRequestId, myself: &NodeName, step: &mut Step) {
        let due = self
            .standing
            .asked_at
            .map_or(since + ASK_PLACES_AFTER_US, |asked| asked + ASK_PLACES_EVERY_US);
        if !step.reached(due) {
            return;
        }
        self.standing.asked_at = Some(step.now);
        let there = self
            .there
            .iter()
            .filter(|(_, queue)| queue.waits())
            .map(|(host, _)| host);
        let here = self.here.waits().then_some(myself);
        let hosts: Vec<NodeName> = here.into_iter().chain(there).cloned().collect();
        self.standing.places.retain(|host, _| hosts.contains(host));
        step.extend(hosts.into_iter().map(|host| Action::AskPlace { host, id }));
    }
}

impl Queue {
    fn out(why: CodedError, again_at: Micros) -> Self {
        Self::Out { why, again_at }
    }

    fn waits(&self) -> bool {
        matches!(self, Self::Waiting)
    }

    /// No wait helps.
    fn is_hopeless(&self) -> bool {
        matches!(self, Self::Out { why, .. } if why.has_code(IMPOSSIBLE))
    }

    /// The host is to be asked again.
    fn is_due(&self, step: &mut Step) -> bool {
        matches!(self, Self::Out { again_at, .. } if step.reached(*again_at)) && !self.is_hopeless()
    }
}

impl Standing {
    /// The place nearest to the front; ties by the host's name.
    fn nearest(&self) -> Option<(&NodeName, &Place)> {
        self.places.iter().min_by_key(|(_, place)| place.position)
    }

    fn words(&self, gpus: u32) -> String {
        let noun = if gpus == 1 { "GPU" } else { "GPUs" };
        let what = match self.nearest() {
            Some((host, place)) => format!("{} in line on {host}; {}", ordinal(place.position), place.reason),
            None => self
                .obstacle
                .as_deref()
                .unwrap_or("others use those of this notebook's hosts")
                .to_owned(),
        };
        format!("[nbos] waiting for {gpus} {noun}: {what}")
    }
}

/// Asks this host's ledger.
fn request(msg_id: &str, wish: &GpuWish, within: Micros) -> Action {
    Action::Lease {
        msg_id: msg_id.to_owned(),
        wish: wish.clone(),
        within,
        on_condition: false,
    }
}

/// What the user of a cell reads that waited as long as it may.
fn too_late(gpus: u32, waited: Micros, here: &Queue) -> String {
    let noun = if gpus == 1 { "GPU" } else { "GPUs" };
    let seconds = waited / 1_000_000;
    let text = format!(
        "{}: {gpus} {noun} did not come free on any of the kernel's hosts in {seconds} s",
        ErrorCode::GpusNotFreeInTime
    );
    match here {
        // The cell was not even let into the queue.
        Queue::Out { why, .. } if !why.has_code(NO_CAPACITY) => {
            format!("{text}; {}: {}", why.code.general(), why.refusal().message)
        }
        Queue::Out { .. } | Queue::Waiting => text,
    }
}

/// 1st, 2nd, 3rd, 4th, … 11th, 12th, 13th, … 21st.
fn ordinal(number: u32) -> String {
    let suffix = match (number % 100, number % 10) {
        (11..=13, _) => "th",
        (_, 1) => "st",
        (_, 2) => "nd",
        (_, 3) => "rd",
        _ => "th",
    };
    format!("{number}{suffix}")
}

#[cfg(test)]
mod tests {

    use super::*;

    fn place(position: u32) -> Place {
        Place {
            position,
            waiting: 4,
            reason: "all 4 GPUs lent".to_owned(),
        }
    }

    #[test]
    fn a_client_reads_the_place_that_is_nearest_to_the_front() {
        let mut standing = Standing::default();
        standing.places.insert(NodeName::from("h3"), place(3));
        standing.places.insert(NodeName::from("h2"), place(3));
        assert_eq!(
            standing.words(2),
            "[nbos] waiting for 2 GPUs: 3rd in line on h2; all 4 GPUs lent"
        );
        standing.places.insert(NodeName::from("h3"), place(1));
        assert!(standing.words(2).contains("1st in line on h3"));
    }

    #[test]
    fn numbers_are_read_as_people_say_them() {
        let said: Vec<String> = [1, 2, 3, 4, 11, 12, 13, 21, 102, 111].map(ordinal).into();
        assert_eq!(
            said,
            [
                "1st", "2nd", "3rd", "4th", "11th", "12th", "13th", "21st", "102nd", "111th"
            ]
        );
    }

    #[test]
    fn the_user_of_a_cell_that_waited_in_vain_hears_whether_the_line_was_full() {
        let out = |code: ErrorCode, message: &str| Queue::out(code.error(message), 0);
        let plain = "NB0412: 1 GPU did not come free on any of the kernel's hosts in 4 s";
        assert_eq!(too_late(1, 4_000_000, &Queue::Waiting), plain);
        assert_eq!(too_late(1, 4_000_000, &out(NO_CAPACITY, "no")), plain);
        let full = too_late(
            1,
            4_000_000,
            &out(ErrorCode::GpuLineFull, "256 requests already wait for this host's GPUs"),
        );
        assert_eq!(
            full,
            format!("{plain}; NB0703: 256 requests already wait for this host's GPUs")
        );
    }
}
