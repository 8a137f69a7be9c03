//! Finds out in `/proc` whether a port belongs to the processes of a kernel.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use serde::{Deserialize, Serialize};

/// The state of a listening socket in the tables.
const LISTEN: &str = "0A";

/// Part of the command of debugpy's adapter, which runs the code of any client.
const DEBUGGER: &str = "adapter\0--for-server";

/// A socket that listens for TCP connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Listener {
    /// The address at which this machine reaches it.
    pub address: SocketAddr,
    /// Tells it from a later socket at the same address.
    inode: u64,
}

impl Listener {
    /// The socket on this port of a process of this account, or of anything that the process has started.
    pub fn below(pid: u32, port: u16) -> Option<Self> {
        Self::among(|| crate::lineage::members(pid), port)
    }

    /// None also where a socket of another process could get the connection.
    pub(crate) fn among(processes: impl FnOnce() -> BTreeSet<u32>, port: u16) -> Option<Self> {
        let all = on_port(port);
        if all.is_empty() {
            return None;
        }
        let open: BTreeSet<String> = processes().into_iter().flat_map(open_files).collect();
        // The shim keeps a file of this name open for a port of ipykernel's own (`run/app.py`).
        let mark = format!(".own-port-{port} (deleted)");
        if open.iter().any(|file| file.ends_with(&mark)) {
            return None;
        }
        let is_ours = |it: &Self| open.contains(&format!("socket:[{}]", it.inode));
        let is_alone = |it: &Self| all.iter().all(|other| other.address != it.address || is_ours(other));
        all.iter().copied().find(|it| is_ours(it) && is_alone(it))
    }
}

fn on_port(port: u16) -> Vec<Listener> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"]
        .map(File::open)
        .into_iter()
        .flatten();
    // Linux lists the listening sockets first, and a busy host has many others.
    let listening = tables.flat_map(|table| {
        let rows = BufReader::new(table).lines().map_while(Result::ok);
        rows.skip(1).map_while(|row| parse(&row))
    });
    listening.filter(|it| it.address.port() == port).collect()
}

/// A row as proc_net_tcp.rst describes it. None for a socket that does not listen.
fn parse(row: &str) -> Option<Listener> {
    let fields: Vec<&str> = row.split_whitespace().collect();
    let (ip, port) = fields
        .get(1)
        .filter(|_| fields.get(3) == Some(&LISTEN))?
        .split_once(':')?;
    let words = (0..ip.len()).step_by(8);
    let words = words.filter_map(|at| u32::from_str_radix(ip.get(at..at + 8)?, 16).ok());
    let bytes: Vec<u8> = words.flat_map(u32::to_ne_bytes).collect();
    let ip = match <[u8; 4]>::try_from(bytes.as_slice()) {
        Ok(four) => IpAddr::from(four),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
    };
    let ip: IpAddr = match ip.to_canonical() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    Some(Listener {
        address: SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?),
        inode: fields.get(9)?.parse().ok()?,
    })
}

fn open_files(pid: u32) -> Vec<String> {
    let command = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    if String::from_utf8_lossy(&command).contains(DEBUGGER) {
        return Vec::new();
    }
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    let files = descriptors.filter_map(|descriptor| fs::read_link(descriptor.path()).ok());
    files.map(|file| file.to_string_lossy().into_owned()).collect()
}
