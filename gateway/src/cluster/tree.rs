//! The supervision trees of all nodes, and the restart of what they show.

use std::time::Duration;

use futures_util::future::join_all;
use nbos_protocol::internal::{Coded, ErrorCode};
use nbos_protocol::{NODE_PATH, NodeName, NodeReply, NodeRequest, Refusal, Status, TreeNode};
use nbos_web::Error;

use super::{ANSWER_DOES_NOT_FIT, ASK_HOST_WITHIN, Cluster, unexpected_answer};

impl Cluster {
    /// `GET /api/cluster/tree`: every node's tree below one root.
    pub(crate) async fn tree(&self) -> TreeNode {
        let nodes = self.nodes();
        let children = join_all(nodes.iter().map(async |node| {
            let tree = self.tree_of(node).await;
            tree.unwrap_or_else(|error| TreeNode::unreachable(node.as_str(), error.to_string()))
        }))
        .await;
        TreeNode {
            path: String::new(),
            kind: "cluster".to_owned(),
            node: self.mesh.local().to_string(),
            status: Status::Running,
            restarts: 0,
            started_at: children
                .iter()
                .map(|child| child.started_at)
                .filter(|at| *at > 0)
                .min()
                .unwrap_or_default(),
            last_error: None,
            children,
        }
    }

    /// Restarts what runs at a path of the tree; its first segment is the node.
    pub(crate) async fn restart(&self, path: &str, within: Duration) -> Result<(), Error> {
        let node = path.split('/').next().unwrap_or_default();
        let node = self.nodes().into_iter().find(|known| known.as_str() == node);
        let node = node.ok_or_else(|| Error::NoSuchHost(path.to_owned()))?;
        let request = NodeRequest::Restart { path: path.to_owned() };
        match self.mesh.ask(&node, NODE_PATH, &request, within).await {
            Ok(NodeReply::Done) => Ok(()),
            Ok(NodeReply::Refused(refusal)) => Err(Error::Refused(refusal)),
            Ok(NodeReply::Tree(_)) => Err(unexpected_answer()),
            Err(error) => Err(Error::Refused(error.refusal())),
        }
    }

    async fn tree_of(&self, node: &NodeName) -> Result<TreeNode, Refusal> {
        let asked = self
            .mesh
            .ask(node, NODE_PATH, &NodeRequest::Tree, ASK_HOST_WITHIN)
            .await;
        match asked.map_err(|error| error.refusal())? {
            NodeReply::Tree(tree) => Ok(*tree),
            NodeReply::Refused(refusal) => Err(refusal),
            NodeReply::Done => Err(ErrorCode::UnexpectedAnswer.refusal(ANSWER_DOES_NOT_FIT)),
        }
    }
}
