//! The costs that depend on a session: on its imports and on its bytes. All policies pay them through the functions here.

use serde::ser::{Serialize, Serializer};

use crate::costs::{Costs, Error, Preset};
use crate::workload::Task;

/// Every figure is kept in millionths of its unit.
const ONE: u64 = 1_000_000;

pub(crate) const NAMES: [&str; 9] = [
    "imports",
    "cuda-start",
    "sums",
    "disk",
    "network",
    "report",
    "state",
    "written",
    "spare-memory",
];

/// These costs are estimates for a host with H100s.
pub const UNCONFIRMED: [&str; 5] = ["transfer", "cuda-start", "sums", "disk", "network"];

/// The default charges nothing beyond [`Costs`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rates {
    /// The time of a session's imports in a new process.
    pub(crate) imports_us: u64,
    /// The time to start CUDA. With 0 a process is not tied to its devices, as on simulated GPUs.
    pub(crate) cuda_start_us: u64,
    /// The times for a GiB: to find its changes on the device, to load it from the host's disk, and to store it on another host.
    sums_us: u64,
    disk_us: u64,
    network_us: u64,
    /// The time between two reports from which the policy learns of cells.
    pub(crate) report_us: u64,
    /// The GiB of every session. With 0, a session is as large as its last cell's memory on one GPU.
    state: u64,
    /// The share of its session that a cell changes.
    written: u64,
    /// The GiB that a host has for spare processes.
    spare_memory: u64,
}

/// The times that a session of one size takes, in microseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tolls {
    pub(crate) bytes: u64,
    /// The bytes that a cell changes.
    pub(crate) written: u64,
    /// The whole session goes to its GPUs. Each GPU has a bus of its own.
    pub(crate) upload_us: u64,
    /// A cell's changes are found, and leave the GPUs.
    pub(crate) download_us: u64,
    /// A process loads the whole session from its host's disk, or a cell's changes.
    pub(crate) load_us: u64,
    pub(crate) follow_us: u64,
    /// The whole session goes to another host, or a cell's changes.
    pub(crate) send_us: u64,
    pub(crate) replicate_us: u64,
}

impl Rates {
    pub fn new(preset: Preset) -> Self {
        match preset {
            // The published times of NotebookOS include a small session and its libraries.
            Preset::Documented => Self::default(),
            Preset::Measured => Self {
                // state.md: torch and transformers.
                imports_us: 6 * ONE,
                cuda_start_us: ONE,
                // 80 GB/s on the device, and 3 GB/s from NVMe into fresh pages.
                sums_us: 13_000,
                disk_us: 350_000,
                // state.md: 1.35 GB/s into a store, which is also about what 10 GbE carries.
                network_us: 800_000,
                report_us: ONE,
                spare_memory: 256 * ONE,
                ..Self::default()
            },
        }
    }

    /// Sets one of these rates or of the costs, by its name.
    ///
    /// # Errors
    /// [`Error`] says which names there are, or what the value should be.
    pub fn set(&mut self, costs: &mut Costs, name: &str, value: &str) -> Result<(), Error> {
        let Some((name, field)) = self.fields().find(|(known, _)| *known == name) else {
            return costs.set(name, value);
        };
        let (most, wanted) = match name {
            "written" => (1.0, "a share from 0 to 1"),
            "state" | "spare-memory" => (1e4, "a number of GiB from 0 to 10000"),
            _ => (1e3, "a number of seconds from 0 to 1000"),
        };
        let number = value.parse().ok().filter(|number| (0.0..=most).contains(number));
        let value = value.to_owned();
        let number: f64 = number.ok_or(Error::Value { name, value, wanted })?;
        *field = (number * 1e6).round() as u64;
        Ok(())
    }

    /// All rates with their names, as [`Rates::set`] takes them.
    pub fn figures(mut self) -> Vec<(&'static str, f64)> {
        self.fields().map(|(name, field)| (name, *field as f64 / 1e6)).collect()
    }

    /// The tolls of a session after this cell.
    pub(crate) fn tolls(&self, costs: &Costs, cell: &Task) -> Tolls {
        let size = match self.state {
            0 => u64::from(cell.vram_gib) * ONE,
            state => state,
        };
        let written = times(size, self.written);
        Tolls {
            bytes: times(size, 1 << 30),
            written: times(written, 1 << 30),
            upload_us: times(size, costs.transfer_us),
            download_us: times(size, self.sums_us) + times(written, costs.transfer_us),
            load_us: costs.load_us + times(size, self.disk_us),
            follow_us: times(written, self.disk_us),
            send_us: times(size, self.network_us),
            replicate_us: times(written, self.network_us),
        }
    }

    /// The time until a process that has just started on another host can run a session's cell. It imports while the bytes arrive.
    pub(crate) fn revival_us(&self, tolls: &Tolls) -> u64 {
        self.imports_us.max(tolls.send_us) + tolls.load_us + self.cuda_start_us + tolls.upload_us
    }

    pub(crate) fn spare_bytes(&self) -> u64 {
        times(self.spare_memory, 1 << 30)
    }

    fn fields(&mut self) -> impl Iterator<Item = (&'static str, &mut u64)> {
        NAMES.into_iter().zip([
            &mut self.imports_us,
            &mut self.cuda_start_us,
            &mut self.sums_us,
            &mut self.disk_us,
            &mut self.network_us,
            &mut self.report_us,
            &mut self.state,
            &mut self.written,
            &mut self.spare_memory,
        ])
    }
}

impl Default for Rates {
    fn default() -> Self {
        Self {
            imports_us: 0,
            cuda_start_us: 0,
            sums_us: 0,
            disk_us: 0,
            network_us: 0,
            report_us: 0,
            state: 0,
            written: ONE,
            spare_memory: 0,
        }
    }
}

impl Serialize for Rates {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.figures())
    }
}

fn times(millionths: u64, factor: u64) -> u64 {
    (u128::from(millionths) * u128::from(factor) / u128::from(ONE)) as u64
}
