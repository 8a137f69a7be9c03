//! Moving a replica from one host to another, as far as the control group agrees on it.
//!
//! A move is written down before it begins and after every step, so that the next leader goes on where the last one stopped.
//! Old and new replica both exist until the new one votes and can run cells; only then the old one goes:
//!
//! `Joining` (the new one learns the log) → `Leaving` (it is a member, the old one takes no role any more) → done
//!
//! A kernel that gains a replica takes the same steps, without an old one.
//!
//! When the new one is lost, both ways lead back over `Undoing`. Every command names the move and the phase that it continues: of two
//! who act on the same knowledge only the first changes anything.

use nbos_mesh::NodeName;
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{CellSeq, KernelId, Level, Member, Membership, Replacement, ReplicaInfo};
use serde::{Deserialize, Serialize};

use crate::state::{ControlState, Duty, KernelRecord, Outcome, Placement, no_kernel, refused};

/// Moves at once in a small cluster. Each one starts a Python process and ships a log.
pub const MAX_MOVES: usize = 8;

/// A replica under way.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    pub from: Placement,
    /// Under a fresh id, which names the move.
    pub to: Placement,
    pub phase: Phase,
    pub why: Why,
    /// Unix time, microseconds.
    pub began_us: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Phase {
    /// The new replica learns the log, fetches what it lacks and brings its Python process up to date.
    Joining,
    /// Both are members. The old one gives up its role and its vote.
    Leaving,
    /// The new one gives up what it has got.
    Undoing,
}

impl Phase {
    pub fn name(self) -> &'static str {
        match self {
            Self::Joining => "joining",
            Self::Leaving => "leaving",
            Self::Undoing => "undoing",
        }
    }
}

/// Who wanted it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Why {
    /// A user or an operator asked for it.
    Asked,
    /// Its host is to be empty.
    Drain,
    /// Its host is lost.
    Repair,
    /// A cell waits for GPUs that another host has.
    Room,
    /// Cells are likely to.
    Foresight,
}

impl From<nbos_policy::Why> for Why {
    fn from(why: nbos_policy::Why) -> Self {
        match why {
            nbos_policy::Why::Room => Self::Room,
            nbos_policy::Why::Repair => Self::Repair,
            nbos_policy::Why::Foresight => Self::Foresight,
            nbos_policy::Why::Drain => Self::Drain,
        }
    }
}

impl Why {
    pub fn name(self) -> &'static str {
        match self {
            Self::Asked => "asked",
            Self::Drain => "drain",
            Self::Repair => "repair",
            Self::Room => "room",
            Self::Foresight => "foresight",
        }
    }
}

/// How far a kernel's replicas were at one moment. A new replica has to get that far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Mark {
    log: u64,
    cells: CellSeq,
}

impl Mark {
    /// None when no replica has answered.
    pub fn of(replicas: &[ReplicaInfo]) -> Option<Self> {
        Some(Self {
            log: replicas.iter().map(|info| info.log).max()?,
            cells: replicas.iter().map(|info| info.cells).max()?,
        })
    }
}

impl Move {
    /// Stands for the old replica in a move that adds one. Real ids begin with 1. From [`Level::RULES`](nbos_protocol::Level::RULES) on.
    pub const NO_REPLICA: u64 = 0;

    /// Whether the kernel gains a replica and loses none.
    pub fn is_growth(&self) -> bool {
        self.from.replica == Self::NO_REPLICA
    }

    /// Whether the new replica's host has the session, so that the old copy can go. Large variables may come later where the old replica
    /// is lost: the kernel is short of a voter until then.
    pub fn has_copy(&self, new: &ReplicaInfo, mark: Mark) -> bool {
        new.log >= mark.log && (new.lacks == 0 || self.why == Why::Repair)
    }

    /// Whether the new replica can become a member: it has the session, and so has its Python process.
    pub fn has_joined(&self, new: &ReplicaInfo, mark: Mark) -> bool {
        self.has_copy(new, mark) && new.pid.is_some() && new.applied >= mark.cells
    }
}

/// A move that came to nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undone {
    /// The new replica's id.
    pub replica: u64,
    pub why: String,
}

impl KernelRecord {
    /// Every replica that runs, the one under way included.
    pub fn placements(&self) -> impl Iterator<Item = &Placement> {
        self.replicas.iter().chain(self.moving.iter().map(|moving| &moving.to))
    }

    /// Who belongs to the kernel now. A replica that leaves comes last: it is the executor only when no other replica can be.
    pub fn membership(&self) -> Membership {
        let to_member = |placement: &Placement| Member {
            replica: placement.replica,
            host: placement.host.clone(),
        };
        let leaving = |members: Vec<&Placement>, leaving: &Placement, staying: &Placement| Membership {
            members: members.into_iter().chain([leaving]).map(to_member).collect(),
            change: Some(Replacement {
                leaving: leaving.replica,
                staying: staying.replica,
            }),
        };
        match &self.moving {
            // No member has the id that leaves, so the two quorums are those without and with the new replica.
            Some(moving) if moving.is_growth() && moving.phase == Phase::Leaving => Membership {
                members: self.placements().map(to_member).collect(),
                change: Some(Replacement {
                    leaving: Move::NO_REPLICA,
                    staying: moving.to.replica,
                }),
            },
            Some(Move {
                from,
                to,
                phase: Phase::Leaving,
                ..
            }) => {
                let new = self.replicas.iter();
                let new = new.map(|placement| if placement == from { to } else { placement });
                leaving(new.collect(), from, to)
            }
            Some(Move {
                from,
                to,
                phase: Phase::Undoing,
                ..
            }) => leaving(self.replicas.iter().collect(), to, from),
            Some(Move {
                phase: Phase::Joining, ..
            })
            | None => Membership {
                members: self.replicas.iter().map(to_member).collect(),
                change: None,
            },
        }
    }
}

