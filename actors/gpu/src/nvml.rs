//! Real devices, through NVIDIA's management library. It comes with the driver and is loaded at run time, so the
//! program also starts where it is absent.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use nvml_wrapper::Nvml;
use nvml_wrapper::enum_wrappers::device::ComputeMode;
use nvml_wrapper::enums::device::UsedGpuMemory;
use nvml_wrapper::error::NvmlError;
use parking_lot::Mutex;

use crate::hardware::{Description, GpuDevice, Reading};
use crate::{Error, GpuProcess, LeaseId, xid};

mod discovery;
mod events;
mod residue;
pub(crate) mod survey;
mod visible;

pub(crate) use discovery::discover;
pub(crate) use events::watch;
pub(crate) use residue::Residue;

/// What NVML lends under one uuid: a whole GPU, or a slice of a GPU that is divided into instances (MIG).
pub(crate) struct Gpu {
    nvml: Arc<Nvml>,
    description: Description,
    place: Place,
    /// The uuid of the GPU that it is or belongs to.
    board: String,
    /// This MIG slice shares memory with other slices, as compute instances of one GPU instance do. The used memory is not only its own.
    shares_memory: bool,
    /// Bytes in use when the node started, the driver's own share above all.
    memory_idle: u64,
    residue: Residue,
    /// The lease that ended last, and since when the device is to be clear of it.
    released: Mutex<Option<(LeaseId, Instant)>>,
    /// An Xid after which nothing but a reset helps; 0 for none. Stays for the life of the node.
    xid: AtomicU64,
    /// The device had room for only one context at the last look.
    is_exclusive: AtomicBool,
}

/// Where the library listed a device when the node started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Place {
    /// The GPU's number.
    gpu: u32,
    /// Of a slice its number on the GPU.
    slice: Option<u32>,
}

impl Place {
    /// What people and the ledger know the device by, [`Device::index`](crate::Device::index): the GPU's own number, and 1000 + 100
    /// for each GPU before it + the slice's number for a slice. So GPU 2 is 2, and when it is divided its slices are 1200, 1201 and so
    /// on. No host has a thousand GPUs, and no GPU a hundred slices.
    fn index(self) -> u32 {
        match self.slice {
            None => self.gpu,
            Some(slice) => 1_000 + 100 * self.gpu + slice,
        }
    }
}

impl std::fmt::Debug for Gpu {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gpu")
            .field("description", &self.description)
            .field("memory_idle", &self.memory_idle)
            .field("xid", &self.xid)
            .finish_non_exhaustive()
    }
}

impl GpuDevice for Gpu {
    fn description(&self) -> &Description {
        &self.description
    }

    /// The holder's own process gives the memory back; `read` tells when.
    fn released(&self, lease: LeaseId) {
        let mut released = self.released.lock();
        if released.is_none_or(|(last, _)| last != lease) {
            *released = Some((lease, Instant::now()));
        }
    }

    fn read(&self) -> Result<Reading, Error> {
        let index = self.description.device.index;
        let failed = |reason| Error::Device { index, reason };
        match self.xid.load(Ordering::Relaxed) {
            0 => {}
            code => {
                let what = xid::fatal(code).unwrap_or("unknown");
                let reason = format!("xid {code}, {what}: it must be reset and the node restarted");
                return Err(failed(reason));
            }
        }
        let is_slice = self.place.slice.is_some();
        let device = self.find().map_err(|error| match error {
            NvmlError::NotFound | NvmlError::NotSupported | NvmlError::InvalidArg if is_slice => {
                failed("this instance (MIG) was removed: restart the node to lend those that are there now".to_owned())
            }
            error => failed(error.to_string()),
        })?;
        // CUDA does not use it as a whole any more. Since Hopper it takes no reset to divide a GPU, so that can happen while the node runs.
        if !is_slice && is_divided(&device) {
            let reason = "it was divided into instances (MIG): restart the node to lend them";
            return Err(failed(reason.to_owned()));
        }
        // An admin can change the mode at any time, and a slice has none.
        let mode = device.compute_mode().unwrap_or(ComputeMode::Default);
        if mode == ComputeMode::Prohibited {
            return Err(failed(
                "its compute mode is PROHIBITED: `nvidia-smi -c DEFAULT` lets CUDA use it".to_owned(),
            ));
        }
        self.measure(&device, mode).map_err(|error| failed(error.to_string()))
    }
}

