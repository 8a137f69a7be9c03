//! What things cost in a simulation. Every figure is printed with the result.

use serde::{Deserialize, Serialize};

/// Times in microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Costs {
    /// Lending the GPUs of a cell and agreeing on its start.
    pub bind_us: u64,
    /// Preparing a session's GPUs before a cell, whatever it has there.
    pub restore_us: u64,
    /// Moving a GiB between a GPU and the memory of its host. After a cell everything moves that it had on its GPUs, and back when another
    /// session has had these since.
    #[serde(default)]
    pub transfer_us: u64,
    /// More than that when another replica than the last one runs the cell.
    pub takeover_us: u64,
    /// Moving a replica to another host until it can run a cell.
    pub migration_us: u64,
    /// Starting a session's processes from a warm pool, and without one.
    pub warm_start_us: u64,
    pub cold_start_us: u64,
    /// Reading a session's state from a store into a new process, and writing it there before the process ends: policies without standing
    /// replicas do so for every cell.
    pub load_us: u64,
    pub save_us: u64,
    /// From ordering a host until it takes cells: mean and standard deviation.
    pub host_start_us: u64,
    pub host_start_deviation_us: u64,
    /// How long an empty host is kept, by policies that have no rule of their own for it.
    pub host_keep_us: u64,
    /// Warm processes that wait on each host, where a policy has such a pool.
    pub warm_per_host: u32,
    /// GPUs of a host, 64 at most.
    pub gpus_per_host: u32,
    /// GiB of a host's memory for what sessions have had on GPUs. When it is short, the session that was used least lately has to load its state
    /// again. 0: enough for all.
    #[serde(default)]
    pub host_memory: u32,
}

/// The most GPUs that a host can have here.
pub const MAX_HOST_GPUS: u32 = 64;

/// Names and values that a program has them set by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Preset {
    /// What the original system publishes and ships.
    Documented,
    /// What ours was measured to take.
    Measured,
}

/// What is wrong with a cost.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("no cost is called `{name}`; there are {}, and for `nbos sim` {}", NAMES.join(", "), crate::rates::NAMES.join(", "))]
    Unknown { name: String },
    #[error("{name} is `{value}`, not {wanted}")]
    Value {
        name: &'static str,
        value: String,
        wanted: &'static str,
    },
}

const NAMES: [&str; 15] = [
    "bind",
    "restore",
    "transfer",
    "takeover",
    "migration",
    "warm-start",
    "cold-start",
    "load",
    "save",
    "host-start",
    "host-start-deviation",
    "host-keep",
    "warm-per-host",
    "gpus-per-host",
    "host-memory",
];

/// The most GiB that a host can have here.
const MAX_HOST_MEMORY: u32 = 1 << 20;

const MS: u64 = 1_000;

impl Costs {
    pub fn new(preset: Preset) -> Self {
        match preset {
            Preset::Documented => Self::documented(),
            Preset::Measured => Self::measured(),
        }
    }

    /// The original system. Published are the Raft latency of small objects (90 % within 54.79 ms), 99 % of reads from the store within
    /// 3.95 s and of writes within 7.07 s; its repository (`yaml/local/gateway-daemon.yml`, `common/scheduling/options.go`,
    /// `distributed_notebook/kernel`) has the simulated parts: CUDA 173.9 ms, copies at 11.11 GB/s to the GPU, the store at 300 MB/s down and
    /// 75 MB/s up, hosts 15 ± 2 s, 3 warm containers a host.
    ///
    /// Assumed, since nothing is published: a state of 185 MB (ResNet-18 with its optimiser), 6 s from `docker run` until Python has its
    /// libraries, 0.5 s until a warm container is a session's. Ten minutes for empty hosts serve the other policies best: of AdobeTrace's cells
    /// a warm pool then has 92 % served at once instead of 52 % with 30 s, for 8 % more GPU-hours.
    fn documented() -> Self {
        Self {
            // The election's two commits, one after the other.
            bind_us: 110 * MS,
            // CUDA, and the state to the GPU.
            restore_us: 191 * MS,
            transfer_us: 0,
            // Followers read the state when it is written.
            takeover_us: 0,
            // The old replica writes its log and state to the store, a warm container reads them.
            migration_us: 3_587 * MS,
            warm_start_us: 500 * MS,
            cold_start_us: 6_000 * MS,
            load_us: 617 * MS,
            save_us: 2_470 * MS,
            host_start_us: 15_000 * MS,
            host_start_deviation_us: 2_000 * MS,
            host_keep_us: 600_000 * MS,
            warm_per_host: 3,
            gpus_per_host: 8,
            host_memory: 0,
        }
    }

    /// This system, on the machine of `docs/internals/results`. Hosts start as the original's do: a provider's machines are not ours to measure.
    fn measured() -> Self {
        Self {
            // load.md: the median from ready to first words.
            bind_us: 11 * MS,
            // Not measured yet: the GPUs of load.md are simulated, and nothing has to come back to them.
            restore_us: 0,
            // An estimate: 9 GB/s, since most of a large session is in pageable memory.
            transfer_us: 120 * MS,
            // Assumed from what `gpus::lending` prints: a cell whose host is full starts some 50 ms later at another replica.
            takeover_us: 50 * MS,
            // migration.md: the median of a small session.
            migration_us: 179 * MS,
            // start.md: the medians until the first reply, from the pool and in the ordinary way.
            warm_start_us: 45 * MS,
            cold_start_us: 1_144 * MS,
            // state.md: 185 MB at the speed of a large step.
            load_us: 378 * MS,
            save_us: 378 * MS,
            // The smaller of the usual sizes of a host with eight GPUs.
            host_memory: 1_024,
            ..Self::documented()
        }
    }

