//! How near a user is to their limits on kernels, by the control state.

use std::sync::Arc;

use nbos_control::ControlHandle;
use nbos_kernel::KernelLimits;
use nbos_protocol::users::{Resource, Users};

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
