//! The `[gateway]` table of `cluster.toml`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use serde::Deserialize;

use crate::tls::Tls;

/// Every key has a default; an unknown key is an error.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// The number of threads that serve HTTP and WebSockets.
    pub workers: usize,
    /// The value of `Access-Control-Allow-Origin`. Pages of other origins must still send the token, because the login
    /// cookie counts only for the gateway's own pages.
    pub allow_origin: String,
    /// With this table, the gateway serves HTTPS instead of HTTP.
    pub tls: Option<Tls>,
    /// Whether users' tokens are accepted from other machines without TLS. Set it only if a proxy or a private network
    /// protects the connections.
    pub plain_http: bool,
    /// Whether the gateway serves JupyterLab, which it downloads at its first start. With `false` it serves only the
    /// API.
    pub lab: bool,
    /// Whether the holder of the cluster's own token may open terminals on the gateway's machine.
    pub terminals: bool,
    /// The command line that the kernelspec shows. It does not change how kernels start.
    pub kernel_argv: Vec<String>,
    /// The most kernels that the cluster may have. 0 means no limit.
    pub max_kernels: usize,
    /// The largest WebSocket message that a client may send, in bytes.
    pub max_message_bytes: usize,
    /// The largest body of a REST request, in bytes, except for saved files.
    pub max_body_bytes: usize,
    /// The directory whose notebooks and files clients see. Default: the directory in which the node was started.
    pub notebooks: Option<PathBuf>,
    /// The largest notebook or file that is opened or saved in one piece, in bytes. Downloads have no limit.
    pub max_contents_bytes: usize,
    /// Whether deleted files go to the trash of the gateway's account. With `false` they are gone at once, and only
    /// empty directories can be deleted.
    pub trash: bool,
    /// The bytes of output that may wait for one slow client. Above this, stream output is dropped with a notice. At
    /// twice this size, the connection is closed.
    pub client_queue_bytes: usize,
    /// The bytes of output that are kept for a disconnected client, in case it returns with the same session id.
    pub kept_bytes: usize,
    /// For how many seconds output is kept for a disconnected client.
    pub kept_seconds: u64,
    /// The most unanswered requests of one kernel.
    pub max_pending: usize,
    /// The most bytes that the unanswered requests of one kernel may have together.
    pub max_pending_bytes: usize,
    /// How many seconds a cell waits for a replica to take it. After that it fails with NB0511.
    pub execute_patience_seconds: u64,
    /// The seconds between WebSocket pings.
    pub ping_seconds: u64,
    /// Kernelspecs beside the cluster's own Python, by name, with what front ends show. The node takes them from `[environments]`.
    #[serde(skip)]
    pub kernelspecs: BTreeMap<String, String>,
    /// Where the Python of kernels keeps the pictures of its kernelspec, as ipykernel installs them.
    #[serde(skip)]
    pub logos: Option<PathBuf>,
    /// After this many seconds without an answer to a ping, the connection is closed.
    pub pong_timeout_seconds: u64,
}

impl Default for Options {
    fn default() -> Self {
        const MIB: usize = 1024 * 1024;
        Self {
            workers: 2,
            allow_origin: "*".to_owned(),
            tls: None,
            plain_http: false,
            lab: true,
            terminals: false,
            kernel_argv: ["python3", "-m", "nbos_kernel", "-f", "{connection_file}"]
                .map(str::to_owned)
                .to_vec(),
            max_kernels: 0,
            max_message_bytes: 64 * MIB,
            max_body_bytes: MIB,
            notebooks: None,
            max_contents_bytes: 512 * MIB,
            trash: true,
            client_queue_bytes: 64 * MIB,
            kept_bytes: 8 * MIB,
            kept_seconds: 120,
            max_pending: 1_024,
            max_pending_bytes: 128 * MIB,
            execute_patience_seconds: 60,
            ping_seconds: 30,
            pong_timeout_seconds: 90,
            kernelspecs: BTreeMap::new(),
            logos: None,
        }
    }
}

impl Options {
    /// Whether people's tokens may come from other machines.
    pub fn is_protected(&self) -> bool {
        self.tls.is_some() || self.plain_http
    }

    pub(crate) fn kept_for(&self) -> Duration {
        Duration::from_secs(self.kept_seconds)
    }

    pub(crate) fn execute_patience(&self) -> Duration {
        Duration::from_secs(self.execute_patience_seconds)
    }

    pub(crate) fn ping_interval(&self) -> Duration {
        Duration::from_secs(self.ping_seconds.max(1))
    }

    pub(crate) fn pong_timeout(&self) -> Duration {
        Duration::from_secs(self.pong_timeout_seconds.max(1))
    }
}
