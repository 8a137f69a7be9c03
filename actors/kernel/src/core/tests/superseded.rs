//! An executor whose role another replica has taken, in a log that does not reach it.

use std::sync::Arc;

use nbos_mesh::NodeName;
use nbos_protocol::internal::{KernelReply, KernelRequest};

use super::solo::Solo;
use crate::core::{Action, ChildCommand, Event};
use crate::state::{Command, Executor, ExecutorChanged};

#[test]
fn an_executor_that_is_told_of_a_later_epoch_ends_its_cell() {
    let mut kernel = Solo::new();
    kernel.runs("a");
    kernel.orders.clear();
    let epoch = kernel.core.state().epoch();
    kernel.ask(KernelRequest::Superseded { epoch });
    assert!(kernel.core.runs_cell(), "that epoch is its own");
    kernel.ask(KernelRequest::Superseded { epoch: epoch.next() });
    assert!(!kernel.core.runs_cell());
    assert!(kernel.orders.iter().any(|order| matches!(order, ChildCommand::Kill)));
}

#[test]
fn a_replica_tells_the_old_executor_who_took_over() {
    let mut kernel = Solo::new();
    let mut told = Vec::new();
    for replica in [2, 3] {
        let epoch = kernel.core.state().epoch().next();
        let executor = Executor {
            replica,
            incarnation: 1,
            life: 1,
        };
        let change = ExecutorChanged {
            epoch,
            executor,
            cell: None,
        };
        let actions = kernel
            .core
            .step(1_000_000, Event::Applied(Arc::new(Command::ExecutorChanged(change))));
        told.extend(actions.into_iter().filter_map(|action| match action {
            Action::TellSuperseded { host, epoch: told } => Some((host, told == epoch)),
            _ => None,
        }));
    }
    assert_eq!(told, [(NodeName::from("h2"), true)]);
}

#[test]
fn an_executor_without_a_permit_takes_no_further_cell() {
    let mut kernel = Solo::new();
    kernel.runs("a");
    assert!(matches!(kernel.submit("b", 0), Some(KernelReply::Accepted)));
    kernel.now += 10_000_000;
    assert!(matches!(kernel.submit("c", 0), Some(KernelReply::Busy)));
    for repeated in ["a", "b"] {
        assert!(matches!(kernel.submit(repeated, 0), Some(KernelReply::Accepted)));
    }
    kernel.commit();
    assert!(matches!(kernel.submit("c", 0), Some(KernelReply::Accepted)));
}
