//! Finds the devices of a machine that the node can lend: it asks each on a thread of its own, and leaves out a device that it cannot
//! read or that does not answer.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use nvml_wrapper::error::NvmlError;
use nvml_wrapper::{Device, Nvml};
use parking_lot::Mutex;

use super::visible::{self, Named};
use super::{Gpu, Place, Residue, is_divided, where_supported};
use crate::Error;
use crate::hardware::Description;
use crate::memory::Memory;

/// Longest wait for the library. It wakes every device, which takes seconds for each on a machine without persistence mode.
const START_WITHIN: Duration = Duration::from_secs(120);

/// Longest wait for what all devices together say about themselves, which takes milliseconds.
const DESCRIBE_WITHIN: Duration = Duration::from_secs(10);

/// What the search found in one place: a device that the node lends, or why the node does not lend it.
struct Listed {
    place: Place,
    /// This account may open the GPU, or so it seems.
    permitted: bool,
    /// The uuids of the GPU and of the device, empty when they were not told.
    board: String,
    uuid: String,
    found: Result<Gpu, String>,
}

/// Loads the library and lists the devices that can be read and are this node's to lend, ordered by index. A GPU that is divided into
/// instances (MIG) is listed as those.
///
/// # Errors
/// [`Error::NoDriver`], [`Error::NoneVisible`], and [`Error::Device`] about the first one when there are some and none can be read.
pub(crate) fn discover(residue: Residue) -> Result<Vec<Gpu>, Error> {
    let (found, left_out) = examine(residue)?;
    match left_out.into_iter().next() {
        Some(error) if found.is_empty() => Err(error),
        Some(_) | None => Ok(found),
    }
}

/// The devices that can be read, and the errors of the others.
pub(super) fn examine(residue: Residue) -> Result<(Vec<Gpu>, Vec<Error>), Error> {
    let started = ask("nvml-start", || {
        let nvml = Nvml::init()?;
        let count = nvml.device_count()?;
        Ok((Arc::new(nvml), count))
    });
    let started = started.recv_timeout(START_WITHIN).unwrap_or(Err(NvmlError::Timeout));
    let (nvml, count) = started.map_err(Error::NoDriver)?;
    let asked: Vec<_> = (0..count)
        .map(|gpu| {
            let nvml = Arc::clone(&nvml);
            ask("nvml-device", move || list(&nvml, gpu, residue))
        })
        .collect();
    let until = Instant::now() + DESCRIBE_WITHIN;
    let mut listed = Vec::new();
    for (gpu, answer) in (0..count).zip(asked) {
        let within = until.saturating_duration_since(Instant::now());
        let silent = || vec![Listed::unread(gpu, "the driver does not answer".to_owned())];
        listed.extend(answer.recv_timeout(within).unwrap_or_else(|_| silent()));
    }
    if let Some(variable) = std::env::var_os(visible::VARIABLE) {
        keep_visible(&mut listed, &variable.to_string_lossy())?;
    }
    let mut found = Vec::new();
    let mut left_out = Vec::new();
    for Listed { place, found: gpu, .. } in listed {
        let index = place.index();
        match gpu {
            Ok(gpu) => found.push(gpu),
            Err(reason) => {
                tracing::warn!(device = index, reason, "gpu cannot be read, this host does not lend it");
                left_out.push(Error::Device { index, reason });
            }
        }
    }
    found.sort_unstable_by_key(|gpu| gpu.description.device.index);
    Ok((found, left_out))
}

/// Takes out what the variable does not show.
fn keep_visible(listed: &mut Vec<Listed>, variable: &str) -> Result<(), Error> {
    // CUDA counts the GPUs that it can open. So where SLURM closes the others to a job, its first GPU is 0 whatever the library calls it.
    let mut open: Vec<u32> = listed.iter().filter(|it| it.permitted).map(|it| it.place.gpu).collect();
    open.dedup();
    let named = listed.iter().map(|it| Named {
        number: open.iter().position(|gpu| *gpu == it.place.gpu),
        gpu: &it.board,
        uuid: &it.uuid,
    });
    let named: Vec<Named<'_>> = named.collect();
    let shown = visible::shown(variable, &named);
    if !listed.is_empty() && !shown.contains(&true) {
        return Err(Error::NoneVisible(variable.to_owned()));
    }
    let others = listed.iter().zip(&shown).filter(|(_, shown)| !**shown);
    let others: Vec<u32> = others.map(|(it, _)| it.place.index()).collect();
    if !others.is_empty() {
        tracing::info!(
            variable,
            ?others,
            "CUDA_VISIBLE_DEVICES keeps the other gpus from this host"
        );
    }
    let mut shown = shown.into_iter();
    listed.retain(|_| shown.next().unwrap_or_default());
    Ok(())
}

