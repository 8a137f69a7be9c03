//! How many GPUs a new kernel has when its client names no number, and the kernelspecs that offer other numbers. Pure.

use std::collections::BTreeMap;

/// Front ends offer the cluster's own Python with these numbers of GPUs, as far as a host has them.
const OFFERED: [u32; 5] = [0, 1, 2, 4, 8];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KernelDefaults {
    /// GPUs of a Python kernel.
    pub gpus: u32,
    /// The same for environments that have a number of their own, by name.
    pub environments: BTreeMap<String, u32>,
    /// Whether there are kernelspecs for other numbers than `gpus`.
    pub offers_others: bool,
    /// Whether a new kernel begins with `%nbos durable later`.
    pub durable_later: bool,
}

impl KernelDefaults {
    pub(crate) fn gpus_of(&self, environment: &str) -> u32 {
        self.environments.get(environment).copied().unwrap_or(self.gpus)
    }

    /// The names of those kernelspecs with their numbers, where the largest host has `most` GPUs.
    pub(crate) fn others(&self, most: u32) -> impl Iterator<Item = (String, u32)> {
        let is_offered = move |gpus: &u32| self.offers_others && *gpus <= most && *gpus != self.gpus;
        OFFERED.into_iter().filter(is_offered).map(|gpus| match gpus {
            0 => ("python3-cpu".to_owned(), 0),
            _ => (format!("python3-{gpus}gpu"), gpus),
        })
    }

    /// What front ends show of the cluster's own Python with so many GPUs.
    pub(crate) fn display_name(&self, gpus: u32) -> String {
        match gpus {
            _ if !self.offers_others => "Python 3 (nbos)".to_owned(),
            0 => "Python 3 (no GPU)".to_owned(),
            1 => "Python 3 (1 GPU)".to_owned(),
            _ => format!("Python 3 ({gpus} GPUs)"),
        }
    }
}
