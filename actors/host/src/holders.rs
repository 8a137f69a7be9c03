//! What the control state knows of other kernels, for the words that a replica says to its user.

use std::sync::Arc;

use nbos_kernel::{Holder, Holders, KernelLimits};
use nbos_protocol::users::{Resource, Users};
use nbos_scheduler::ControlHandle;

/// Names kernels by their users and notebooks, for cells that wait for their GPUs.
pub fn holders(control: ControlHandle) -> Holders {
    Arc::new(move |kernel| {
        let view = control.view();
        let spec = &view.kernels.get(&kernel)?.spec;
        // A session follows the notebook when it is renamed. A jupyter_server in front of the gateway keeps its sessions itself.
        let session = view
            .sessions
            .values()
            .find(|session| session.kernel == kernel && session.kind != "console");
        let notebook = session
            .map(|session| &session.path)
            .or_else(|| spec.env.get("JPY_SESSION_NAME"));
        Some(Holder {
            user: spec.user().to_owned(),
            notebook: notebook.cloned(),
        })
    })
}

/// Counts the kernels under each of a person's limits.
pub fn kernel_limits(control: ControlHandle, users: Users) -> KernelLimits {
    Arc::new(move |person| {
        let (view, limits) = (control.view(), users.limits_of(person, Resource::Kernels));
        limits
            .iter()
            .map(|limit| (limit.clone(), view.kernels_under(limit)))
            .collect()
    })
}
