//! The `gpus` entry of a node in `cluster.toml`.

use serde::{Deserialize, Serialize};

/// Most devices one host can have. The largest single machines hold 16 GPUs; the rest is room for simulations.
const MAX_DEVICES: u32 = 256;

/// Which GPUs a host has: `{ simulated = 4 }` or `{ nvml = true }`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Table", into = "Table")]
pub enum GpuOptions {
    /// That many devices that exist in memory only; 0 is a host without GPUs.
    Simulated(u32),
    /// What the NVIDIA driver finds.
    Nvml,
}

/// As written in the file.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Table {
    /// The number of simulated GPUs, at most 256, for trying nbos on a machine without GPUs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    simulated: Option<u32>,
    /// `true` lends the machine's NVIDIA GPUs, or those that `CUDA_VISIBLE_DEVICES` names. Only one node may lend a
    /// GPU.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    nvml: Option<bool>,
}

impl TryFrom<Table> for GpuOptions {
    type Error = String;

    fn try_from(table: Table) -> Result<Self, String> {
        match (table.simulated, table.nvml) {
            (Some(count), None | Some(false)) if count <= MAX_DEVICES => Ok(Self::Simulated(count)),
            (Some(count), None | Some(false)) => Err(format!(
                "gpus = {{ simulated = {count} }} is too many: at most {MAX_DEVICES}"
            )),
            (None, Some(true)) => Ok(Self::Nvml),
            (None, None | Some(false)) => Err("gpus needs `simulated = N` or `nvml = true`".to_owned()),
            (Some(_), Some(true)) => Err("gpus takes `simulated` or `nvml`, not both".to_owned()),
        }
    }
}

impl From<GpuOptions> for Table {
    fn from(options: GpuOptions) -> Self {
        match options {
            GpuOptions::Simulated(count) => Self {
                simulated: Some(count),
                nvml: None,
            },
            GpuOptions::Nvml => Self {
                simulated: None,
                nvml: Some(true),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Serialize, Deserialize)]
    struct Node {
        gpus: GpuOptions,
    }

    fn parse(text: &str) -> Result<GpuOptions, String> {
        toml::from_str::<Node>(text)
            .map(|node| node.gpus)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn reads_what_the_documentation_shows() {
        assert_eq!(parse("gpus = { simulated = 4 }"), Ok(GpuOptions::Simulated(4)));
        assert_eq!(parse("gpus = { simulated = 0 }"), Ok(GpuOptions::Simulated(0)));
        assert_eq!(parse("gpus = { nvml = true }"), Ok(GpuOptions::Nvml));
    }

    #[test]
    fn says_what_is_wrong() {
        for (text, said) in [
            ("gpus = {}", "needs"),
            ("gpus = { nvml = false }", "needs"),
            ("gpus = { simulated = 2, nvml = true }", "not both"),
            ("gpus = { simulated = 100000 }", "at most 256"),
            ("gpus = { simulatd = 2 }", "unknown field"),
        ] {
            let error = parse(text).expect_err(text);
            assert!(error.contains(said), "{text}: {error}");
        }
    }

    #[test]
    fn writes_what_it_reads() {
        for gpus in [GpuOptions::Simulated(3), GpuOptions::Nvml] {
            let text = toml::to_string(&Node { gpus }).expect("serializes");
            assert_eq!(parse(&text), Ok(gpus));
        }
    }
}
