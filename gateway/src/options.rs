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
    /// Threads that serve HTTP and WebSockets.
    pub workers: usize,
    /// Value of `Access-Control-Allow-Origin`. Pages of other origins must show the token: the login cookie is good
    /// for the gateway's own pages alone.
    pub allow_origin: String,
    /// Serve HTTPS instead of HTTP.
    pub tls: Option<Tls>,
    /// People's tokens may come from other machines without TLS, because a proxy or a private network protects them.
    pub plain_http: bool,
    /// Serve JupyterLab's pages to browsers.
    pub lab: bool,
    /// The holder of the cluster's token may open shells on the gateway's machine.
    pub terminals: bool,
    /// Command line shown in the kernelspec; the replicas start their own.
    pub kernel_argv: Vec<String>,
    /// Refuse new kernels above this number; 0 means no limit.
    pub max_kernels: usize,
    /// Largest WebSocket message taken from a client. jupyter_server was seen to take a 5 MB cell; widgets send more.
    pub max_message_bytes: usize,
    /// Largest body of a REST request. They are small JSON objects.
    pub max_body_bytes: usize,
    /// Directory whose files are served; the one in which the node was started otherwise.
    pub notebooks: Option<PathBuf>,
    /// Largest notebook or other file that is shown or saved in one piece (jupyter_server's default). Downloads have no limit.
    pub max_contents_bytes: usize,
    /// Whether deleted files go to the account's trash, as in jupyter_server.
    pub trash: bool,
    /// Output waiting for one client before stream output is dropped with a notice; twice this closes the connection.
    pub client_queue_bytes: usize,
    /// Output kept for a client whose connection is gone and may come back with the same session id.
    pub kept_bytes: usize,
    /// How long that is kept.
    pub kept_seconds: u64,
    /// Requests of one kernel that wait for the executor or its reply.
    pub max_pending: usize,
    /// Bytes of those requests.
    pub max_pending_bytes: usize,
    /// How long a cell waits for a replica that takes it before the client is told `KernelUnreachable`.
    pub execute_patience_seconds: u64,
    /// Interval of WebSocket pings (jupyter_server's default).
    pub ping_seconds: u64,
    /// Kernelspecs beside the cluster's own Python, by name, with what front ends show. The node takes them from `[environments]`.
    #[serde(skip)]
    pub kernelspecs: BTreeMap<String, String>,
    /// Where the Python of kernels keeps the pictures of its kernelspec, as ipykernel installs them.
    #[serde(skip)]
    pub logos: Option<PathBuf>,
    /// A connection without a pong for this long is closed (three pings).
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
