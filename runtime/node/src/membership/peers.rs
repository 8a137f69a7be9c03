//! The other nodes: those of the configuration, those of the roster, and the hosts that scaling ordered.

use std::collections::BTreeMap;
use std::time::Duration;

use nbos_control::{ControlHandle, ControlState, Member, MemberChange, NAME_PREFIX, Roster};
use nbos_mesh::{Membership, Mesh, NodeName};
use tokio::time::Instant;

use super::RosterCopy;
use crate::config::{Config, NodeSection, Role};

/// A removed node stays a peer for this long, so that it hears of its removal and can answer its last requests.
pub(crate) const LINGER: Duration = Duration::from_secs(5);

/// One attempt to tell the control nodes of this node.
const ANNOUNCE_WITHIN: Duration = Duration::from_secs(10);

/// The nodes that the configuration names.
#[derive(Clone, Default)]
pub(crate) struct Listed {
    pub(crate) nodes: BTreeMap<NodeName, Member>,
    /// This node has joined, so its configuration names no other one.
    pub(crate) has_joined: bool,
}

impl Listed {
    pub(crate) fn of(config: &Config) -> Self {
        let member = |node: &NodeSection| {
            let mut member = Member::at(node.reached_at());
            (member.is_host, member.is_gateway) = (node.has(Role::Host), node.has(Role::Gateway));
            (NodeName::from(node.name.as_str()), member)
        };
        Self {
            nodes: config.nodes.iter().map(member).collect(),
            has_joined: config.has_joined(),
        }
    }

    /// Whether the roster says who the control nodes are, and the configuration does not.
    pub(crate) fn yields_to(&self, roster: &Roster) -> bool {
        self.has_joined || roster.has_new_seats
    }

    pub(crate) fn membership(&self, roster: Option<&Roster>, state: &ControlState) -> Membership {
        let mut membership = Membership::default();
        let peers = &mut membership.peers;
        peers.extend(self.nodes.iter().map(|(name, it)| (name.clone(), it.mesh.clone())));
        // A host that retires is spoken to until it has ended.
        let scaled = state.scaled.hosts.iter();
        peers.extend(scaled.map(|(host, record)| (host.clone(), record.mesh.into())));
        if let Some(roster) = roster {
            peers.retain(|name, _| !roster.removed.contains(name));
            for (name, member) in &roster.members {
                if member.overrides_file || !peers.contains_key(name) {
                    peers.insert(name.clone(), member.mesh.clone());
                }
            }
            membership.cluster = Some(roster.id.clone());
            membership.is_encrypted = roster.is_encrypted;
            membership.control_nodes = self.yields_to(roster).then(|| roster.voters().into_values().collect());
        }
        membership
    }
}

/// Tells the mesh of each change of the roster and of the scaled hosts.
pub(crate) async fn follow(copy: RosterCopy, control: ControlHandle, listed: Listed) {
    let (mut rosters, mut states) = (copy.watch(), control.watch());
    let (mut before, mut removed) = (Membership::default(), Vec::new());
    loop {
        let roster = rosters.borrow_and_update().clone();
        let now = listed.membership(roster.as_deref(), &states.borrow_and_update());
        if now != before {
            tracing::info!(peers = now.peers.len(), "peers changed");
        }
        let mut gone = std::mem::replace(&mut before, now.clone()).peers;
        gone.retain(|name, _| roster.as_ref().is_some_and(|roster| roster.removed.contains(name)));
        removed.extend(gone.into_iter().map(|peer| (Instant::now() + LINGER, peer)));
        removed.retain(|(until, _)| *until > Instant::now());
        let mut lingering = now;
        for (_, (name, address)) in &removed {
            lingering.peers.entry(name.clone()).or_insert_with(|| address.clone());
        }
        copy.mesh().set_membership(lingering);
        let next = removed.first().map(|(until, _)| *until);
        tokio::select! {
            _ = rosters.changed() => {}
            changed = states.changed() => if changed.is_err() { return },
            () = tokio::time::sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => {}
        }
    }
}

/// Has the roster name this node with its present address and roles. A node that was added to every `cluster.toml` becomes a member so.
pub(crate) async fn announce(copy: RosterCopy, control: ControlHandle, own: Member) {
    let name = copy.mesh().local();
    let facts = |member: &Member| (member.mesh.clone(), member.is_host, member.is_gateway);
    let roster = copy
        .watch()
        .wait_for(Option::is_some)
        .await
        .ok()
        .and_then(|it| it.clone());
    let is_known = roster.is_some_and(|roster| roster.members.get(name).map(facts) == Some(facts(&own)));
    if !is_known && !name.as_str().starts_with(NAME_PREFIX) {
        let (mesh, is_host, is_gateway) = facts(&own);
        let change = MemberChange::Announce {
            name: name.clone(),
            mesh,
            is_host,
            is_gateway,
        };
        while let Err(nbos_control::Error::Unreachable(why)) =
            control.change_members(change.clone(), ANNOUNCE_WITHIN).await
        {
            tracing::info!(why, "node not announced yet");
        }
    }
    std::future::pending().await
}

/// Keeps the guard able to tell every peer that this node has ended.
pub(crate) async fn keep_farewell(mesh: Mesh, guard: nbos_python::Guard) {
    let mut peers = mesh.subscribe();
    let mut given = None;
    loop {
        let farewell = mesh.farewell();
        if given.as_ref() != Some(&farewell) {
            guard.set_farewell(&farewell).await;
            given = Some(farewell);
        }
        if peers.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use nbos_control::{Command, ScaleCommand};

    use super::*;

    fn nodes(names: &[&str], host: &str) -> BTreeMap<NodeName, Member> {
        let member = || Member::at(format!("{host}:7601").parse().unwrap());
        names.iter().map(|name| (NodeName::from(*name), member())).collect()
    }

    fn peers(file: &[&str], roster: Option<&Roster>, state: &ControlState) -> Vec<String> {
        let listed = Listed {
            nodes: nodes(file, "file"),
            has_joined: false,
        };
        let peers = listed.membership(roster, state).peers.into_iter();
        peers.map(|(name, address)| format!("{name} {address}")).collect()
    }

    #[test]
    fn ordered_hosts_are_peers_until_they_are_forgotten() {
        let (mut state, host) = (ControlState::default(), NodeName::from("auto-1"));
        let first = "127.0.0.1:7700".parse().unwrap();
        let mut after = |command| {
            state.apply(Command::Scale(command));
            peers(&["h1"], None, &state)
        };
        let both = ["auto-1 127.0.0.1:7700", "h1 file:7601"];
        let (count, max) = (1, 9);
        assert_eq!(after(ScaleCommand::Order { count, max, first }), both);
        assert_eq!(after(ScaleCommand::Retire { host: host.clone() }), both);
        assert_eq!(after(ScaleCommand::Forget { host }), ["h1 file:7601"]);
    }

    #[test]
    fn the_file_has_the_addresses_unless_a_command_has_changed_them() {
        let mut roster = Roster::founded(nodes(&["h1", "h2", "h4"], "roster"), &BTreeMap::new());
        roster.removed.push("h3".into());
        roster.members.get_mut(&"h2".into()).unwrap().overrides_file = true;
        let peers = peers(&["h1", "h2", "h3"], Some(&roster), &ControlState::default());
        assert_eq!(peers, ["h1 file:7601", "h2 roster:7601", "h4 roster:7601"]);
    }
}
