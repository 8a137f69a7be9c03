//! The fingerprints that nodes compare. Their format is the `Debug` text of the released structs.

use std::collections::BTreeMap;
use std::fmt::Debug;

use nbos_gateway::LoginOptions;

use super::{ClusterConfig, Settings};
use crate::config::Config;

/// A configuration that can be compared part by part. Comments, order and defaults that are written out make no difference.
#[derive(Clone)]
#[non_exhaustive]
pub struct Parts(Box<Config>);

impl Parts {
    pub fn of(config: &ClusterConfig, settings: &Settings) -> Self {
        Self(Box::new(config.with(settings)))
    }

    /// The parts in which `next` differs, and that count only after a restart.
    pub fn need_restart(&self, next: &Self) -> Vec<&'static str> {
        self.0.need_restart(&next.0)
    }
}

/// The values stay out of logs, because `[kernel] env` may have secrets.
impl Debug for Parts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Parts").field(&self.0.fingerprints()).finish()
    }
}

impl Config {
    /// The fingerprint of each part that must be the same on all nodes, by the part's name.
    pub(crate) fn fingerprints(&self) -> BTreeMap<&'static str, String> {
        let (config, settings) = (ClusterConfig::of(self.clone()), Settings::of(self.clone()));
        let (users, login) = (&config.users, login_text(self.login.as_ref()));
        let parts: [(_, &dyn Debug); 16] = [
            ("[cluster] replicas", &config.cluster.replicas),
            ("[cluster] witnesses", &settings.cluster.witnesses),
            ("[users] groups and limits", &(&users.groups, &users.limits)),
            ("[prices]", &config.prices),
            ("[users] admins and proxies", &(&users.admins, &users.proxies)),
            ("[users] hub and homes", &(&users.hub, &users.homes)),
            ("[cluster] name", &config.cluster.name),
            ("[scheduler]", &config.scheduler),
            (
                "[slurm] and [kubernetes]",
                &(settings.platform, &settings.slurm, &settings.kubernetes),
            ),
            ("[login]", &format_args!("{login}")),
            ("[idle]", &config.idle),
            ("[cells]", &settings.cells),
            ("[python] packages", &config.python.packages),
            (
                "the names of [environments]",
                &Vec::from_iter(config.environments.keys()),
            ),
            ("[kernel] gpus", &self.kernel_defaults().gpus),
            ("[history]", &settings.history),
        ];
        let hash = |value: &dyn Debug| blake3::hash(format!("{value:?}").as_bytes()).to_hex()[..16].to_owned();
        parts.into_iter().map(|(name, value)| (name, hash(value))).collect()
    }
}

/// Released nodes know the keys up to `hours`, so the later ones count only if one of them is set.
fn login_text(login: Option<&LoginOptions>) -> String {
    let defaults = format!("{:?}", LoginOptions::default());
    let (_, unset) = defaults
        .split_once("hours: 24")
        .expect("invariant: a released default stays");
    format!("{login:?}").replace(unset, " }")
}
