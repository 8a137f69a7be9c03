//! A gateway's view of the control state, and whether it has by now what was agreed before the node's process began.
//!
//! A process that has just started knows no kernels. Told so, front ends give up the kernels of notebooks that are open: jupyter_server
//! forgets a kernel that is neither listed nor found.

use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, Instant};

use nbos_control::{ControlHandle, ControlState};
use nbos_mesh::{Mesh, NodeName};
use nbos_protocol::internal::ErrorCode;

use crate::Error;

/// A node hears of the control state within seconds of its start. A client that asks earlier waits: what jupyter_server sends while its
/// connection opens would be lost with a refusal.
const CURRENT_WITHIN: Duration = Duration::from_secs(8);

/// Longest wait for one write to the control group; it hides an election.
pub const CONTROL_WITHIN: Duration = Duration::from_secs(8);

/// A host registers within seconds of its start. A node whose record stays as it is has ceased to be a host.
const REGISTERS_WITHIN: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub struct ControlView {
    handle: ControlHandle,
    mesh: Mesh,
    began: Instant,
}

impl ControlView {
    pub fn new(mesh: Mesh, handle: ControlHandle) -> Self {
        let began = Instant::now();
        Self { handle, mesh, began }
    }

    /// The view, once it holds what was agreed before this node's process began.
    pub async fn current(&self) -> Result<Arc<ControlState>, Error> {
        let (node, incarnation) = (self.mesh.local(), self.mesh.incarnation().0);
        let mut states = self.handle.watch();
        let current = states.wait_for(|state| is_current(state, node, incarnation, self.began.elapsed()));
        match tokio::time::timeout(CURRENT_WITHIN, current).await {
            Ok(Ok(state)) => Ok(Arc::clone(&state)),
            Ok(Err(_)) | Err(_) => Err(Error::Refused(
                ErrorCode::KernelUnreachable
                    .refusal("this node has not heard from the control nodes since it started; try again"),
            )),
        }
    }
}

impl Deref for ControlView {
    type Target = ControlHandle;

    fn deref(&self) -> &ControlHandle {
        &self.handle
    }
}

/// `incarnation` and `age` are those of this node's process. Pure.
fn is_current(state: &ControlState, node: &NodeName, incarnation: u64, age: Duration) -> bool {
    match state.hosts.get(node) {
        // Registering is the newest that this process had the group agree on, so all before it is known as well.
        Some(host) => host.incarnation == incarnation || age >= REGISTERS_WITHIN,
        None => !state.hosts.is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use nbos_control::Command;

    use super::*;

    #[test]
    fn a_host_is_current_when_it_has_registered_again() {
        let (host, gateway) = (NodeName::from("h1"), NodeName::from("g"));
        let second = Duration::from_secs(1);
        let mut state = ControlState::default();
        assert!(!is_current(&state, &host, 2, second) && !is_current(&state, &gateway, 1, second));
        let mut register = |incarnation| {
            state.apply(Command::RegisterHost {
                host: host.clone(),
                incarnation,
                gpus: 0,
            });
            state.clone()
        };
        let before = register(1);
        assert!(!is_current(&before, &host, 2, second) && is_current(&before, &gateway, 1, second));
        assert!(is_current(&before, &host, 2, REGISTERS_WITHIN));
        assert!(is_current(&register(2), &host, 2, second));
    }
}
