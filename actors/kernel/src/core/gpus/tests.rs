//! A replica's GPUs alone: a ledger and other replicas answer as a test says.

use nbos_gpu::LeaseId;
use nbos_mesh::NodeName;
use nbos_protocol::internal::{CodedError, ErrorCode, GpuRequest, GpuRequestId, KernelReply};
use nbos_protocol::{Epoch, GpuWish};

use super::{Gpus, Lost, NOT_READY, Needs, Neighbour, Outcome};
use crate::core::{Action, Micros, Step, Ticket};

const PATIENCE: Micros = 60_000_000;

const EPOCH: Epoch = Epoch(1);

fn failure(code: ErrorCode) -> CodedError {
    code.error("no")
}

fn step(now: Micros) -> Step {
    let mut step = Step::default();
    step.begin(now);
    step
}

fn neighbours() -> [Neighbour; 1] {
    let host = NodeName::from("h2");
    [Neighbour { host, is_up: true }]
}

/// GPUs of h1, whose cell `a` found no room there and stands in no line yet; h2 lives.
fn waiting() -> Gpus {
    let mut gpus = Gpus::new(NodeName::from("h1"), PATIENCE);
    let mut step = step(0);
    gpus.find(EPOCH, "a", &Needs::asked(1), 0, &mut step);
    let outcome = gpus.leased("a", Err(failure(ErrorCode::NoRoomForGpus)), &mut step);
    assert_eq!((outcome, gpus.is_queued()), (None, true));
    let asked = step.end();
    assert!(matches!(asked[..], [Action::Lease { within: 0, .. }]), "{asked:?}");
    gpus
}

#[test]
fn a_cell_that_touches_what_is_pinned_here_waits_for_this_host_if_it_has_such_gpus() {
    let looks_elsewhere = |code| {
        let (mut gpus, mut needs) = (Gpus::new(NodeName::from("h1"), PATIENCE), Needs::asked(1));
        needs.stay_here();
        gpus.find(EPOCH, "a", &needs, 0, &mut step(0));
        gpus.leased("a", Err(failure(code)), &mut step(0));
        let mut step = step(1_000_000);
        assert_eq!(gpus.advance(&neighbours(), &mut step), None);
        let is_elsewhere =
            |action: &Action| matches!(action, Action::ReserveGpus { .. } | Action::AskRelocation { .. });
        step.end().iter().any(is_elsewhere)
    };
    let codes = [ErrorCode::NoRoomForGpus, ErrorCode::GpusImpossible, NOT_READY];
    assert_eq!(codes.map(looks_elsewhere), [false, true, true]);
}

/// When h2 is asked within this time, while it always answers so.
fn asked(code: ErrorCode, within: Micros) -> Vec<Micros> {
    let mut gpus = waiting();
    let mut times = Vec::new();
    for now in (0..within).step_by(10_000) {
        let mut step = step(now);
        gpus.advance(&neighbours(), &mut step);
        for action in step.end() {
            if let Action::ReserveGpus { host, request } = action {
                times.push(now);
                gpus.answered(request.id, host, Err(failure(code)), &mut step);
            }
        }
    }
    times
}

/// The executor's cell `b` finds room on this host, which keeps it.
fn reserves(gpus: &mut Gpus, lease: LeaseId) -> GpuRequestId {
    let mut step = step(0);
    let id = GpuRequestId { epoch: EPOCH, round: 7 };
    let request = GpuRequest {
        id,
        msg_id: "b".to_owned(),
        wish: GpuWish::any(1),
        within_us: 1_000,
    };
    gpus.reserve(Ticket(1), request, &mut step);
    gpus.leased("b", Ok(lease), &mut step);
    let actions = step.end();
    assert!(
        matches!(
            actions[..],
            [
                Action::Lease { on_condition: true, .. },
                Action::Answer {
                    ticket: Ticket(1),
                    reply: KernelReply::Done
                }
            ]
        ),
        "{actions:?}"
    );
    id
}

/// Leases that were given back in this step.
fn released(step: &mut Step) -> Vec<LeaseId> {
    let released = step.end().into_iter().filter_map(|action| match action {
        Action::ReleaseLease(lease) => Some(lease),
        _ => None,
    });
    released.collect()
}

#[test]
fn a_member_that_is_not_ready_is_asked_again_soon_then_less_and_less() {
    let times = asked(NOT_READY, 5_000_000);
    let millis: Vec<Micros> = times.iter().map(|at| at / 1_000).collect();
    assert_eq!(millis, [0, 50, 150, 350, 750, 1_550, 2_550, 3_550, 4_550]);
}

#[test]
fn a_host_that_refuses_is_asked_once_a_second() {
    assert_eq!(asked(ErrorCode::NoRoomForGpus, 3_000_000), [0, 1_000_000, 2_000_000]);
}

