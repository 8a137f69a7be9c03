//! How near a user is to their limits on kernels, by the control state.

use std::sync::Arc;

use nbos_control::{ControlHandle, LiveRules};
use nbos_kernel::KernelLimits;
use nbos_protocol::rules::{Prices, Rules};
use nbos_protocol::users::{Resource, Users};

/// Counts the kernels under each of a person's limits.
pub fn kernel_limits(control: ControlHandle, users: Users) -> KernelLimits {
    let rules = LiveRules::with_fixed_file(control.watch(), Rules::new(0, &users, Prices::default()));
    live_kernel_limits(control, rules)
}

/// As [`kernel_limits`], for limits that change while the host runs.
pub fn live_kernel_limits(control: ControlHandle, rules: LiveRules) -> KernelLimits {
    Arc::new(move |person| {
        let (view, limits) = (control.view(), rules.get().users.limits_of(person, Resource::Kernels));
        limits
            .iter()
            .map(|limit| (limit.clone(), view.kernels_under(limit)))
            .collect()
    })
}
