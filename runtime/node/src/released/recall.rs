//! Finds the [`Settings`] for a program that has loaded a file, and passes on only its [`ClusterConfig`].
//!
//! That struct cannot get a field for them, so the process remembers what it has loaded. Programs change the struct before they start a
//! node, so a file is also recognised by its nodes alone.

use std::collections::VecDeque;

use nbos_protocol::internal::ErrorCode;
use parking_lot::Mutex;

use super::{ClusterConfig, Loaded, NodeTable, Settings};

/// A program loads one file or a few, and a node loads its file again at each reload.
const KEPT: usize = 64;

static LOADS: Mutex<Loads> = Mutex::new(Loads(VecDeque::new()));

/// The newest comes first.
struct Loads(VecDeque<(ClusterConfig, Settings)>);

pub(super) fn remember(loaded: &Loaded) {
    LOADS.lock().add(loaded);
}

/// The settings of the file from which `config` was loaded, or the defaults. A doubt is logged.
pub(super) fn recall(config: &ClusterConfig) -> Settings {
    let (settings, ignored) = LOADS.lock().find(config);
    if !ignored.is_empty() {
        let (code, keys) = (ErrorCode::KeysIgnored, ignored.join(", "));
        tracing::warn!(%code, keys, "node ignores keys of a file that this program has loaded");
    }
    settings
}

impl Loads {
    fn add(&mut self, loaded: &Loaded) {
        self.0.push_front((loaded.config.clone(), loaded.settings()));
        self.0.truncate(KEPT);
    }

    /// The settings of the newest file that fits best, and the keys in which another file differs that fits as well.
    fn find(&self, config: &ClusterConfig) -> (Settings, Vec<&'static str>) {
        let best = self.0.iter().map(|(loaded, _)| fit(loaded, config)).max();
        let rivals = self.0.iter().filter(|(loaded, _)| Some(fit(loaded, config)) == best);
        let chosen = rivals.clone().next().filter(|_| best != Some(Fit::Unrelated));
        let chosen = chosen.map(|(_, settings)| settings.clone()).unwrap_or_default();
        let mut ignored: Vec<_> = rivals.flat_map(|(_, other)| differences(&chosen, other)).collect();
        ignored.sort_unstable();
        ignored.dedup();
        (chosen, ignored)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    Unrelated,
    SharesNode,
    Equal,
}

fn fit(loaded: &ClusterConfig, config: &ClusterConfig) -> Fit {
    let is_loaded = |node: &NodeTable| loaded.node(&node.name).is_some_and(|it| it.mesh == node.mesh);
    if format!("{loaded:?}") == format!("{config:?}") {
        Fit::Equal
    } else if config.nodes.iter().any(is_loaded) {
        Fit::SharesNode
    } else {
        Fit::Unrelated
    }
}

fn differences(one: &Settings, other: &Settings) -> impl Iterator<Item = &'static str> + use<> {
    let gpus = |it: &Settings| Vec::from_iter(it.environments.values().filter_map(|kernel| kernel.gpus));
    let listens = |it: &Settings| Vec::from_iter(it.nodes.iter().filter_map(|node| node.listen));
    let keys = [
        ("[cells]", one.cells != other.cells),
        ("[cluster] witnesses", one.cluster != other.cluster),
        ("[environments] gpus", gpus(one) != gpus(other)),
        ("[gateway] base_url and allow_hidden", one.gateway != other.gateway),
        ("[history]", one.history != other.history),
        ("[kernel] gpus", one.kernel != other.kernel),
        ("[kubernetes]", one.kubernetes != other.kubernetes),
        ("[login]", one.login != other.login),
        ("[[node]] listen", listens(one) != listens(other)),
        ("[scheduler.hosts] provider", one.platform != other.platform),
        ("[slurm]", one.slurm != other.slurm),
        ("[upgrade]", one.upgrade != other.upgrade),
    ];
    keys.into_iter().filter_map(|(key, differs)| differs.then_some(key))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Loads a file for each pair of a mesh port and more keys, and gives the first configuration.
    fn loads(files: &[(u16, &str)]) -> (Loads, ClusterConfig) {
        let mut loads = Loads(VecDeque::new());
        for (port, keys) in files {
            let node = "[[node]]\nname = 'h1'\nroles = ['control', 'host', 'gateway']\ngateway = '127.0.0.1:80'";
            let text = format!("cluster.replicas = 1\n{keys}\n{node}\nmesh = '127.0.0.1:{port}'");
            loads.add(&Loaded::of(crate::config::Config::parse(&text).unwrap()));
        }
        let first = loads.0.back().unwrap().0.clone();
        (loads, first)
    }

    fn patience(loads: &Loads, config: &ClusterConfig) -> (u32, Vec<&'static str>) {
        let (settings, ignored) = loads.find(config);
        (settings.cells.patience, ignored)
    }

    #[test]
    fn a_changed_configuration_keeps_the_keys_of_its_file() {
        let (loads, mut config) = loads(&[(1, "cells.patience = 0"), (2, "cells.patience = 5")]);
        config.python.packages.clear();
        assert_eq!(patience(&loads, &config), (0, vec![]));
    }

    #[test]
    fn an_equal_file_counts_before_a_newer_one() {
        let (loads, config) = loads(&[(1, "cells.patience = 0"), (1, "prices.gpu_hour = 7")]);
        assert_eq!(patience(&loads, &config), (0, vec![]));
    }

    #[test]
    fn of_files_that_fit_equally_the_newest_counts_and_the_difference_is_named() {
        let (loads, config) = loads(&[(1, "cells.patience = 0"), (1, "cells.patience = 5")]);
        assert_eq!(patience(&loads, &config), (5, vec!["[cells]"]));
    }

    #[test]
    fn an_unknown_configuration_gets_the_defaults_and_the_keys_are_named() {
        let (loads, mut config) = loads(&[(1, "cells.patience = 0\nhistory.points = 0")]);
        config.nodes[0].mesh.set_port(2);
        assert_eq!(patience(&loads, &config), (600, vec!["[cells]", "[history]"]));
    }
}
