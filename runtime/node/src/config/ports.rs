//! Which ports the nodes get.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};

use nbos_mesh::internal::ports::reserve_port;
use nbos_protocol::internal::ErrorCode;
use nbos_scheduler::Hosts;
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use super::error::Problem;

/// First port that a node without `mesh` gets: that of the shipped `cluster.toml`.
const FIRST_MESH: u16 = 7601;

/// Which ports the nodes get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ports {
    AsWritten,
    /// The first gateway gets this port, the next ones those that follow.
    GatewaysFrom(u16),
    /// Every address gets a port that is free now: for a cluster that lives only as long as one command.
    Free,
}

/// Ports that `nbos up` found by itself, by what they are for. The next start on the same state directory prefers them, so that front
/// ends find the cluster again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FoundPorts(BTreeMap<String, u16>);

/// Which addresses may get another port than the one written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Movable {
    /// Those that are not written at all.
    Missing,
    /// Also every `mesh`.
    Mesh,
    /// Also every `gateway`.
    All,
}

pub(super) fn set(table: &mut Table, ports: Ports) -> Result<(), Problem> {
    match ports {
        Ports::AsWritten => Ok(()),
        Ports::GatewaysFrom(first) => {
            let gateways = nodes(table).filter_map(|node| node.get_mut("gateway"));
            for (offset, gateway) in (0u32..).zip(gateways) {
                let port = u16::try_from(u32::from(first) + offset).map_err(|_| {
                    Problem::new(
                        ErrorCode::ConfigBadValue,
                        "--port",
                        "leaves no port for the last gateway",
                    )
                })?;
                if let Some(address) = parsed(gateway) {
                    *gateway = text(SocketAddr::new(address.ip(), port));
                }
            }
            Ok(())
        }
        Ports::Free => {
            let mut search = Search::default();
            for node in nodes(table) {
                node.entry("mesh").or_insert_with(|| text(first_mesh(0)));
                for key in ["mesh", "gateway"] {
                    let Some(address) = node.get(key).and_then(parsed) else {
                        continue;
                    };
                    let free = reserve_port(address.ip()).map_err(|_| none_free(key, address.ip()))?;
                    search.taken.insert(free);
                    node.insert(key.to_owned(), text(free));
                }
            }
            search.added_hosts(table, &FoundPorts::default(), &mut FoundPorts::default())
        }
    }
}

/// Gives each movable address the port that it had last, else the one written, else the next that is free on this machine.
pub(super) fn find(table: &mut Table, movable: Movable, found: &mut FoundPorts) -> Result<(), Problem> {
    let mut search = Search::default();
    let mut open = Vec::new();
    for (number, node) in (0u16..).zip(nodes(table)) {
        if !node.contains_key("mesh") {
            open.push((number, "mesh", first_mesh(number)));
        }
        for (key, moves) in [
            ("mesh", movable != Movable::Missing),
            ("gateway", movable == Movable::All),
        ] {
            match node.get(key).and_then(parsed) {
                Some(address) if moves => open.push((number, key, address)),
                Some(address) => {
                    search.taken.insert(address);
                }
                None => {}
            }
        }
    }
    let last = std::mem::take(found);
    for (number, key, written) in open {
        let Some(node) = nodes(table).nth(usize::from(number)) else {
            continue;
        };
        let purpose = format!("{} {key}", node.get("name").and_then(Value::as_str).unwrap_or_default());
        let preferred = last.0.get(&purpose).copied().unwrap_or_else(|| written.port());
        let mut ports = std::iter::once(preferred).chain(written.port()..=u16::MAX);
        let address = ports.find_map(|port| search.take(SocketAddr::new(written.ip(), port)));
        let address = address.ok_or_else(|| none_free(key, written.ip()))?;
        found.0.insert(purpose, address.port());
        node.insert(key.to_owned(), text(address));
    }
    search.added_hosts(table, &last, found)
}

/// Addresses that this configuration already uses.
#[derive(Debug, Default)]
struct Search {
    taken: BTreeSet<SocketAddr>,
    /// Of found ports: the system gives none of them again while they are open.
    held: Vec<TcpListener>,
}

impl Search {
    /// The address, if neither this cluster nor another program has it; with port 0, one that the system chooses.
    fn take(&mut self, address: SocketAddr) -> Option<SocketAddr> {
        if self.taken.contains(&address) {
            return None;
        }
        let listener = TcpListener::bind(address).ok()?;
        let address = listener.local_addr().ok()?;
        self.held.push(listener);
        self.taken.insert(address);
        Some(address)
    }