/// Has a thread ask the driver, which may never answer.
fn ask<T: Send + 'static>(name: &str, question: impl FnOnce() -> T + Send + 'static) -> mpsc::Receiver<T> {
    let (answer, answered) = mpsc::channel();
    let asking = thread::Builder::new().name(name.to_owned()).spawn(move || {
        // The answer may come after the last wait for it.
        let _ = answer.send(question());
    });
    if let Err(error) = asking {
        tracing::error!(%error, "no thread can ask the nvidia driver");
    }
    answered
}

impl Listed {
    /// A GPU that does not even say who it is.
    fn unread(gpu: u32, reason: String) -> Self {
        Self {
            place: Place { gpu, slice: None },
            permitted: true,
            board: String::new(),
            uuid: String::new(),
            found: Err(reason),
        }
    }
}

/// What a GPU has to lend: itself, or its slices when it is divided.
fn list(nvml: &Arc<Nvml>, gpu: u32, residue: Residue) -> Vec<Listed> {
    let known = nvml.device_by_index(gpu).and_then(|device| {
        let uuid = device.uuid()?;
        Ok((device, uuid))
    });
    let (device, board) = match known {
        Ok(known) => known,
        Err(error) => {
            let permitted = !matches!(error, NvmlError::NoPermission);
            return vec![Listed {
                permitted,
                ..Listed::unread(gpu, error.to_string())
            }];
        }
    };
    let describe = |slice, device: Result<Device<'_>, NvmlError>| {
        let place = Place { gpu, slice };
        let uuid = device.as_ref().ok().and_then(|it| it.uuid().ok());
        let found = device.and_then(|device| describe(nvml, &device, place, &board, residue));
        Listed {
            place,
            permitted: true,
            board: board.clone(),
            uuid: uuid.unwrap_or_default(),
            found: found.map_err(|error| error.to_string()),
        }
    };
    if !is_divided(&device) {
        return vec![describe(None, Ok(device))];
    }
    let slices =
        (0..device.mig_device_count().unwrap_or_default()).map(|slice| (slice, device.mig_device_by_index(slice)));
    // The library answers so for a number that no instance has.
    let there = slices.filter(|(_, it)| !matches!(it, Err(NvmlError::NotFound | NvmlError::InvalidArg)));
    let listed: Vec<Listed> = there.map(|(slice, it)| describe(Some(slice), it)).collect();
    match listed.is_empty() {
        false => listed,
        true => vec![Listed {
            uuid: board.clone(),
            board,
            ..Listed::unread(
                gpu,
                "it is in MIG mode and has no instances that this account may use: `nvidia-smi mig` makes some"
                    .to_owned(),
            )
        }],
    }
}

fn describe(
    nvml: &Arc<Nvml>,
    device: &Device<'_>,
    place: Place,
    board: &str,
    residue: Residue,
) -> Result<Gpu, NvmlError> {
    let (description, memory_idle) = identify(device, place.index())?;
    // Only slices have these attributes.
    let attributes = device.attributes().ok().filter(|_| place.slice.is_some());
    Ok(Gpu {
        nvml: Arc::clone(nvml),
        description,
        place,
        board: board.to_owned(),
        shares_memory: attributes.is_some_and(|it| it.compute_instance_slice_count < it.gpu_instance_slice_count),
        memory_idle,
        residue,
        released: Mutex::new(None),
        xid: AtomicU64::new(0),
        is_exclusive: matches!(device.compute_mode(), Ok(super::ComputeMode::ExclusiveProcess)).into(),
    })
}

/// What does not change about a device, and the bytes that are in use on it.
fn identify(device: &Device<'_>, index: u32) -> Result<(Description, u64), NvmlError> {
    let memory = where_supported(device.memory_info())?;
    let description = Description {
        device: crate::Device {
            index,
            uuid: device.uuid()?,
            path: None,
        },
        name: device.name()?,
        // A device without memory of its own works in the host's.
        memory_total: memory.as_ref().map_or_else(|| Memory::of_host().total, |it| it.total),
    };
    Ok((description, memory.map_or(0, |it| it.used)))
}
