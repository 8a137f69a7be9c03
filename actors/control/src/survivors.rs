//! Records that a kernel goes on with fewer replicas, because the others are lost for good.

use std::collections::BTreeSet;
use std::time::Duration;

use nbos_protocol::KernelId;
use nbos_protocol::internal::ErrorCode;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::error::Error;
use crate::handle::ControlHandle;
use crate::state::{ControlState, Outcome, refused};
use crate::wire::Request;

/// The format of a log entry that is a [`Survivors`].
pub(crate) const SURVIVORS_FORMAT: u8 = 2;

/// The replicas that are the only voters of a kernel's group now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survivors {
    kernel: KernelId,
    replicas: BTreeSet<u64>,
}

impl ControlState {
    /// Followers get the whole state, because no command has this effect.
    pub(crate) fn keep_survivors(&mut self, Survivors { kernel, replicas }: Survivors) -> Outcome {
        let Some(record) = self.kernels.get_mut(&kernel) else {
            return refused(ErrorCode::KernelUnknown, format!("kernel {kernel} does not exist"));
        };
        let kept = record.placements().filter(|it| replicas.contains(&it.replica));
        let kept: Vec<_> = kept.cloned().collect();
        if kept.len() != replicas.len() || kept.is_empty() {
            return refused(
                ErrorCode::ReplicaUnknown,
                format!("kernel {kernel} has other replicas by now"),
            );
        }
        (record.replicas, record.moving) = (kept, None);
        self.version += 1;
        self.history.restart();
        Outcome::Done
    }
}

impl ControlHandle {
    /// Gives up all other replicas of a kernel, and its move. Its group must have given them up before.
    pub async fn keep_survivors(
        &self,
        kernel: KernelId,
        replicas: BTreeSet<u64>,
        within: Duration,
    ) -> Result<(), Error> {
        let request = Request::KeepSurvivors(Survivors { kernel, replicas });
        match self.ask(&request, Instant::now() + within).await? {
            Outcome::Refused(refusal) => Err(Error::Refused(refusal)),
            Outcome::Done | Outcome::Kernel(_) => Ok(()),
        }
    }
}