    /// Finds room for the hosts that `nbos up` adds by itself, where the configuration does not say where they are.
    fn added_hosts(&mut self, table: &mut Table, last: &FoundPorts, found: &mut FoundPorts) -> Result<(), Problem> {
        const PURPOSE: &str = "added hosts";
        let hosts = table
            .get_mut("scheduler")
            .and_then(|scheduler| scheduler.get_mut("hosts")?.as_table_mut());
        let Some(hosts) = hosts.filter(|hosts| !hosts.contains_key("mesh")) else {
            return Ok(());
        };
        if hosts.get("provider").and_then(Value::as_str) != Some("process") {
            return Ok(());
        }
        let default = Hosts::default();
        let (ip, first) = (default.mesh.ip(), default.mesh.port());
        let max = hosts.get("max").and_then(Value::as_integer);
        let max = u16::try_from(max.unwrap_or_else(|| default.max.into())).unwrap_or(u16::MAX);
        let max = max.clamp(1, u16::MAX - first);
        let firsts = last.0.get(PURPOSE).copied().into_iter();
        let mut firsts = firsts.chain((first..=u16::MAX - max).step_by(usize::from(max)));
        let is_free = |port| {
            let address = SocketAddr::new(ip, port);
            !self.taken.contains(&address) && TcpListener::bind(address).is_ok()
        };
        let first = firsts.find(|first| (*first..first.saturating_add(max)).all(is_free));
        let first = first.ok_or_else(|| none_free("hosts", ip))?;
        found.0.insert(PURPOSE.to_owned(), first);
        hosts.insert("mesh".to_owned(), text(SocketAddr::new(ip, first)));
        Ok(())
    }
}

fn nodes(table: &mut Table) -> impl Iterator<Item = &mut Table> {
    let nodes = table.get_mut("node").and_then(Value::as_array_mut);
    nodes.into_iter().flatten().filter_map(Value::as_table_mut)
}

fn first_mesh(number: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), FIRST_MESH.saturating_add(number))
}

fn none_free(key: &str, ip: IpAddr) -> Problem {
    Problem::new(
        ErrorCode::ConfigBadValue,
        format!("key `{key}`"),
        format!("no free port on {ip}"),
    )
}

fn text(address: SocketAddr) -> Value {
    Value::String(address.to_string())
}

fn parsed(value: &Value) -> Option<SocketAddr> {
    value.as_str()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A search binds each port for a moment, so a search of another test would find that port taken.
    fn alone() -> std::fs::File {
        let program = std::fs::File::open(std::env::current_exe().unwrap()).unwrap();
        program.lock().unwrap();
        program
    }

    fn two_nodes() -> Table {
        let text = r#"
            node = [
                { name = "h1", gateway = "127.0.0.1:21500" },
                { name = "h2", mesh = "127.0.0.1:21510", gateway = "127.0.0.1:21501" },
            ]"#;
        toml::from_str(text).unwrap()
    }

    fn port(table: &Table, node: usize, key: &str) -> u16 {
        parsed(&table["node"][node][key]).unwrap().port()
    }

    #[test]
    fn only_what_is_missing_is_found_for_a_configuration_of_ones_own() {
        let _alone = alone();
        let (mut table, mut found) = (two_nodes(), FoundPorts::default());
        find(&mut table, Movable::Missing, &mut found).unwrap();
        assert!(port(&table, 0, "mesh") >= FIRST_MESH);
        assert_eq!((port(&table, 1, "mesh"), port(&table, 0, "gateway")), (21_510, 21_500));
        assert_eq!(found.0.keys().collect::<Vec<_>>(), ["h1 mesh"]);
    }

    #[test]
    fn taken_ports_give_way_to_the_next_ones_and_found_ones_stay() {
        let _alone = alone();
        let (mut table, mut found) = (two_nodes(), FoundPorts::default());
        let other_program = TcpListener::bind("127.0.0.1:21500").unwrap();
        find(&mut table, Movable::All, &mut found).unwrap();
        let gateways = [port(&table, 0, "gateway"), port(&table, 1, "gateway")];
        assert!(gateways[0] > 21_500 && gateways[1] > gateways[0], "{gateways:?}");

        drop(other_program);
        let mut again = two_nodes();
        find(&mut again, Movable::All, &mut found).unwrap();
        assert_eq!(again, table);
    }

    #[test]
    fn free_ports_go_to_no_other_program_before_the_nodes_listen() {
        let mut table = two_nodes();
        set(&mut table, Ports::Free).unwrap();
        let ours =
            [(0, "mesh"), (0, "gateway"), (1, "mesh"), (1, "gateway")].map(|(node, key)| port(&table, node, key));
        // Linux chooses among some 7,000 ports. These sockets do not listen, so they stand in no other test's way.
        for _ in 0..30_000 {
            let other = tokio::net::TcpSocket::new_v4().unwrap();
            other.set_reuseaddr(true).unwrap();
            other.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
            assert!(!ours.contains(&other.local_addr().unwrap().port()));
        }
        for port in ours {
            TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
        }
    }

    #[test]
    fn added_hosts_get_room_of_their_own() {
        let _alone = alone();
        let mut table = two_nodes();
        let hosts = "hosts = { provider = \"process\", max = 3 }";
        table.insert("scheduler".into(), Value::Table(toml::from_str(hosts).unwrap()));
        let mut found = FoundPorts::default();
        let first = |table: &Table| parsed(&table["scheduler"]["hosts"]["mesh"]).unwrap().port();
        let mut one = table.clone();
        find(&mut one, Movable::Missing, &mut found).unwrap();
        let middle = TcpListener::bind(("127.0.0.1", first(&one) + 1)).unwrap();
        let mut other = table.clone();
        find(&mut other, Movable::Missing, &mut FoundPorts::default()).unwrap();
        assert!(first(&other) >= first(&one) + 3);
        drop(middle);
        find(&mut table, Movable::Missing, &mut found).unwrap();
        assert_eq!(first(&table), first(&one));
    }
}
