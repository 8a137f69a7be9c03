//! A device, real or simulated, behind the few things the ledger needs of it.
//!
//! A device outlives the actor that drives it, as a card outlives its driver.

use std::fmt::Debug;

use crate::{Device, Error, Fault, GpuProcess, LeaseId};

/// One GPU that a host lends. NVIDIA's and the simulated ones implement it, and [`Gpus::start_with`](crate::Gpus::start_with) takes others.
///
/// A cell finds the uuids of its lease in `CUDA_VISIBLE_DEVICES` and `NBOS_GPUS`.
///
/// ```
/// use nbos_gpu::{Description, Device, Error, GpuDevice, Occupancy, Reading};
///
/// #[derive(Debug)]
/// struct Card(Description);
///
/// impl GpuDevice for Card {
///     fn description(&self) -> &Description {
///         &self.0
///     }
///
///     fn read(&self) -> Result<Reading, Error> {
///         Ok(Reading::new(Occupancy::Clear))
///     }
/// }
///
/// let device = Device { index: 0, uuid: "GPU-card-0".into(), path: None };
/// let card = Card(Description::new(device, "Our card", 24 << 30));
/// assert_eq!(card.read()?.occupancy, Occupancy::Clear);
/// # Ok::<(), Error>(())
/// ```
pub trait GpuDevice: Debug + Send + Sync + 'static {
    /// The same at every call.
    fn description(&self) -> &Description;

    /// Called every two seconds and after each lease, on a thread that may block. An error, a panic or two seconds without an answer end the
    /// device's lease, and it is not lent until a call succeeds.
    ///
    /// # Errors
    /// [`Error::Device`], whose reason admins are shown.
    fn read(&self) -> Result<Reading, Error>;

    /// This lease has ended. Called before each reading that is to find the device clear of it, so possibly several times. Must not block.
    fn released(&self, _lease: LeaseId) {}

    /// Adds a fault to a simulated device, or with none ends all its faults.
    ///
    /// # Errors
    /// [`Error::NotSimulated`], unless the device overrides this.
    fn simulate(&self, _fault: Option<Fault>) -> Result<(), Error> {
        Err(Error::NotSimulated(self.description().device.index))
    }
}

/// The facts about a device that do not change.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Description {
    /// Its index and uuid.
    pub device: Device,
    /// The product's name, by which cells can ask for a kind of GPU.
    pub name: String,
    /// Bytes.
    pub memory_total: u64,
}

/// The state of a device that works.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reading {
    /// Bytes.
    pub memory_used: u64,
    /// Percent; none where it is not measured.
    pub utilisation: Option<u32>,
    /// Ordered by pid.
    pub processes: Vec<GpuProcess>,
    /// After a lease, the device is lent again only when it is clear.
    pub occupancy: Occupancy,
}

/// Whether a device can go to the next holder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Occupancy {
    /// Nothing of any holder is on it.
    Clear,
    /// Memory of a holder is on it.
    Occupied,
}

impl Description {
    /// `memory_total` is in bytes.
    pub fn new(device: Device, name: impl Into<String>, memory_total: u64) -> Self {
        Self {
            device,
            name: name.into(),
            memory_total,
        }
    }
}

impl Reading {
    /// A reading without memory, utilisation and processes. A device sets those that it can measure.
    pub fn new(occupancy: Occupancy) -> Self {
        Self {
            memory_used: 0,
            utilisation: None,
            processes: Vec::new(),
            occupancy,
        }
    }
}
