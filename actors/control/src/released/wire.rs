//! The requests of nodes to the control nodes, as they travel below level 3.

use bytes::Bytes;
use nbos_consensus::{Group, stored};
use nbos_mesh::NodeName;
use nbos_protocol::{KernelId, KernelSpec, Level, Refusal};
use serde::{Deserialize, Serialize};

use super::command::{Command, Relocation, SetRules, Survivors};
use super::formats::{FORMAT, RELOCATION_FORMAT, RULES_FORMAT, SURVIVORS_FORMAT};
pub use crate::request::{CONTROL_PATH, watch};
use crate::scheduling::{GpuModel, HostLoad, JournalRequest};
use crate::state::{Duty, Outcome};
use crate::view::Position;

/// The answer is an [`Outcome`] where no other is named.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Request {
    /// Place a kernel and record it.
    Create { id: KernelId, spec: KernelSpec },
    /// Find a host for a kernel in another language and record it.
    CreateForeign { id: KernelId, spec: KernelSpec },
    /// Record a change that needs no decision.
    Change(Command),
    /// The free resources of the sending host, and each of its GPUs that has not failed; a cast.
    Load(HostLoad, Vec<GpuModel>),
    /// Move a replica of a kernel, chosen here as far as it is not named.
    Move {
        kernel: KernelId,
        from: Option<NodeName>,
        to: Option<NodeName>,
    },
    /// Empty a host, or let it serve again; answered with what is still there, or with a refusal.
    Drain { host: NodeName, duty: Duty },
    /// Answered with a `ScalingInfo`.
    Scaling,
    /// Answered with a `JournalPage` of the policy on the leader.
    Journal(JournalRequest),
    /// Answered with an `Update` as soon as there is a newer version, or with none after a while.
    Watch(Position),
    /// Replace the settings that commands have set. From [`Level::RULES`] on.
    SetRules(SetRules),
    /// Record that a kernel has only these replicas left.
    KeepSurvivors(Survivors),
    /// Let kernels and sessions follow a renamed notebook or folder. From [`Level::RULES`] on.
    Rename(Relocation),
}

impl Request {
    /// The lowest level that has this request.
    pub fn level(&self) -> Level {
        match self {
            Self::SetRules(_) | Self::Rename(_) => Level::RULES,
            _ => Level::FIRST,
        }
    }
}

/// Has the control group apply a command. An error says why the outcome is not known.
pub async fn propose(group: &Group, command: &Command) -> Result<Outcome, Refusal> {
    propose_entry(group, stored::encode(FORMAT, command)).await
}

/// As [`propose`], for [`Request::SetRules`].
pub async fn set_rules(group: &Group, rules: &SetRules) -> Result<Outcome, Refusal> {
    propose_entry(group, stored::encode(RULES_FORMAT, rules)).await
}

/// As [`propose`], for [`Request::KeepSurvivors`].
pub async fn keep_survivors(group: &Group, survivors: &Survivors) -> Result<Outcome, Refusal> {
    propose_entry(group, stored::encode(SURVIVORS_FORMAT, survivors)).await
}

/// As [`propose`], for [`Request::Rename`].
pub async fn relocate(group: &Group, relocation: &Relocation) -> Result<Outcome, Refusal> {
    propose_entry(group, stored::encode(RELOCATION_FORMAT, relocation)).await
}

async fn propose_entry(group: &Group, entry: Bytes) -> Result<Outcome, Refusal> {
    Ok(crate::request::propose_entry(group, entry).await?)
}
