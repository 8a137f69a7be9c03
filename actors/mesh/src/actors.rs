//! The mesh's part of the supervision tree: node server, Router and LinkManager. When one of them fails, those started after it restart
//! too.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use nbos_supervision::{ChildSpec, Options, Restart, Supervisor, Tree};
use ractor::{Actor, ActorCell, SpawnErr};
use ractor_cluster::node::NodeConnectionMode;
use ractor_cluster::{IncomingEncryptionMode, NodeServer};
use tokio::net::TcpListener;

use crate::manager::LinkManager;
use crate::router::Router;
use crate::shared::Shared;
use crate::tls;

/// Largest frame that a session of `ractor_cluster` takes: four envelopes. A larger one ends the session without an error.
const MAX_FRAME: u64 = 4 * crate::wire::MAX_ENVELOPE as u64;

/// `ractor_cluster` insists on a cookie, which it cannot change while it runs. The cookie guards nothing: every socket that
/// `ractor_cluster` gets has passed the mesh's handshake, and its own listener accepts no client.
const COOKIE: &str = "nbos";

/// A child that starts the whole mesh under a supervisor. The child owns the port, which so outlives restarts but not the node, whatever
/// handles an embedder keeps.
pub(crate) fn mesh(shared: Arc<Shared>, listener: TcpListener, tree: Tree, path: String) -> ChildSpec {
    let manager = (shared.clone(), Arc::new(listener));
    let links = ChildSpec::actor("links", "link-manager", Restart::Permanent, || LinkManager, manager);
    let router = ChildSpec::actor("router", "router", Restart::Permanent, || Router, shared.clone());
    let children = [node_server(shared), router, links];
    ChildSpec::new("mesh", "mesh", Restart::Permanent, move |parent: ActorCell| {
        let (children, tree, path) = (children.clone(), tree.clone(), path.clone());
        async move {
            let supervisor = Supervisor::start(&tree, Some(parent), &path, Options::rest_for_one()).await?;
            for child in children {
                supervisor.add(child).await?;
            }
            Ok(supervisor.cell())
        }
    })
}

fn node_server(shared: Arc<Shared>) -> ChildSpec {
    ChildSpec::new(
        "node-server",
        "node-server",
        Restart::Permanent,
        move |parent: ActorCell| {
            let shared = shared.clone();
            async move {
                let server = NodeServer::new(
                    0,
                    COOKIE.to_owned(),
                    // With the boot id in its name, a restarted node is a new node to `ractor_cluster`. Otherwise `ractor_cluster` would
                    // let the old and the new session compete.
                    shared.me.to_string(),
                    shared.me.node.to_string(),
                    Some(IncomingEncryptionMode::Tls(tls::accept_no_client())),
                    Some(NodeConnectionMode::Isolated),
                )
                .with_listen_addr(IpAddr::V4(Ipv4Addr::LOCALHOST))
                .with_max_inbound_frame_size(MAX_FRAME);
                let (server, _) = Actor::spawn_linked(None, server, (), parent).await?;
                *shared.node_server.lock() = Some(server.clone());
                Ok::<_, SpawnErr>(server.get_cell())
            }
        },
    )
}