    /// Sets one of them: `migration=0.5`. Times are in seconds.
    ///
    /// # Errors
    /// [`Error`] says which names there are, or what the value should be.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), Error> {
        let unknown = || Error::Unknown { name: name.to_owned() };
        let name = NAMES.into_iter().find(|known| *known == name).ok_or_else(unknown)?;
        let wrong = |wanted| Error::Value {
            name,
            value: value.to_owned(),
            wanted,
        };
        match self.count(name) {
            Some(count) => {
                let (range, wanted) = match name {
                    "host-memory" => (0..=MAX_HOST_MEMORY, "a whole number of GiB that a host can have"),
                    "gpus-per-host" => (1..=MAX_HOST_GPUS, "a whole number that a host can have (64 at most)"),
                    _ => (0..=MAX_HOST_GPUS, "a whole number that a host can have (64 at most)"),
                };
                let parsed = value.parse().ok().filter(|value| range.contains(value));
                *count = parsed.ok_or_else(|| wrong(wanted))?;
            }
            None => {
                let seconds = value.parse().ok().filter(|seconds| (0.0..=1e6).contains(seconds));
                let seconds: f64 = seconds.ok_or_else(|| wrong("a number of seconds from 0 to a million"))?;
                if let Some(time) = self.time(name) {
                    *time = (seconds * 1e6).round() as u64;
                }
            }
        }
        Ok(())
    }

    /// All of them with their names, as [`Costs::set`] takes them.
    pub fn figures(&self) -> Vec<(&'static str, f64)> {
        let mut copy = *self;
        let mut figure = |name| match copy.count(name) {
            Some(count) => f64::from(*count),
            None => copy.time(name).map_or(0.0, |time| *time as f64 / 1e6),
        };
        NAMES.into_iter().map(|name| (name, figure(name))).collect()
    }

    /// GPUs of a host.
    pub(crate) fn host_gpus(&self) -> u8 {
        self.gpus_per_host.clamp(1, MAX_HOST_GPUS) as u8
    }

    /// GPUs of a cell, as many as a host has at most.
    pub(crate) fn fitting(&self, gpus: u16) -> u8 {
        gpus.min(u16::from(self.host_gpus())) as u8
    }

    fn count(&mut self, name: &str) -> Option<&mut u32> {
        match name {
            "warm-per-host" => Some(&mut self.warm_per_host),
            "gpus-per-host" => Some(&mut self.gpus_per_host),
            "host-memory" => Some(&mut self.host_memory),
            _ => None,
        }
    }

    fn time(&mut self, name: &str) -> Option<&mut u64> {
        Some(match name {
            "bind" => &mut self.bind_us,
            "restore" => &mut self.restore_us,
            "transfer" => &mut self.transfer_us,
            "takeover" => &mut self.takeover_us,
            "migration" => &mut self.migration_us,
            "warm-start" => &mut self.warm_start_us,
            "cold-start" => &mut self.cold_start_us,
            "load" => &mut self.load_us,
            "save" => &mut self.save_us,
            "host-start" => &mut self.host_start_us,
            "host-start-deviation" => &mut self.host_start_deviation_us,
            "host-keep" => &mut self.host_keep_us,
            _ => return None,
        })
    }
}

impl Default for Costs {
    fn default() -> Self {
        Self::measured()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cost_can_be_set_by_its_name() {
        let mut costs = Costs::default();
        for (name, figure) in Costs::default().figures() {
            costs.set(name, &(figure + 1.0).to_string()).unwrap();
        }
        let moved = costs.figures().into_iter().zip(Costs::default().figures());
        assert!(
            moved
                .into_iter()
                .all(|(now, before)| (now.1 - before.1 - 1.0).abs() < 1e-9)
        );
    }

    /// The first number in a column, counted from 1, of the row that begins with these words.
    fn figure(page: &str, row: &str, column: usize) -> f64 {
        let path = format!("{}/../../docs/internals/results/{page}", env!("CARGO_MANIFEST_DIR"));
        let text = std::fs::read_to_string(path).unwrap();
        let line = text.lines().find(|line| line.starts_with(&format!("| {row}")));
        let cell = line.and_then(|line| line.split('|').nth(column));
        let number = cell.and_then(|cell| cell.split([' ', '*']).find_map(|word| word.parse().ok()));
        number.unwrap_or_else(|| panic!("{page} has no figure in column {column} of the row `{row}`"))
    }

    #[test]
    fn the_measured_costs_are_those_of_their_pages() {
        let us = |millis: f64| millis.round() as u64 * MS;
        let state_us = us(185.0 / figure("state.md", "a step, from the cell's end", 3));
        let pages = Costs {
            bind_us: us(figure("load.md", "delay p50", 3)),
            migration_us: us(figure("migration.md", "small session", 3)),
            warm_start_us: us(figure("start.md", "warm pool", 6)),
            cold_start_us: us(figure("start.md", "ordinary", 6)),
            load_us: state_us,
            save_us: state_us,
            ..Costs::measured()
        };
        assert_eq!(
            Costs::measured(),
            pages,
            "change the costs, then run `just bench-scheduling`"
        );
        assert_eq!(crate::Prices::default().standby_mib, figure("start.md", "warm pool", 7));
    }

    #[test]
    fn mistakes_are_named() {
        let mut costs = Costs::default();
        let mut error = |name, value| costs.set(name, value).unwrap_err().to_string();
        assert!(error("speed", "1").starts_with("no cost is called `speed`; there are bind, restore, "));
        assert_eq!(
            error("migration", "-1"),
            "migration is `-1`, not a number of seconds from 0 to a million"
        );
        assert!(error("bind", "NaN").contains("bind is `NaN`"));
        assert!(error("gpus-per-host", "0").contains("gpus-per-host is `0`"));
        assert_eq!(costs, Costs::default());
    }
}
