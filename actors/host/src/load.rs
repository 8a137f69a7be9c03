//! Tells the control nodes what this host has to give, every second; every other second while its GPUs rest.

use std::collections::BTreeMap;
use std::time::Duration;

use nbos_control::{ControlHandle, GpuModel, HostLoad};
use nbos_gpu::memory::Memory;
use nbos_gpu::{DeviceState, GpuInfo, Gpus, Line};
use nbos_protocol::KernelId;

/// A decision that is a second old is checked by the ledger anyway.
const EVERY: Duration = Duration::from_secs(1);

pub(crate) async fn report(gpus: Gpus, control: ControlHandle) {
    let mut told_rest = false;
    loop {
        match (gpus.states().await, gpus.line().await) {
            (Ok(devices), Ok(line)) => {
                let rests = line.requests == 0 && devices.iter().all(|device| device.state == DeviceState::Free);
                if !(std::mem::take(&mut told_rest) && rests) {
                    let unfailed = devices.iter().filter(|device| device.state != DeviceState::Failed);
                    control.report_load(
                        load(&devices, line, Memory::of_host()),
                        unfailed.map(GpuModel::from).collect(),
                    );
                    told_rest = rests;
                }
            }
            (Err(error), _) | (_, Err(error)) => tracing::debug!(%error, "load not known"),
        }
        tokio::time::sleep(nbos_supervision::until_next(EVERY)).await;
    }
}

fn load(devices: &[GpuInfo], line: Line, memory: Memory) -> HostLoad {
    let count = |state: fn(DeviceState) -> bool| {
        let counted = devices.iter().filter(|device| state(device.state));
        u32::try_from(counted.count()).unwrap_or(u32::MAX)
    };
    let vrams = |state: fn(DeviceState) -> bool| {
        let these = devices.iter().filter(|device| state(device.state));
        these.map(|device| device.memory_total).collect()
    };
    HostLoad {
        gpus: count(|state| !matches!(state, DeviceState::Quarantined | DeviceState::Failed)),
        free: count(|state| state == DeviceState::Free),
        leased: count(|state| state == DeviceState::Leased),
        vrams: vrams(|state| !matches!(state, DeviceState::Quarantined | DeviceState::Failed)),
        free_vrams: vrams(|state| state == DeviceState::Free),
        memory: memory.total,
        memory_available: memory.available,
        waiting: line.requests,
        waiting_gpus: line.devices,
        cells: cells(devices),
    }
}

/// Who holds GPUs, and how many. Holders are kernels, by their ids.
fn cells(devices: &[GpuInfo]) -> Vec<(KernelId, u32)> {
    let leases = devices.iter().filter_map(|device| device.lease.as_ref());
    let mut cells = BTreeMap::new();
    for kernel in leases.filter_map(|lease| KernelId::parse(&lease.holder)) {
        *cells.entry(kernel).or_insert(0) += 1;
    }
    cells.into_iter().collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn device(state: DeviceState, memory_total: u64) -> GpuInfo {
        GpuInfo {
            index: 0,
            uuid: String::new(),
            name: String::new(),
            memory_total,
            memory_used: 0,
            utilisation: None,
            processes: Vec::new(),
            health: nbos_gpu::Health::Healthy,
            state,
            lease: None,
            kept_by: None,
            vacated: nbos_protocol::Vacated::default(),
            strangers: Vec::new(),
        }
    }

    #[test]
    fn counts_devices_by_what_they_are_good_for() {
        let devices = [
            device(DeviceState::Free, 80),
            device(DeviceState::Leased, 40),
            device(DeviceState::Clearing, 80),
            device(DeviceState::Failed, 0),
        ];
        let memory = Memory {
            total: 16 << 20,
            available: 8 << 20,
        };
        let line = Line {
            requests: 2,
            devices: 5,
        };
        let load = load(&devices, line, memory);
        assert_eq!((load.waiting, load.waiting_gpus), (2, 5));
        assert_eq!((load.gpus, load.free, load.leased), (3, 1, 1));
        assert_eq!([1, 41, 81].map(|vram| load.vrams.of(vram)), [3, 2, 0]);
        assert_eq!([80, 81].map(|vram| load.free_vrams.of(vram)), [1, 0]);
        assert_eq!((load.memory, load.memory_available), (16 << 20, 8 << 20));
    }
}
