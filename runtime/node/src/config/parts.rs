//! Compares configurations part by part: those of two nodes, or a node's file before and after a change.

use std::collections::BTreeMap;
use std::fmt::Debug;

use super::settings::Settings;
use super::table::ClusterConfig;

/// A digest of each part of a configuration. Comments, order and defaults that are written out make no difference.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Parts(Vec<Part>);

#[derive(Clone, Debug)]
struct Part {
    name: &'static str,
    kind: Kind,
    digest: String,
}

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

impl Parts {
    pub fn of(config: &ClusterConfig, settings: &Settings) -> Self {
        use Kind::{Common, Live, Own, Rule};
        let users = &config.users;
        let environments: Vec<_> = config.environments.keys().collect();
        // Older nodes lack these keys, and must get the same digest for the same file.
        let unset = ", allowed_users: [], allow_all: None, bind_names: true, end_session: true";
        let login = format!("{:?}", settings.login).replace(unset, "");
        let login = format_args!("{login}");
        let parts: [(_, _, &dyn Debug); 24] = [
            ("[cluster] replicas", Rule("replicas"), &config.cluster.replicas),
            ("[cluster] witnesses", Rule("witnesses"), &settings.cluster.witnesses),
            (
                "[users] groups and limits",
                Rule("limits"),
                &(&users.groups, &users.limits),
            ),
            ("[prices]", Rule("prices"), &config.prices),
            ("[users] admins and proxies", Live, &(&users.admins, &users.proxies)),
            ("[users] hub and homes", Common, &(&users.hub, &users.homes)),
            ("[cluster] name", Common, &config.cluster.name),
            ("[scheduler]", Common, &config.scheduler),
            (
                "[slurm] and [kubernetes]",
                Common,
                &(settings.platform, &settings.slurm, &settings.kubernetes),
            ),
            ("[login]", Common, &login),
            (
                "[gateway] base_url, allow_hidden and confine_servers",
                Own,
                &settings.gateway,
            ),
            ("[idle]", Common, &config.idle),
            ("[cells]", Common, &settings.cells),
            ("[python] packages", Common, &config.python.packages),
            ("the names of [environments]", Common, &environments),
            ("[kernel] gpus", Common, &settings.kernel_defaults(config).gpus),
            ("[history]", Common, &settings.history),
            (
                "[python] and [environments]",
                Own,
                &(&config.python, &config.environments, &settings.environments),
            ),
            ("[[node]]", Own, &(&config.nodes, &settings.nodes)),
            (
                "[kernel] and [gpu]",
                Own,
                &(&config.kernel, &settings.kernel, &config.gpu),
            ),
            ("[objects]", Own, &config.objects),
            ("[mesh]", Own, &config.mesh),
            ("[gateway] and [audit]", Own, &(&config.gateway, config.audit)),
            ("[upgrade]", Own, &settings.upgrade),
        ];
        let part = |(name, kind, value): (_, _, &dyn Debug)| Part {
            name,
            kind,
            digest: blake3::hash(format!("{value:?}").as_bytes()).to_hex()[..16].to_owned(),
        };
        Self(parts.into_iter().map(part).collect())
    }

    /// The parts in which `next` differs, and that count only after a restart.
    pub fn need_restart(&self, next: &Self) -> Vec<&'static str> {
        let changed = self.changed(next).filter(|part| !part.is_reloaded());
        changed.map(|part| part.name).collect()
    }

    /// The parts in which `next` differs, and that commands have taken over.
    pub(crate) fn without_effect(&self, next: &Self, set_by_command: &[&str]) -> Vec<&'static str> {
        let changed = self.changed(next).filter(|part| part.is_among(set_by_command));
        changed.map(|part| part.name).collect()
    }

    /// Takes over the parts that SIGHUP changes.
    pub(crate) fn reload(&mut self, next: Self) {
        for (part, next) in self.0.iter_mut().zip(next.0).filter(|(part, _)| part.is_reloaded()) {
            *part = next;
        }
    }

    /// The digests that other nodes compare with theirs. The file does not matter for parts that commands have set.
    pub(crate) fn digests(&self, set_by_command: &[&str]) -> BTreeMap<String, String> {
        let parts = self.0.iter();
        let common = parts.filter(|part| part.kind != Kind::Own && !part.is_among(set_by_command));
        common.map(|part| (part.name.to_owned(), part.digest.clone())).collect()
    }

    fn changed<'a>(&'a self, next: &'a Self) -> impl Iterator<Item = &'a Part> {
        let pairs = self.0.iter().zip(&next.0);
        pairs
            .filter(|(now, next)| now.digest != next.digest)
            .map(|(now, _)| now)
    }
}

impl Part {
    fn is_reloaded(&self) -> bool {
        matches!(self.kind, Kind::Rule(_) | Kind::Live)
    }

    fn is_among(&self, set_by_command: &[&str]) -> bool {
        matches!(self.kind, Kind::Rule(name) if set_by_command.contains(&name))
    }
}
