//! Kernels in other languages: one process on one host each, and nothing of it is replicated. Pure.
//!
//! They stand among the kernels, with a single replica that never moves. When its host is lost they begin anew on another one.

use std::sync::Arc;

use nbos_mesh::NodeName;
use nbos_protocol::internal::{ErrorCode, Specification};
use nbos_protocol::{KernelId, Refusal};

use crate::state::{ControlState, Duty, KernelRecord, Outcome, Placement, refused};

impl ControlState {
    pub(crate) fn create_foreign(
        &mut self,
        id: KernelId,
        spec: Arc<Specification>,
        host: NodeName,
        at_us: u64,
    ) -> Outcome {
        let is_new = !self.kernels.contains_key(&id);
        let outcome = self.create_kernel(id, spec, vec![host], at_us);
        if is_new && self.kernels.contains_key(&id) {
            self.foreign.insert(id);
        }
        outcome
    }

    /// A kernel whose replica `from` is lost begins anew on another host. Where it was stays known in the place of its founders.
    pub(crate) fn rehome(&mut self, kernel: KernelId, from: u64, to: NodeName) -> Outcome {
        let takes_it = self.hosts.get(&to).is_some_and(|host| host.duty == Duty::Serving);
        if !takes_it {
            return refused(ErrorCode::NoHostForReplica, format!("host {to} takes no kernels"));
        }
        let record = self.kernels.get_mut(&kernel).filter(|_| self.foreign.contains(&kernel));
        let Some(record) = record else {
            return refused(ErrorCode::KernelUnknown, format!("there is no foreign kernel {kernel}"));
        };
        if record.replicas.iter().all(|placement| placement.replica != from) {
            return refused(
                ErrorCode::ReplicaUnknown,
                format!("kernel {kernel} has no replica {from}"),
            );
        }
        self.next_replica += 1;
        let placement = Placement {
            replica: self.next_replica,
            host: to,
        };
        record.founders = std::mem::replace(&mut record.replicas, vec![placement]);
        Outcome::Done
    }

    /// Why the replicas of a kernel cannot move, if they cannot.
    pub fn fixed(&self, kernel: &KernelRecord) -> Option<Refusal> {
        let host = &kernel.replicas.first()?.host;
        self.foreign.contains(&kernel.id).then(|| {
            let why = format!(
                "kernel {} ({}) is not replicated: it stays on {host} until it is shut down",
                kernel.id, kernel.spec.name
            );
            ErrorCode::NotReplicated.refusal(why)
        })
    }
}

#[cfg(test)]
mod tests {
    use nbos_protocol::{Code, KernelSpec};

    use super::*;
    use crate::Command;
    use crate::moves::Why;

    #[test]
    fn a_foreign_kernel_has_one_place_and_leaves_it_only_when_it_is_lost() {
        let mut state = ControlState::default();
        for host in ["h1", "h2", "h3"] {
            state.apply(Command::RegisterHost {
                host: host.into(),
                incarnation: 1,
                gpus: 0,
            });
        }
        state.apply(Command::SetDuty {
            host: "h3".into(),
            duty: Duty::Draining,
        });
        let id = KernelId::random();
        let create = Command::CreateForeign {
            id,
            spec: KernelSpec::default(),
            host: "h1".into(),
            at_us: 1,
        };
        assert!(matches!(state.apply(create), Outcome::Kernel(_)));
        let record = state.kernels[&id].clone();
        let replica = record.replicas[0].replica;
        let moved = state.apply(Command::BeginMove {
            kernel: id,
            from: replica,
            to: "h2".into(),
            why: Why::Asked,
            at_us: 1,
        });
        assert!(matches!(moved, Outcome::Refused(refusal) if refusal.code == Code::NotReplicated));
        let rehome = |from, to: &str| Command::Rehome {
            kernel: id,
            from,
            to: to.into(),
        };
        assert!(matches!(state.apply(rehome(replica, "h3")), Outcome::Refused(_)));
        assert_eq!(state.apply(rehome(replica, "h2")), Outcome::Done);
        assert!(
            matches!(state.apply(rehome(replica, "h1")), Outcome::Refused(_)),
            "it is elsewhere by now"
        );
        let record = &state.kernels[&id];
        assert_eq!((record.replicas.len(), record.replicas[0].host.as_str()), (1, "h2"));
        assert_eq!(record.founders[0].host.as_str(), "h1");
        state.apply(Command::DeleteKernel { id });
        assert!(state.foreign.is_empty());
    }
}
