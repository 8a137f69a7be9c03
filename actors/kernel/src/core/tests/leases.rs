//! A replica can hold GPUs for its own cell and GPUs that it has promised to another replica. Each lease has a name, so that the end of one
//! never ends the other.

use std::sync::Arc;

use bytes::Bytes;
use nbos_gpu::LeaseId;
use nbos_protocol::internal::{GpuRequest, GpuRequestId, KernelReply, KernelRequest};
use nbos_protocol::{Epoch, GpuWish, JupyterMessage, LentCell};
use serde_json::json;

use super::solo::Solo;
use crate::core::{Event, Liveness};
use crate::state::{CellStarted, Command};

const EPOCH: Epoch = Epoch(1);

const REQUEST: GpuRequestId = GpuRequestId { epoch: EPOCH, round: 1 };

/// A standby of a kernel whose executor lives on another host and runs the cell `before`.
fn standby() -> Solo {
    let mut kernel = Solo::new();
    kernel.role_goes_to(2);
    let executor = kernel.core.state().executor().expect("the second replica");
    kernel.proposed.push(Arc::new(Command::CellStarted(CellStarted {
        msg_id: "before".to_owned(),
        header: Bytes::from_static(b"{}"),
        executor,
        epoch: EPOCH,
        gpus: 0,
        point: None,
    })));
    kernel.commit();
    kernel
}

/// The executor asks for GPUs for its cell `a`, and this host lends them on condition.
fn promises(kernel: &mut Solo) -> LeaseId {
    kernel.ask(KernelRequest::ReserveGpus(GpuRequest {
        id: REQUEST,
        msg_id: "a".to_owned(),
        wish: GpuWish::any(1),
        within_us: 1_000_000,
    }));
    assert!(matches!(kernel.leased("a", Ok(())), Some(KernelReply::Done)));
    *kernel.lent.last().expect("it was just granted")
}

/// The executor's host is lost, and this replica runs a cell with GPUs of its own.
fn runs_its_own(kernel: &mut Solo, id: &str) -> LeaseId {
    kernel.executor_is(Liveness::Ended { incarnation: 1 });
    kernel.submit(id, 1);
    kernel.commit();
    kernel.leased(id, Ok(()));
    kernel.commit();
    if kernel.core.info().pid.is_none() {
        kernel.python_starts();
    }
    assert_eq!(kernel.ran(), [id]);
    *kernel.lent.last().expect("it was just granted")
}

#[test]
fn a_hand_over_that_came_too_late_takes_no_gpus_from_the_cell_that_runs() {
    let mut kernel = standby();
    let promised = promises(&mut kernel);
    let cell = LentCell {
        message: JupyterMessage::build(&json!({}), Bytes::new(), &json!({})),
        origins: Vec::new(),
        gpus: 1,
    };
    kernel.ask(KernelRequest::BecomeExecutorFor {
        msg_id: "a".to_owned(),
        lent: Some(Box::new(cell)),
    });
    assert_eq!(kernel.lent, [promised]);
    let own = runs_its_own(&mut kernel, "b");
    assert_eq!(kernel.lent, [own], "the promised GPUs are free for others");
    kernel.wait(60);
    assert_eq!(kernel.lent, [own], "the hand-over was answered long ago");
}

#[test]
fn a_promise_that_is_withdrawn_gives_back_its_own_lease_only() {
    let mut kernel = standby();
    promises(&mut kernel);
    let own = runs_its_own(&mut kernel, "b");
    kernel.ask(KernelRequest::CancelReservation { request: REQUEST });
    assert_eq!(kernel.lent, [own]);
}

#[test]
fn a_lease_that_ended_before_cuts_no_later_cell() {
    let mut kernel = standby();
    let promised = promises(&mut kernel);
    let own = runs_its_own(&mut kernel, "b");
    let lost = |lease| {
        let why = "NB0705: it has ended".to_owned();
        Event::LeaseLost { lease, why }
    };
    kernel.step(lost(promised));
    assert!(kernel.core.runs_cell());
    kernel.lent.clear();
    kernel.step(lost(own));
    assert!(!kernel.core.runs_cell());
    assert!(kernel.lent.is_empty());
}
