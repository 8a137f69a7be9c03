//! What a host should run, by the control state. Pure.

use std::collections::{BTreeMap, BTreeSet};

use nbos_control::{ControlState, KernelRecord, Placement};
use nbos_kernel::internal::Assignment;
use nbos_mesh::NodeName;
use nbos_protocol::{KernelId, Member, Membership};

/// A change to what runs here.
#[derive(Debug)]
pub(crate) enum Change {
    Start(Box<Assignment>),
    /// Its replica was moved away or its kernel deleted: what it logged goes too.
    Stop {
        kernel: KernelId,
        replica: u64,
    },
    /// Other replicas of the kernel moved.
    Members {
        kernel: KernelId,
        membership: Membership,
    },
}

/// What runs here: replica and membership by kernel.
pub(crate) type Running = BTreeMap<KernelId, (u64, Membership)>;

/// The kernels of which an earlier process of this host may have had a replica.
#[derive(Default)]
pub(crate) struct Inherited(Option<BTreeSet<KernelId>>);

impl Inherited {
    /// Looks at a control state. Only a state that names this process is sure to have every kernel from before its start.
    pub(crate) fn note(&mut self, state: &ControlState, host: &NodeName, incarnation: u64) {
        if self.0.is_none() && state.hosts.get(host).is_some_and(|it| it.incarnation == incarnation) {
            self.0 = Some(state.kernels.keys().copied().collect());
        }
    }

    pub(crate) fn may_have(&self, kernel: KernelId) -> bool {
        self.0.as_ref().is_none_or(|kernels| kernels.contains(&kernel))
    }
}

/// The changes that make `running` what `state` wants on `host`: stops first.
pub(crate) fn plan(state: &ControlState, host: &NodeName, running: &Running) -> Vec<Change> {
    let mut changes = Vec::new();
    for (kernel, (replica, _)) in running {
        if placed_here(state.kernels.get(kernel), host) != Some(*replica) {
            changes.push(Change::Stop {
                kernel: *kernel,
                replica: *replica,
            });
        }
    }
    // Foreign kernels are no replicas: `nbos-foreign` keeps them.
    for record in state
        .kernels
        .values()
        .filter(|record| !state.foreign.contains(&record.id))
    {
        let Some(replica) = placed_here(Some(record), host) else {
            continue;
        };
        let membership = record.membership();
        match running.get(&record.id) {
            Some((running, known)) if *running == replica => {
                if *known != membership {
                    changes.push(Change::Members {
                        kernel: record.id,
                        membership,
                    });
                }
            }
            Some(_) | None => changes.push(Change::Start(Box::new(identity(state, record, replica)))),
        }
    }
    changes
}

pub(crate) fn identity(state: &ControlState, record: &KernelRecord, replica: u64) -> Assignment {
    Assignment {
        kernel: record.id,
        replica,
        spec: (*state.spec_of(record)).clone(),
        membership: record.membership(),
        founders: founders(record),
        is_new: false,
    }
}

/// The kernels with a replica on the host, foreign ones too.
pub(crate) fn placed<'a>(state: &'a ControlState, host: &'a NodeName) -> impl Iterator<Item = &'a KernelRecord> {
    let kernels = state.kernels.values();
    kernels.filter(|record| placed_here(Some(record), host).is_some())
}

fn placed_here(record: Option<&KernelRecord>, host: &NodeName) -> Option<u64> {
    record?
        .placements()
        .find(|placement| placement.host == *host)
        .map(|placement| placement.replica)
}

/// The replicas that may form the group. After a move no replica may: a replica that was moved away has lost its log, and would vote anew if its
/// host started it again before hearing of the move.
fn founders(record: &KernelRecord) -> Vec<Member> {
    let first = record.moving.is_none() && record.replicas == record.founders;
    if first {
        to_members(&record.founders)
    } else {
        Vec::new()
    }
}

