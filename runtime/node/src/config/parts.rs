//! Compares configurations part by part: those of two nodes, or a node's file before and after a change.

use std::collections::BTreeMap;

use self::Kind::{Common, Live, Own, Rule};
use super::Config;
use super::sections::GatewaySection;

/// A part's name, the way in which it changes, and whether two configurations differ in it.
type Part = (&'static str, Kind, fn(&Config, &Config) -> bool);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// The part must be the same on all nodes, and SIGHUP changes it. A command can take it over under this name.
    Rule(&'static str),
    /// The part must be the same on all nodes, and SIGHUP changes it.
    Live,
    /// The part must be the same on all nodes, and is read at the start.
    Common,
    /// The part may differ between nodes, and is read at the start.
    Own,
}

/// Compares the named fields of two configurations.
macro_rules! fields {
    ($($($field:ident).+),+) => { |a, b| $(a.$($field).+ != b.$($field).+)||+ };
}

/// A new key belongs to the part of its table. Only the keys of `[cluster]` and `[users]` are listed singly, because their kinds differ.
#[rustfmt::skip]
const PARTS: &[Part] = &[
    ("[cluster] replicas", Rule("replicas"), fields!(cluster.replicas)),
    ("[cluster] witnesses", Rule("witnesses"), fields!(cluster.witnesses)),
    ("[users] groups and limits", Rule("limits"), fields!(users.options.groups, users.options.limits)),
    ("[prices]", Rule("prices"), fields!(prices)),
    ("[users] admins and proxies", Live, fields!(users.options.admins, users.options.proxies)),
    ("[users] hub and homes", Common, fields!(users.options.hub, users.options.homes)),
    ("[cluster] name", Common, fields!(cluster.name)),
    ("[scheduler]", Common, fields!(scheduler)),
    ("[slurm] and [kubernetes]", Common, |a, b| {
        (a.scheduler.platform(), &a.slurm, &a.kubernetes) != (b.scheduler.platform(), &b.slurm, &b.kubernetes)
    }),
    ("[login]", Common, fields!(login)),
    ("[gateway] base_url, allow_hidden, confine_servers and user_terminals", Own, |a, b| {
        a.gateway != GatewaySection { options: a.gateway.options.clone(), ..b.gateway.clone() }
    }),
    ("[idle]", Common, fields!(idle)),
    ("[cells]", Common, fields!(cells)),
    ("[python] packages", Common, fields!(python.packages)),
    ("the names of [environments]", Common, |a, b| a.environments.keys().ne(b.environments.keys())),
    ("[kernel] gpus", Common, |a, b| a.kernel_defaults().gpus != b.kernel_defaults().gpus),
    ("[history]", Common, fields!(history)),
    ("[python] and [environments]", Own, fields!(python, environments)),
    ("[[node]]", Own, fields!(nodes)),
    ("[kernel] and [gpu]", Own, fields!(kernel, gpu)),
    ("[turns]", Own, fields!(turns)),
    ("[shared]", Own, fields!(shared)),
    ("[objects]", Own, fields!(objects)),
    ("[mesh]", Own, fields!(mesh)),
    ("[gateway] and [audit]", Own, fields!(gateway.options, audit)),
    ("[upgrade]", Own, fields!(upgrade)),
];

impl Config {
    /// The parts in which `next` differs, and that count only after a restart.
    pub fn need_restart(&self, next: &Self) -> Vec<&'static str> {
        self.changed(next, |kind| matches!(kind, Common | Own))
    }

    /// The parts in which `next` differs, and that commands have taken over.
    pub(crate) fn without_effect(&self, next: &Self, set_by_command: &[&str]) -> Vec<&'static str> {
        self.changed(
            next,
            |kind| matches!(kind, Rule(name) if set_by_command.contains(&name)),
        )
    }

    /// The digests that other nodes compare with theirs, for a node that has started with this configuration and last read `reloaded`.
    pub(crate) fn digests(&self, reloaded: &Self, set_by_command: &[&str]) -> BTreeMap<String, String> {
        let (started, reloaded) = (self.fingerprints(), reloaded.fingerprints());
        let digest = |&(name, kind, _): &Part| {
            let in_effect = match kind {
                Rule(rule) if set_by_command.contains(&rule) => return None,
                Own => return None,
                Rule(_) | Live => &reloaded,
                Common => &started,
            };
            Some((name.to_owned(), in_effect.get(name)?.clone()))
        };
        PARTS.iter().filter_map(digest).collect()
    }

    fn changed(&self, next: &Self, counts: impl Fn(Kind) -> bool) -> Vec<&'static str> {
        let name = |&(name, kind, differs): &Part| (counts(kind) && differs(self, next)).then_some(name);
        PARTS.iter().filter_map(name).collect()
    }
}
