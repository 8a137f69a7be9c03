//! The GPUs of this machine that nobody uses, for `nbos doctor`.

use std::time::Duration;

use nvml_wrapper::enum_wrappers::device::ComputeMode;
use nvml_wrapper::error::NvmlError;

use super::{Gpu, Residue, discovery};
use crate::claim::is_claimed;
use crate::{Description, Error, GpuDevice};

/// The driver may not list the processes of other containers. It and a desktop use less memory than this, and less time in percent.
const IDLE_BYTES: u64 = 2 << 30;
const IDLE_UTILISATION: u32 = 50;

/// One look at all GPUs that `CUDA_VISIBLE_DEVICES` shows. It is empty on a machine without NVIDIA's driver.
#[derive(Debug, Default)]
pub struct Survey {
    /// The driver's version.
    pub driver: Option<String>,
    pub idle: Vec<IdleGpu>,
    /// The reason for each GPU that is to be left alone.
    pub taken: Vec<String>,
    pub faults: Vec<Error>,
}

#[derive(Debug)]
pub struct IdleGpu {
    pub description: Description,
    /// The GPU has room for one CUDA context.
    pub is_exclusive: bool,
}

impl Survey {
    /// Blocks for as long as the driver does.
    pub fn of_machine() -> Self {
        let mut survey = Self::default();
        match discovery::examine(Residue {
            context: 0,
            ends_within: Duration::ZERO,
        }) {
            Ok((found, faults)) => {
                survey.driver = found.first().and_then(|gpu| gpu.nvml.sys_driver_version().ok());
                survey.faults = faults;
                found.iter().for_each(|gpu| survey.add(gpu));
            }
            Err(Error::NoDriver(NvmlError::LibloadingError(_))) => {}
            Err(error @ Error::NoneVisible(_)) => survey.taken.push(error.to_string()),
            Err(error) => survey.faults.push(error),
        }
        survey
    }

    fn add(&mut self, gpu: &Gpu) {
        let device = &gpu.description.device;
        match gpu.read() {
            Err(error) => self.faults.push(error),
            Ok(_) if is_claimed(&device.uuid) => self.taken.push(format!("a running node lends GPU {}", device.index)),
            Ok(it)
                if !it.processes.is_empty()
                    || it.memory_used > IDLE_BYTES
                    || it.utilisation > Some(IDLE_UTILISATION) =>
            {
                self.taken.push(format!("other programs use GPU {}", device.index));
            }
            Ok(_) => self.idle.push(IdleGpu {
                description: gpu.description.clone(),
                is_exclusive: matches!(
                    gpu.find().and_then(|it| it.compute_mode()),
                    Ok(ComputeMode::ExclusiveProcess)
                ),
            }),
        }
    }
}
