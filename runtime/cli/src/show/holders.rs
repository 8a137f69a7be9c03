//! The users and notebooks that hold GPUs. The released types of hosts have no fields for them.

use std::collections::BTreeMap;

use nbos_protocol::table::printable;
use serde_json::Value;

#[derive(Debug, Default)]
pub(crate) struct Holders(BTreeMap<(String, u64), Holder>);

#[derive(Clone, Debug, Default)]
pub(crate) struct Holder {
    pub(crate) user: String,
    /// Empty for another user's.
    pub(crate) notebook: String,
}

impl Holders {
    /// Reads a gateway's list of hosts.
    pub(crate) fn of(hosts: &Value) -> Self {
        let (text, mut all) = (
            |value: &Value| printable(value.as_str().unwrap_or_default()),
            BTreeMap::new(),
        );
        for host in hosts.as_array().into_iter().flatten() {
            for gpu in host["gpus"].as_array().into_iter().flatten() {
                let holder = Holder {
                    user: text(&gpu["lease"]["user"]),
                    notebook: text(&gpu["lease"]["notebook"]),
                };
                all.insert((text(&host["name"]), gpu["index"].as_u64().unwrap_or_default()), holder);
            }
        }
        Self(all)
    }

    pub(crate) fn get(&self, host: &str, gpu: u32) -> Holder {
        self.0.get(&(host.to_owned(), gpu.into())).cloned().unwrap_or_default()
    }
}
