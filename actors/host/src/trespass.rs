//! Where users are isolated, a kernel that uses a GPU which was not lent to its user is ended: code can undo `CUDA_VISIBLE_DEVICES`.

use std::collections::BTreeSet;
use std::time::Duration;

use nbos_control::ControlHandle;
use nbos_gpu::{DeviceState, GpuInfo};
use nbos_isolation::Helper;
use nbos_kernel::HostServices;
use nbos_protocol::KernelId;

const LOOK_EVERY: Duration = Duration::from_secs(2);

pub(crate) async fn watch(services: HostServices, control: ControlHandle) {
    let HostServices { gpus, options, .. } = services;
    let helper = Helper { socket: options.helper };
    let mut seen = BTreeSet::new();
    loop {
        tokio::time::sleep(nbos_supervision::until_next(LOOK_EVERY)).await;
        // A device may change hands while the driver is asked, so its holders before and after both count.
        let (Ok(before), Ok(now)) = (gpus.states().await, gpus.inventory().await) else {
            continue;
        };
        let view = control.view();
        let owner_of = |holder: &str| {
            let record = view.kernels.get(&KernelId::parse(holder)?)?;
            Some(view.spec_of(record).owner().to_owned())
        };
        let user_of = |pid| nbos_isolation::user_of(pid, &options.host);
        let mut found = BTreeSet::new();
        for (before, now) in before.iter().zip(&now) {
            let pids = trespassers(before, now, gpus.context(), owner_of, user_of);
            found.extend(pids.into_iter().map(|pid| (pid, now.index)));
        }
        for &(pid, gpu) in found.intersection(&seen) {
            let user = user_of(pid);
            match helper.evict(pid, gpu).await {
                Ok(()) => tracing::warn!(user, pid, gpu, "process ended, it used a gpu without a lease"),
                Err(why) => tracing::warn!(user, pid, gpu, why, "process without a lease not ended"),
            }
        }
        seen = found;
    }
}

/// Processes of users that have more than a context on a device whose present or last holder is no kernel of theirs.
fn trespassers(
    before: &GpuInfo,
    now: &GpuInfo,
    context: u64,
    owner_of: impl Fn(&str) -> Option<String>,
    user_of: impl Fn(u32) -> Option<String>,
) -> Vec<u32> {
    let mut entitled = Vec::new();
    for device in [before, now] {
        match device
            .lease
            .as_ref()
            .map(|lease| &lease.holder)
            .or(device.kept_by.as_ref())
        {
            Some(holder) => entitled.extend(owner_of(holder)),
            None if device.state == DeviceState::Free => {}
            // A ledger that has restarted does not know the last holder.
            None => return Vec::new(),
        }
    }
    let users = now
        .processes
        .iter()
        .filter(|process| process.memory.is_some_and(|bytes| bytes > context));
    users
        .map(|process| process.pid)
        .filter(|pid| user_of(*pid).is_some_and(|user| !entitled.contains(&user)))
        .collect()
}

#[cfg(test)]
mod tests {
    use nbos_gpu::GpuProcess;

    use super::*;

    #[test]
    fn only_a_users_memory_on_a_device_that_is_not_theirs_counts() {
        // 1 is ada's, 5 is no user's, and the others are bob's.
        let processes = [(1, Some(50)), (2, Some(50)), (3, Some(10)), (4, None), (5, Some(50))];
        let user_of = |pid| (pid < 5).then(|| if pid == 1 { "ada" } else { "bob" }.to_owned());
        let device = |state, holder: Option<&str>| GpuInfo {
            processes: processes.map(|(pid, memory)| GpuProcess { pid, memory }).to_vec(),
            kept_by: holder.map(str::to_owned),
            ..crate::load::tests::device(state, 80)
        };
        let found = |before, now| trespassers(before, now, 10, |holder| Some(holder.to_owned()), user_of);
        let (free, unknown) = (device(DeviceState::Free, None), device(DeviceState::Clearing, None));
        let (hers, his) = (
            device(DeviceState::Quarantined, Some("ada")),
            device(DeviceState::Free, Some("bob")),
        );
        assert_eq!(found(&free, &free), [1, 2]);
        assert_eq!(found(&hers, &hers), [2]);
        assert_eq!(found(&his, &free), [1]);
        assert!(found(&hers, &his).is_empty());
        assert!(found(&unknown, &unknown).is_empty());
    }
}
