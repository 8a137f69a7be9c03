//! The crate as its users see it, in one program, since each program is linked by itself.

mod fake_driver;
mod t10_lease;
mod t20_checkpoint;
mod t30_nvml;
mod t40_own_device;
