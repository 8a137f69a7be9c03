//! The connection file that ipykernel binds its sockets from.

use std::path::PathBuf;

use serde_json::json;
use uuid::Uuid;

use crate::process_dir::ProcessDir;

/// The name of the side channel's socket.
pub(crate) const SIDE: &str = "side";

/// Where one process's sockets live.
pub(crate) struct ConnectionFile {
    pub(crate) dir: ProcessDir,
    pub(crate) path: PathBuf,
    pub(crate) key: String,
}

/// The numbers that stand for ports in an `ipc` connection file.
#[derive(Clone, Copy)]
pub(crate) enum Port {
    Shell = 1,
    Iopub = 2,
    Stdin = 3,
    Control = 4,
    Heartbeat = 5,
}

impl ConnectionFile {
    pub(crate) fn create(dir: ProcessDir) -> std::io::Result<Self> {
        let key = Uuid::new_v4().to_string();
        let content = json!({
            "transport": "ipc",
            "ip": dir.path("k"),
            "shell_port": Port::Shell as u32,
            "iopub_port": Port::Iopub as u32,
            "stdin_port": Port::Stdin as u32,
            "control_port": Port::Control as u32,
            "hb_port": Port::Heartbeat as u32,
            "key": key,
            "signature_scheme": "hmac-sha256",
            "kernel_name": "python3",
        });
        let path = dir.write("connection.json", &content)?;
        Ok(Self { dir, path, key })
    }

    pub(crate) fn endpoint(&self, port: Port) -> Result<String, String> {
        let endpoint = self.dir.endpoint(&format!("k-{}", port as u32));
        endpoint.map_err(|error| format!("its sockets cannot be used: {error}"))
    }
}
