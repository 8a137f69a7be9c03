//! The path of a kernel's replica, and the values in its requests and replies.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{JupyterMessage, KernelId, NodeName};

/// Mesh path of a kernel's replica on any host: a host has at most one replica of a kernel (invariant 1).
pub fn replica_path(kernel: KernelId) -> String {
    format!("kernel/{kernel}")
}

/// A gateway renews its subscription this often; also how soon a lost event is noticed.
pub const SUBSCRIPTION_RENEWAL: Duration = Duration::from_millis(1_000);

/// A replica forgets a gateway that has not renewed for this long.
pub const SUBSCRIPTION_LEASE: Duration = Duration::from_millis(5_000);

/// The Jupyter channel a message travels on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Channel {
    Shell,
    Control,
    Stdin,
    Iopub,
}

impl Channel {
    pub fn name(self) -> &'static str {
        match self {
            Self::Shell => "shell",
            Self::Control => "control",
            Self::Stdin => "stdin",
            Self::Iopub => "iopub",
        }
    }

    /// The channel with this name.
    pub fn parse(name: &str) -> Option<Self> {
        [Self::Shell, Self::Control, Self::Stdin, Self::Iopub]
            .into_iter()
            .find(|channel| channel.name() == name)
    }
}

/// The client that a request came from; replies and `input_request`s go back to it alone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Origin {
    pub gateway: NodeName,
    /// The same for a Jupyter session at every gateway, and after each of its connections.
    pub connection: u64,
}

/// A client with an open connection at a gateway.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listener {
    /// As in [`Origin`].
    pub connection: u64,
    /// Its Jupyter session; empty when it named none.
    pub session: String,
    /// The gateway does not know it yet. It may have had another gateway, or an earlier process of this one: the executor tells it again
    /// what it may have missed since.
    pub is_new: bool,
}

/// What a cell has shown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShownCell {
    /// Of its request, with the id of the notebook's cell as `cellId` where the front end has said it.
    pub header: Bytes,
    /// Iopub messages in order.
    pub outputs: Vec<JupyterMessage>,
    /// Whether these are all.
    pub is_whole: bool,
    /// None while it runs or waits.
    pub reply: Option<JupyterMessage>,
}

/// What is known of replicas that are made voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Known {
    /// Nothing: they have to have the log first.
    Nothing,
    /// They voted before and never lost what they had.
    HasVoted,
}