impl Gpu {
    /// Bytes that a process may keep there while the device is lent to others.
    pub(crate) fn room_for_context(&self) -> u64 {
        if self.is_exclusive.load(Ordering::Relaxed) {
            0
        } else {
            self.residue.context
        }
    }

    /// The device as the library knows it now.
    fn find(&self) -> Result<nvml_wrapper::Device<'_>, NvmlError> {
        let board = self.find_board(&self.nvml)?;
        match self.place.slice {
            None => Ok(board),
            Some(slice) => search(
                &self.description.device.uuid,
                slice,
                || board.mig_device_count(),
                |it| board.mig_device_by_index(it),
            ),
        }
    }

    /// The GPU that it is or belongs to.
    fn find_board<'a>(&self, nvml: &'a Nvml) -> Result<nvml_wrapper::Device<'a>, NvmlError> {
        search(
            &self.board,
            self.place.gpu,
            || nvml.device_count(),
            |it| nvml.device_by_index(it),
        )
    }

    fn measure(&self, device: &nvml_wrapper::Device<'_>, mode: ComputeMode) -> Result<Reading, NvmlError> {
        let used = where_supported(device.memory_info())?.map(|it| it.used);
        let listed = where_supported(device.running_compute_processes())?.unwrap_or_default();
        let mut processes: Vec<GpuProcess> = listed
            .into_iter()
            .map(|it| GpuProcess {
                pid: it.pid,
                memory: match it.used_gpu_memory {
                    UsedGpuMemory::Used(bytes) => Some(bytes),
                    UsedGpuMemory::Unavailable => None,
                },
            })
            .collect();
        processes.sort_unstable();
        let since_release = self.released.lock().map(|(_, at)| at.elapsed());
        let own = used.filter(|_| !self.shares_memory);
        // In this mode a device has one context, so one that stays keeps the next holder out. An MPS server shares its context with all.
        let is_exclusive = mode == ComputeMode::ExclusiveProcess && !processes.iter().any(|it| is_mps_server(it.pid));
        self.is_exclusive.store(is_exclusive, Ordering::Relaxed);
        let context = self.room_for_context();
        let residue = Residue {
            context,
            ..self.residue
        };
        Ok(Reading {
            memory_used: used.unwrap_or_else(|| processes.iter().filter_map(|it| it.memory).sum()),
            // Not every product measures it, and none does for slices.
            utilisation: device.utilization_rates().ok().map(|it| it.gpu),
            occupancy: residue.judge(own, &processes, self.memory_idle, since_release),
            processes,
        })
    }
}

/// The product name of each NVIDIA GPU that a node of this machine could lend; none without a driver. Blocks while the driver starts.
pub fn models_of_machine() -> Vec<String> {
    let residue = Residue {
        context: 0,
        ends_within: Duration::ZERO,
    };
    let found = discover(residue).unwrap_or_default();
    found.into_iter().map(|gpu| gpu.description.name).collect()
}

/// The device with this uuid where it was, or wherever it is now: numbers may move when another card falls off the bus. Not by its uuid:
/// that search fails for every device as soon as any one is lost.
fn search<'a>(
    uuid: &str,
    was: u32,
    count: impl FnOnce() -> Result<u32, NvmlError>,
    by_index: impl Fn(u32) -> Result<nvml_wrapper::Device<'a>, NvmlError>,
) -> Result<nvml_wrapper::Device<'a>, NvmlError> {
    let there = |index| {
        let found = by_index(index)?;
        match found.uuid()? == uuid {
            true => Ok(found),
            false => Err(NvmlError::NotFound),
        }
    };
    there(was).or_else(|error| {
        let mut others = (0..count()?).filter(|it| *it != was);
        others.find_map(|it| there(it).ok()).ok_or(error)
    })
}

/// Whether a GPU is in MIG mode: then CUDA uses its instances only.
fn is_divided(gpu: &nvml_wrapper::Device<'_>) -> bool {
    gpu.mig_mode().is_ok_and(|mode| mode.current == 1)
}

/// Linux cuts the name `nvidia-cuda-mps-server` to 15 characters.
fn is_mps_server(pid: u32) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|name| name.starts_with("nvidia-cuda-mps"))
}

/// None for what this product or this machine does not measure.
fn where_supported<T>(answer: Result<T, NvmlError>) -> Result<Option<T>, NvmlError> {
    match answer {
        Ok(value) => Ok(Some(value)),
        Err(NvmlError::NotSupported) => Ok(None),
        Err(error) => Err(error),
    }
}
