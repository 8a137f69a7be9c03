//! Answers for the index on a control node.

use futures_util::future::BoxFuture;
use nbos_consensus::service::{AGREE_WITHIN, Answer, Handler, WATCH_PATIENCE, read};
use nbos_consensus::{Group, stored};
use nbos_mesh::Mesh;
use nbos_mesh::codec::to_bytes;
use nbos_protocol::Level;
use serde::{Deserialize, Serialize};

use crate::client::IndexClient;
use crate::index::Put;
use crate::machine::{FORMAT, RESERVE_FORMAT};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum FilesRequest {
    /// Takes changes of files in; answered with `Taken`.
    Put(Put),
    /// Answered with `News` as soon as there are changes after this version, or when there were none for a while.
    Watch { version: u64 },
    /// Answered with a version that has all acknowledged changes. From `Level::GAPS` on.
    Version,
}

/// The service of the index.
pub struct IndexService;

nbos_consensus::named_service!(IndexService, Arguments);

#[derive(Clone)]
pub struct Arguments {
    pub mesh: Mesh,
    pub group: Group,
    pub register: IndexClient,
}

impl Handler for Arguments {
    const PATH: &str = "files";

    fn replica(&self) -> (&Mesh, &Group) {
        (&self.mesh, &self.group)
    }

    fn answer<'a>(&'a self, request: &'a [u8]) -> BoxFuture<'a, Answer> {
        Box::pin(async move {
            match read(request)? {
                FilesRequest::Put(put) => {
                    let has_reserve = self.mesh.levels().oldest >= Level::GAPS;
                    let command = stored::encode(if has_reserve { RESERVE_FORMAT } else { FORMAT }, &put);
                    Ok(self.group.propose(command, AGREE_WITHIN).await?)
                }
                FilesRequest::Version => {
                    self.group.linearize(AGREE_WITHIN).await?;
                    Ok(to_bytes(&self.register.mirror.read().version()))
                }
                FilesRequest::Watch { version } => {
                    let mirror = &self.register.mirror;
                    mirror.reach(version + 1, WATCH_PATIENCE).await;
                    Ok(to_bytes(&mirror.read().news(version)))
                }
            }
        })
    }
}
