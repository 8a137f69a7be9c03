//! Asks the control nodes for a replicated service, one after the other, until one of them answers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nbos_mesh::{Mesh, NodeName, PeerState, codec};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::group::Group;
use crate::parcel::Parcel;

/// One control node's time to answer: longer than an election, so that a write under way is seldom asked for twice.
const ASK_WITHIN: Duration = Duration::from_millis(2_500);

/// Pause after all control nodes were asked in vain.
const PAUSE: Duration = Duration::from_millis(50);

/// A node's way to a [`Service`](crate::service::Service). Cheap to clone. Each error says why the last control node did not answer.
#[derive(Clone)]
pub struct Client {
    mesh: Mesh,
    path: &'static str,
    nodes: Arc<[NodeName]>,
}

/// An answer as it travels.
#[derive(Serialize, Deserialize)]
pub(crate) enum Packed {
    Whole(Bytes),
    /// Stands for an answer that is too large for one message. None while too many such answers wait.
    Large(Option<Parcel>),
}

impl Packed {
    pub(crate) fn encode(group: &Group, answer: Bytes) -> Bytes {
        group.pack(&Self::Whole(answer), Self::Large)
    }
}

impl Client {
    /// The client of the service at `path`. It asks these control nodes until the cluster changes them.
    pub fn new(mesh: Mesh, path: &'static str, nodes: Vec<NodeName>) -> Self {
        let nodes = nodes.into();
        Self { mesh, path, nodes }
    }

    /// The client of another service of the same control nodes.
    pub fn of(&self, path: &'static str) -> Self {
        Self { path, ..self.clone() }
    }

    pub fn mesh(&self) -> &Mesh {
        &self.mesh
    }

    /// The control nodes in the order in which they are asked: this node first if it is one of them.
    pub fn nodes(&self) -> Vec<NodeName> {
        let mut nodes = self.mesh.control_nodes(&self.nodes);
        nodes.sort_by_key(|node| (node != self.mesh.local(), node.clone()));
        nodes
    }

    /// One round over the control nodes. The request may reach several of them, so the service must recognise a repeated one.
    pub async fn ask<A: DeserializeOwned>(&self, request: &impl Serialize) -> Result<A, String> {
        let body = codec::to_bytes(request);
        let mut why = "there are no control nodes".to_owned();
        let mut nodes = self.nodes();
        // A node that hangs would cost each request its whole time to answer.
        nodes.sort_by_cached_key(|node| matches!(self.mesh.peer_state(node), PeerState::Suspected));
        for node in &nodes {
            match self.call(node, body.clone()).await {
                Ok(answer) => return codec::decode_any_size(&answer).map_err(|error| error.to_string()),
                Err(reason) => why = reason,
            }
        }
        Err(why)
    }

    /// As [`Self::ask`], with further rounds until the deadline.
    pub async fn ask_until<A: DeserializeOwned>(
        &self,
        request: &impl Serialize,
        deadline: Instant,
    ) -> Result<A, String> {
        loop {
            match self.ask(request).await {
                Err(_) if Instant::now() + PAUSE < deadline => {}
                answer => return answer,
            }
            sleep(PAUSE).await;
        }
    }

    /// Tells every control node, without waiting for an answer.
    pub fn tell(&self, request: &impl Serialize) {
        let body = codec::to_bytes(request);
        for node in &self.nodes() {
            if let Err(error) = self.mesh.cast(node, self.path, body.clone()) {
                tracing::debug!(%error, %node, service = self.path, "control node not told");
            }
        }
    }

    /// Keeps a copy of the service's state on a node without a replica, and never returns. `request` asks for what the copy lacks; `learn`
    /// takes the answer in and says whether it had news.
    pub async fn follow<Q: Serialize, A: DeserializeOwned>(&self, request: impl Fn() -> Q, learn: impl Fn(A) -> bool) {
        loop {
            let asked = Instant::now();
            let has_news = self.ask(&request()).await.map(&learn).unwrap_or_else(|why| {
                tracing::debug!(why, service = self.path, "state not followed");
                false
            });
            // An answer without news takes its time. After an answer that comes at once this node would ask again and again.
            if !has_news && asked.elapsed() < PAUSE {
                sleep(PAUSE).await;
            }
        }
    }

    async fn call(&self, node: &NodeName, body: Bytes) -> Result<Bytes, String> {
        let answer = self.mesh.call(node, self.path, body, ASK_WITHIN).await;
        let answer = answer.map_err(|error| match error {
            nbos_mesh::Error::Remote(refusal) => refusal.message,
            error => format!("{node}: {error}"),
        })?;
        let mut packed = codec::decode(&answer).map_err(|error| error.to_string())?;
        if let Packed::Large(Some(parcel)) = packed {
            packed = parcel.fetch(&self.mesh, node).await?;
        }
        match packed {
            Packed::Whole(answer) => Ok(answer),
            Packed::Large(_) => Err("too many large answers at once".to_owned()),
        }
    }
}
