//! Connects the groups of a node to the mesh.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use nbos_mesh::{Mesh, NodeName, PeerState, PeerStatus, Post};
use nbos_protocol::internal::{Coded, ErrorCode};
use nbos_supervision::{ChildSpec, Restart, SpawnTask as _, SupervisorHandle};
use ractor::{Actor, ActorProcessingErr, ActorRef};

use crate::error::Error;
use crate::groups::Groups;
use crate::transport::{CallError, Transport};
use crate::wal::LogOptions;

/// Mesh path of the groups, on every node.
pub(crate) const PATH: &str = "raft";
/// The endpoint's name in the tree; a dot keeps it apart from every group.
const CHILD: &str = "mesh.endpoint";

impl Groups {
    /// Opens the log in `dir` and joins the mesh: other nodes reach the groups here, and when another node goes down, the groups that it
    /// led elect new leaders. `supervisor` supervises the groups; it must have no other children.
    pub async fn on_mesh(
        dir: &Path,
        mesh: Mesh,
        supervisor: SupervisorHandle,
        options: LogOptions,
    ) -> Result<Self, Error> {
        let transport = Arc::new(MeshTransport { mesh: mesh.clone() });
        let groups = Self::open(dir, transport, supervisor.clone(), options).await?;
        let added = supervisor.add(endpoint(groups.clone(), mesh)).await;
        added.map_err(|error| Error::LogUnavailable {
            dir: dir.to_owned(),
            why: error.to_string(),
        })?;
        Ok(groups)
    }
}

fn endpoint(groups: Groups, mesh: Mesh) -> ChildSpec {
    ChildSpec::actor(CHILD, "raft endpoint", Restart::Permanent, || Endpoint, (groups, mesh))
}

pub(crate) struct MeshTransport {
    pub(crate) mesh: Mesh,
}

impl Transport for MeshTransport {
    fn call<'a>(&'a self, to: &'a NodeName, body: Bytes, within: Duration) -> BoxFuture<'a, Result<Bytes, CallError>> {
        Box::pin(async move {
            self.mesh
                .call(to, PATH, body, within)
                .await
                .map_err(|error| match error {
                    nbos_mesh::Error::Timeout { .. } => CallError::Timeout,
                    nbos_mesh::Error::Remote(refusal) => CallError::Refused(refusal),
                    nbos_mesh::Error::Unreachable(_) => CallError::Unreachable(error.to_string()),
                    // The request was not sent, or no actor took it.
                    nbos_mesh::Error::Busy(_)
                    | nbos_mesh::Error::NoSuchPath { .. }
                    | nbos_mesh::Error::Unreadable { .. }
                    | nbos_mesh::Error::TooLarge { .. } => CallError::Refused(error.refusal()),
                })
        })
    }
}

/// Takes requests off the mesh and answers each in a task of its own, so that a request that waits for the disk delays no other.
struct Endpoint;

impl Actor for Endpoint {
    type Msg = Post;
    type State = Groups;
    type Arguments = (Groups, Mesh);

    async fn pre_start(
        &self,
        myself: ActorRef<Post>,
        (groups, mesh): (Groups, Mesh),
    ) -> Result<Groups, ActorProcessingErr> {
        mesh.register(PATH, myself.get_derived());
        myself.spawn_task(follow(groups.clone(), mesh));
        Ok(groups)
    }

    async fn handle(
        &self,
        myself: ActorRef<Post>,
        Post(delivery): Post,
        groups: &mut Groups,
    ) -> Result<(), ActorProcessingErr> {
        // A cast has no place for an answer. Replicas send calls only.
        let Some(reply) = delivery.reply else { return Ok(()) };
        let groups = groups.clone();
        myself.spawn_task(async move {
            let answer = groups.deliver(&delivery.from.node, &delivery.body).await;
            reply.send(answer.map_err(|error| match error {
                CallError::Refused(refusal) => refusal,
                CallError::Unreachable(_) | CallError::Timeout => ErrorCode::OutcomeUnknown.refusal(error.to_string()),
            }));
        });
        Ok(())
    }
}

/// Tells the groups of every node that goes down.
async fn follow(groups: Groups, mesh: Mesh) {
    let mut peers = mesh.subscribe();
    let mut before: Arc<BTreeMap<NodeName, PeerStatus>> = Arc::default();
    loop {
        let now = peers.borrow_and_update().clone();
        for (node, status) in now.iter() {
            // A node that was never up leads no group, so only changes to down matter. A new incarnation is a new process, which does not
            // lead what the old one led.
            let lost = match (before.get(node).map(|before| before.state), status.state) {
                (Some(PeerState::Up { incarnation: old }), PeerState::Up { incarnation: new }) => old != new,
                (Some(PeerState::Up { .. } | PeerState::Suspected), PeerState::Down) => true,
                _ => false,
            };
            match lost {
                true if status.ended => groups.node_ended(node),
                true => groups.node_lost(node),
                false if status.state == PeerState::Suspected => groups.node_suspected(node),
                false => {}
            }
        }
        before = now;
        if peers.changed().await.is_err() {
            return;
        }
    }
}