#[test]
fn the_first_host_with_room_gets_the_cell_and_the_other_lines_are_left() {
    let mut gpus = waiting();
    let mut step = step(0);
    assert_eq!(gpus.advance(&neighbours(), &mut step), None);
    let id = step.end().into_iter().find_map(|action| match action {
        Action::ReserveGpus { request, .. } => Some(request.id),
        _ => None,
    });
    let id = id.expect("h2 is asked");
    let host = NodeName::from("h2");
    let outcome = gpus.answered(id, host.clone(), Ok(()), &mut step);
    assert_eq!(outcome, Some(Outcome::RunAt(host.clone())));
    let actions = step.end();
    assert!(matches!(actions[..], [Action::LeaveQueue]), "{actions:?}");
    assert!(!gpus.is_searching());

    gpus.answered(id, host, Ok(()), &mut step);
    let actions = step.end();
    assert!(
        matches!(actions[..], [Action::CancelReservation { .. }]),
        "a second answer comes too late: {actions:?}"
    );
}

#[test]
fn a_cell_that_waits_as_long_as_it_may_is_refused() {
    let mut gpus = waiting();
    assert_eq!(gpus.advance(&neighbours(), &mut step(PATIENCE - 1)), None);
    let outcome = gpus.advance(&neighbours(), &mut step(PATIENCE));
    assert!(
        matches!(&outcome, Some(Outcome::Refused(why)) if why.starts_with("NB0412")),
        "{outcome:?}"
    );
    assert!(!gpus.is_searching());
}

#[test]
fn a_cell_that_no_host_can_serve_is_refused_at_once() {
    let mut gpus = Gpus::new(NodeName::from("h1"), PATIENCE);
    let mut step = step(0);
    gpus.find(EPOCH, "a", &Needs::asked(9), 0, &mut step);
    gpus.leased("a", Err(failure(ErrorCode::GpusImpossible)), &mut step);
    assert_eq!(gpus.advance(&neighbours(), &mut step), None, "h2 may have them");
    let id = GpuRequestId { epoch: EPOCH, round: 1 };
    gpus.answered(
        id,
        NodeName::from("h2"),
        Err(failure(ErrorCode::GpusImpossible)),
        &mut step,
    );
    let outcome = gpus.advance(&neighbours(), &mut step);
    assert!(
        matches!(&outcome, Some(Outcome::Refused(why)) if why.starts_with("NB0701")),
        "{outcome:?}"
    );
}

#[test]
fn the_end_of_a_reservation_leaves_the_lease_of_the_cell_at_hand_alone() {
    let (own, kept) = (LeaseId(1), LeaseId(2));
    let mut gpus = waiting();
    let mut step = step(0);
    assert_eq!(gpus.leased("a", Ok(own), &mut step), Some(Outcome::Granted));
    let id = reserves(&mut gpus, kept);
    gpus.cancel_upto(id, &mut step);
    assert_eq!((released(&mut step), gpus.lease()), (vec![kept], Some(own)));

    reserves(&mut gpus, kept);
    gpus.give_back(&mut step);
    gpus.give_back(&mut step);
    assert_eq!(released(&mut step), [own], "once");
    assert!(gpus.has_reservation());
}

#[test]
fn a_reservation_becomes_the_lease_of_the_cell_that_is_handed_over() {
    let kept = LeaseId(1);
    let mut gpus = Gpus::new(NodeName::from("h1"), PATIENCE);
    let mut step = step(0);
    assert!(!gpus.claim("b", &mut step), "nothing is kept");
    reserves(&mut gpus, kept);
    assert!(gpus.claim("b", &mut step));
    let actions = step.end();
    assert!(
        matches!(actions[..], [Action::ConfirmLease(lease)] if lease == kept),
        "{actions:?}"
    );
    step.begin(PATIENCE);
    gpus.expire_reservation(&mut step);
    gpus.start_claimed();
    assert_eq!((gpus.lease(), released(&mut step)), (Some(kept), vec![]));
}

#[test]
fn a_reservation_ends_when_its_cell_does_not_come() {
    let kept = LeaseId(1);
    let mut gpus = Gpus::new(NodeName::from("h1"), PATIENCE);
    reserves(&mut gpus, kept);
    let mut step = step(1_000_000);
    gpus.expire_reservation(&mut step);
    assert_eq!(released(&mut step), []);
    step.begin(1_500_000);
    gpus.expire_reservation(&mut step);
    assert_eq!(released(&mut step), [kept]);
}

#[test]
fn the_ledger_can_end_each_lease_for_itself() {
    let (own, kept) = (LeaseId(1), LeaseId(2));
    let mut gpus = waiting();
    let mut step = step(0);
    gpus.leased("a", Ok(own), &mut step);
    reserves(&mut gpus, kept);
    gpus.claim("b", &mut step);
    step.end();
    let lost = |gpus: &mut Gpus, lease| gpus.lease_lost(lease, "broken".to_owned());
    assert_eq!(lost(&mut gpus, kept), Lost::Claimed);
    assert_eq!(lost(&mut gpus, kept), Lost::Neither);
    assert_eq!(gpus.lost(), None);
    assert_eq!(lost(&mut gpus, own), Lost::Own);
    assert_eq!(gpus.lost(), Some("broken"));
    gpus.give_back(&mut step);
    assert_eq!(released(&mut step), [], "the ledger has them back");
}