impl ControlState {
    pub fn moves(&self) -> impl Iterator<Item = (KernelId, &Move)> {
        let kernels = self.kernels.values();
        kernels.filter_map(|kernel| Some((kernel.id, kernel.moving.as_ref()?)))
    }

    /// The policy orders one move for every two hosts. Nodes of earlier levels refuse the ninth, and all nodes must decide alike.
    fn most_moves(&self) -> usize {
        match self.level() < Level::GAPS {
            true => MAX_MOVES,
            false => MAX_MOVES.max(self.hosts.len() / 2),
        }
    }

    pub(crate) fn begin_move(&mut self, kernel: KernelId, from: u64, to: NodeName, why: Why, began_us: u64) -> Outcome {
        if let Some(refusal) = self.kernels.get(&kernel).and_then(|record| self.fixed(record)) {
            return Outcome::Refused(refusal);
        }
        let (moving, most) = (self.moves().count(), self.most_moves());
        match self.hosts.get(&to) {
            None => return refused(ErrorCode::NoHostForReplica, format!("host {to} is not registered")),
            Some(host) if host.duty == Duty::Draining => {
                return refused(ErrorCode::NoHostForReplica, format!("host {to} is being drained"));
            }
            Some(_) => {}
        }
        let Some(record) = self.kernels.get_mut(&kernel) else {
            return no_kernel(kernel);
        };
        if let Some(moving) = &record.moving {
            // The same command once more: its first answer was lost.
            let same = moving.from.replica == from && moving.to.host == to && moving.began_us == began_us;
            if same {
                return Outcome::Kernel(Box::new(record.clone()));
            }
            return refused(
                ErrorCode::AlreadyMoving,
                format!("a replica of kernel {kernel} is moving already"),
            );
        }
        if record.replicas.iter().any(|placement| placement.host == to) {
            return refused(
                ErrorCode::NoHostForReplica,
                format!("host {to} already has a replica of kernel {kernel}"),
            );
        }
        let none = Placement {
            replica: Move::NO_REPLICA,
            host: to.clone(),
        };
        let mut sources = record.replicas.iter().chain([&none]);
        let Some(from) = sources.find(|placement| placement.replica == from) else {
            return refused(
                ErrorCode::ReplicaUnknown,
                format!("kernel {kernel} has no replica {from}"),
            );
        };
        if moving >= most {
            return refused(ErrorCode::TooManyMoves, format!("{most} replicas are moving already"));
        }
        self.next_replica += 1;
        record.moving = Some(Move {
            from: from.clone(),
            to: Placement {
                replica: self.next_replica,
                host: to,
            },
            phase: Phase::Joining,
            why,
            began_us,
        });
        record.undone = None;
        Outcome::Kernel(Box::new(record.clone()))
    }

    /// The next step of a move; `replica` names it.
    pub(crate) fn advance_move(&mut self, kernel: KernelId, replica: u64, step: Step) -> Outcome {
        let Some(record) = self.kernels.get_mut(&kernel) else {
            return no_kernel(kernel);
        };
        let current = record.moving.as_mut().filter(|moving| moving.to.replica == replica);
        let Some(moving) = current else {
            return refused(
                ErrorCode::MoveNotAtStep,
                format!("replica {replica} of kernel {kernel} is not moving"),
            );
        };
        match (moving.phase, step) {
            (Phase::Joining, Step::Leave) => moving.phase = Phase::Leaving,
            (Phase::Joining | Phase::Leaving, Step::Undo { why }) => {
                moving.phase = Phase::Undoing;
                record.undone = Some(Undone { replica, why });
            }
            (Phase::Leaving, Step::Finish) => {
                let slot = record.replicas.iter_mut().find(|placement| **placement == moving.from);
                match slot {
                    Some(slot) => slot.clone_from(&moving.to),
                    None if moving.is_growth() => record.replicas.push(moving.to.clone()),
                    None => {}
                }
                record.moving = None;
            }
            (Phase::Undoing, Step::Finish) => record.moving = None,
            (Phase::Joining, Step::Finish)
            | (Phase::Leaving | Phase::Undoing, Step::Leave)
            | (Phase::Undoing, Step::Undo { .. }) => {
                return refused(
                    ErrorCode::MoveNotAtStep,
                    format!("replica {replica} of kernel {kernel} is at another step of its move"),
                );
            }
        }
        Outcome::Done
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// The new replica has everything and its process runs.
    Leave,
    /// The new replica is lost, or it took too long.
    Undo { why: String },
    /// The group consists of those that stay.
    Finish,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Command;
    use crate::facts::Fact;

    #[test]
    fn a_large_cluster_moves_more_at_once_when_all_its_nodes_agree() {
        let (mut state, host) = (ControlState::default(), |number| NodeName::from(format!("h{number}")));
        for host in (0..20).map(host) {
            state.apply(Command::RegisterHost {
                host,
                incarnation: 1,
                gpus: 1,
            });
        }
        for (level, most) in [(Level::RULES, 8), (Level::GAPS, 10)] {
            state.record(Fact::Level(level), 1);
            for _ in 0..12 {
                let (id, spec) = (KernelId::random(), nbos_protocol::KernelSpec::default());
                state.apply(Command::CreateKernel {
                    id,
                    spec,
                    hosts: vec![host(0)],
                    at_us: 0,
                });
                state.begin_move(id, state.kernels[&id].replicas[0].replica, host(1), Why::Asked, 0);
            }
            assert_eq!(state.moves().count(), most);
        }
    }
}
