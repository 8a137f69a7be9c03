//! Where one process and its node find each other: a connection file, and free ports of this machine or sockets in files.

use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nbos_python::{Enclosure, ProcessDir};
use serde_json::json;
use tokio::net::TcpStream;
use uuid::Uuid;

/// Between two attempts to reach a process that does not listen yet.
const DIAL_PAUSE: Duration = Duration::from_millis(40);

/// A private directory of one process. It goes with the process.
pub(crate) struct Place {
    pub(crate) dir: ProcessDir,
    pub(crate) file: PathBuf,
    pub(crate) key: String,
    pub(crate) ports: Ports,
    is_in_files: bool,
}

#[derive(Clone, Copy)]
pub(crate) struct Ports {
    pub(crate) shell: u16,
    pub(crate) iopub: u16,
    pub(crate) stdin: u16,
    pub(crate) control: u16,
    pub(crate) heartbeat: u16,
}

impl Place {
    /// TCP, since not every kernel can use sockets in files. An isolated kernel has to: the key keeps others from sending it code, but any
    /// account could subscribe to its outputs at a port.
    pub(crate) fn make(below: &Path, kernel_name: &str, enclosure: Option<&Arc<Enclosure>>) -> io::Result<Self> {
        let (dir, is_in_files) = (ProcessDir::create(below, enclosure)?, enclosure.is_some());
        let (key, ports) = (Uuid::new_v4().to_string(), Ports::free()?);
        let (transport, ip) = if is_in_files {
            ("ipc", dir.path("k").display().to_string())
        } else {
            ("tcp", "127.0.0.1".to_owned())
        };
        let content = json!({
            "transport": transport, "ip": ip, "key": key, "signature_scheme": "hmac-sha256", "kernel_name": kernel_name,
            "shell_port": ports.shell, "iopub_port": ports.iopub, "stdin_port": ports.stdin,
            "control_port": ports.control, "hb_port": ports.heartbeat,
        });
        let file = dir.write("connection.json", &content)?;
        Ok(Self {
            dir,
            file,
            key,
            ports,
            is_in_files,
        })
    }

    /// The endpoint of a port, once the process listens there: ZMQ's own attempts become rare while a slow kernel starts.
    pub(crate) async fn endpoint(&self, port: u16) -> String {
        loop {
            let found = if self.is_in_files {
                // Jupyter joins path and port with a dash; a kernel that was written for TCP uses a colon.
                ['-', ':']
                    .iter()
                    .find_map(|joint| self.dir.endpoint(&format!("k{joint}{port}")).ok())
            } else {
                let dialled = TcpStream::connect(("127.0.0.1", port)).await;
                dialled.ok().map(|_| format!("tcp://127.0.0.1:{port}"))
            };
            match found {
                Some(endpoint) => return endpoint,
                None => tokio::time::sleep(DIAL_PAUSE).await,
            }
        }
    }
}

impl Ports {
    /// Free at this moment. A process that finds one taken ends, and is started again with others.
    fn free() -> io::Result<Self> {
        let listeners = [0; 5].map(|port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port)));
        let mut ports = [0; 5];
        for (port, listener) in ports.iter_mut().zip(&listeners) {
            *port = match listener {
                Ok(listener) => listener.local_addr()?.port(),
                Err(error) => return Err(io::Error::new(error.kind(), error.to_string())),
            };
        }
        let [shell, iopub, stdin, control, heartbeat] = ports;
        Ok(Self {
            shell,
            iopub,
            stdin,
            control,
            heartbeat,
        })
    }
}