fn to_members(placements: &[Placement]) -> Vec<Member> {
    placements
        .iter()
        .map(|placement| Member {
            replica: placement.replica,
            host: placement.host.clone(),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use nbos_control::{Command, Step, Why};
    use nbos_protocol::KernelSpec;

    use super::*;

    #[test]
    fn a_kernel_is_new_only_after_a_state_that_names_this_process() {
        let host = NodeName::from("h1");
        let (mut state, mut inherited) = (ControlState::default(), Inherited::default());
        let mut kernels = Vec::new();
        // The first state is from before the start, as a control node that lags would send it.
        for incarnation in [1, 2, 2] {
            state.apply(Command::RegisterHost {
                host: host.clone(),
                incarnation,
                gpus: 0,
            });
            let id = KernelId::random();
            state.apply(Command::CreateKernel {
                id,
                spec: KernelSpec::default(),
                hosts: vec![host.clone()],
                at_us: 0,
            });
            inherited.note(&state, &host, 2);
            kernels.push(inherited.may_have(id));
        }
        assert_eq!(kernels, [true, true, false]);
    }

    #[test]
    fn follows_the_control_state() {
        let host = NodeName::from("h1");
        let mut state = ControlState::default();
        for name in ["h1", "h2", "h3"] {
            state.apply(Command::RegisterHost {
                host: NodeName::from(name),
                incarnation: 1,
                gpus: 0,
            });
        }
        let id = KernelId::random();
        let hosts = ["h2", "h1", "h3"].map(NodeName::from).to_vec();
        state.apply(Command::CreateKernel {
            id,
            spec: KernelSpec::default(),
            hosts,
            at_us: 0,
        });

        let changes = plan(&state, &host, &Running::new());
        let [Change::Start(identity)] = changes.as_slice() else {
            panic!("one start: {changes:?}");
        };
        assert_eq!(identity.replica, 2);
        assert_eq!(identity.membership.members.len(), 3);
        assert_eq!(identity.founders, identity.membership.members);

        let running = Running::from([(id, (identity.replica, identity.membership.clone()))]);
        assert!(plan(&state, &host, &running).is_empty(), "nothing to do twice");

        state.apply(Command::RegisterHost {
            host: NodeName::from("h4"),
            incarnation: 1,
            gpus: 0,
        });
        state.apply(Command::BeginMove {
            kernel: id,
            from: 2,
            to: NodeName::from("h4"),
            why: Why::Asked,
            at_us: 0,
        });
        assert!(
            plan(&state, &host, &running).is_empty(),
            "it stays while the new one learns"
        );
        let there = plan(&state, &NodeName::from("h4"), &Running::new());
        let [Change::Start(new)] = there.as_slice() else {
            panic!("the new one starts: {there:?}");
        };
        assert_eq!(
            (new.replica, new.membership.members.len()),
            (4, 3),
            "and is no member yet"
        );
        assert!(new.founders.is_empty(), "it does not form the group");
        let step = |step| Command::AdvanceMove {
            kernel: id,
            replica: 4,
            step,
        };
        state.apply(step(Step::Leave));
        let changes = plan(&state, &host, &running);
        let [Change::Members { membership, .. }] = changes.as_slice() else {
            panic!("it is told to leave: {changes:?}");
        };
        let order: Vec<u64> = membership.members.iter().map(|member| member.replica).collect();
        assert_eq!(order, [1, 4, 3, 2], "the new one in its place, the old one last");
        let mut moved = state.clone();
        moved.apply(step(Step::Finish));
        let changes = plan(&moved, &host, &running);
        assert!(
            matches!(changes.as_slice(), [Change::Stop { replica: 2, .. }]),
            "{changes:?}"
        );

        state.apply(Command::DeleteKernel { id });
        let changes = plan(&state, &host, &running);
        assert!(
            matches!(changes.as_slice(), [Change::Stop { kernel, replica: 2 }] if *kernel == id),
            "{changes:?}"
        );
    }
}
