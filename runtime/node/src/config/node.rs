//! `[[node]]`: one process of the cluster.

use std::net::{Ipv4Addr, SocketAddr};

use nbos_mesh::Address;
use nbos_protocol::GpuOptions;
use nbos_protocol::internal::ErrorCode;
use serde::{Deserialize, Deserializer};

use super::reader::StringParser;

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeSection {
    /// The node's name, which is also its name as a host: at most 63 letters, digits, `-` and `_`.
    pub name: String,
    /// The jobs of the node.
    #[serde(deserialize_with = "roles")]
    pub roles: Vec<Role>,
    /// The address at which other nodes reach this one: an IP address or a host name, and a port. With a host name, the
    /// node listens on all its IPv4 addresses. Default: a free local port with `nbos up`, required otherwise.
    #[serde(default)]
    pub mesh: NodeAddress,
    /// The address at which Jupyter clients reach this node. It is required with the role `gateway`, and not allowed
    /// without it.
    #[serde(default, deserialize_with = "optional_address")]
    pub gateway: Option<SocketAddr>,
    /// The GPUs that this host lends. Give one of the two keys. A host without this table has no GPUs.
    pub gpus: Option<GpuOptions>,
    /// The IP address and port on which the node listens for other nodes. Set it when they reach the node through NAT
    /// or a proxy. Default: the address of `mesh`.
    pub listen: Option<SocketAddr>,
    /// `nbos node --join` sets this in the file that it writes. Such a file needs no other `[[node]]`. Default: `false`.
    #[serde(default)]
    pub joined: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeAddress {
    /// The address on the node's own machine. The one behind a host name may change, or be that of a router.
    pub(crate) local: SocketAddr,
    /// The address as it is written, if it has a host name.
    pub(crate) named: Option<Address>,
}

/// A job of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub enum Role {
    /// Keeps the cluster's state and votes on its changes. A cluster begins with 1, 3 or 5 such nodes.
    Control,
    /// Runs kernel replicas and lends GPUs.
    Host,
    /// Serves Jupyter clients. Any gateway serves any kernel.
    Gateway,
}

impl NodeSection {
    pub fn has(&self, role: Role) -> bool {
        self.roles.contains(&role)
    }

    /// The address at which the other nodes reach this one.
    pub(crate) fn reached_at(&self) -> Address {
        self.mesh.named.clone().unwrap_or_else(|| self.mesh.local.into())
    }

    /// The address on which this node listens for the others.
    pub(crate) fn listens_on(&self) -> SocketAddr {
        self.listen.unwrap_or(self.mesh.local)
    }
}

impl NodeAddress {
    /// The address of a node without `mesh`. No configuration can say its port.
    pub(crate) const MISSING: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let refuse = |why: &str| format!("`{text}` is not an address: {why}, for example `127.0.0.1:7601`");
        let address: Address = text.parse().map_err(refuse)?;
        if address.port() == 0 {
            return Err(refuse("other nodes need a port that is not 0"));
        }
        let local = address.numeric().unwrap_or_else(|| match address.host() {
            "localhost" => (Ipv4Addr::LOCALHOST, address.port()).into(),
            _ => (Ipv4Addr::UNSPECIFIED, address.port()).into(),
        });
        let named = address.numeric().is_none().then_some(address);
        Ok(Self { local, named })
    }
}

impl Default for NodeAddress {
    fn default() -> Self {
        Self::MISSING.into()
    }
}

impl From<SocketAddr> for NodeAddress {
    fn from(local: SocketAddr) -> Self {
        Self { local, named: None }
    }
}

impl<'de> Deserialize<'de> for NodeAddress {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        StringParser(Self::parse).read(ErrorCode::ConfigBadAddress, deserializer)
    }
}

impl Role {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        match text {
            "control" => Ok(Self::Control),
            "host" => Ok(Self::Host),
            "gateway" => Ok(Self::Gateway),
            other => Err(format!(
                "unknown role `{other}`, expected `control`, `host` or `gateway`"
            )),
        }
    }
}

fn roles<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Role>, D::Error> {
    #[derive(Deserialize)]
    struct Item(#[serde(deserialize_with = "role")] Role);
    Ok(Vec::deserialize(deserializer)?
        .into_iter()
        .map(|Item(role)| role)
        .collect())
}

fn role<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Role, D::Error> {
    StringParser(Role::parse).read(ErrorCode::ConfigUnknownRole, deserializer)
}

fn optional_address<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<SocketAddr>, D::Error> {
    Ok(Some(NodeAddress::deserialize(deserializer)?.local))
}
