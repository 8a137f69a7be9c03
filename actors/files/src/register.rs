//! How a node reads the index and has it changed.

use std::sync::Arc;
use std::time::Duration;

use nbos_mesh::{Mesh, NodeName};
use tokio::time::Instant;

use crate::index::{Put, Taken};
use crate::mirror::Mirror;
use crate::registrar::{FilesReply, FilesRequest, PATH};

/// One control node's time to answer.
const ASK_WITHIN: Duration = Duration::from_millis(2_500);

/// A cell's end waits so long for the control nodes; an election takes a second.
const PUT_WITHIN: Duration = Duration::from_secs(10);

/// Pause after all control nodes were asked in vain.
const PAUSE: Duration = Duration::from_millis(50);

/// Cheap to clone.
#[derive(Clone)]
pub struct Register {
    mesh: Mesh,
    /// This node first if it is one of them.
    control: Arc<[NodeName]>,
    pub(crate) mirror: Arc<Mirror>,
}

impl Register {
    /// On a control node, [`crate::Machine`] keeps the copy of the index; another node follows the control nodes from now on.
    pub fn new(mesh: Mesh, mut control: Vec<NodeName>) -> Self {
        let local = mesh.local().clone();
        control.sort_by_key(|node| (*node != local, node.clone()));
        let is_control = control.first() == Some(&local);
        let register = Self {
            mesh,
            control: control.into(),
            mirror: Arc::default(),
        };
        if !is_control {
            tokio::spawn(register.clone().follow());
        }
        register
    }

    /// Has the control nodes take changes in. An error says why none of them could.
    pub(crate) async fn put(&self, put: Put) -> Result<Taken, String> {
        let request = FilesRequest::Put(put);
        let deadline = Instant::now() + PUT_WITHIN;
        loop {
            let why = match self.ask(&request).await {
                Ok(FilesReply::Taken(taken)) => return Ok(taken),
                Ok(_) => "the node's answer does not match the request".to_owned(),
                Err(why) => why,
            };
            if Instant::now() + PAUSE >= deadline {
                return Err(why);
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn follow(self) {
        loop {
            let version = self.mirror.read().version();
            let asked = Instant::now();
            match self.ask(&FilesRequest::Watch { version }).await {
                Ok(FilesReply::News(news)) => self.mirror.change(|index| index.learn(news)),
                Ok(_) => {}
                Err(why) => tracing::debug!(why, "the index of files is not followed"),
            }
            // An answer without news takes its time. After an answer that comes at once this node would ask again and again.
            if self.mirror.read().version() == version && asked.elapsed() < PAUSE {
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    /// One round over the control nodes.
    async fn ask(&self, request: &FilesRequest) -> Result<FilesReply, String> {
        let mut why = "there are no control nodes".to_owned();
        for node in self.control.iter() {
            match self.mesh.ask(node, PATH, request, ASK_WITHIN).await {
                Ok(FilesReply::TryAgain { why: reason }) => why = reason,
                Ok(FilesReply::Large(parcel)) => match parcel.fetch(&self.mesh, node).await {
                    Ok(reply) => return Ok(reply),
                    Err(reason) => why = reason,
                },
                Ok(reply) => return Ok(reply),
                Err(error) => why = format!("{node}: {error}"),
            }
        }
        Err(why)
    }
}
