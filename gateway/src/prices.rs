//! The `[prices]` table of `cluster.toml`.

use std::collections::BTreeMap;

use serde::Deserialize;

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Prices {
    /// The price of one GPU for one hour.
    pub gpu_hour: f64,
    /// The price of a GPU-hour on hosts where it differs, by the host's name.
    pub hosts: BTreeMap<String, f64>,
    /// The currency that is shown beside costs.
    pub currency: String,
}

impl Prices {
    pub(crate) fn cost(&self, host: &str, gpu_seconds: f64) -> f64 {
        self.hosts.get(host).unwrap_or(&self.gpu_hour) * gpu_seconds / 3_600.0
    }
}
