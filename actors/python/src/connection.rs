//! The connection file that tells a kernel process where to bind its sockets.

use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::path::PathBuf;
use std::time::Duration;

use serde_json::json;
use tokio::net::TcpStream;
use uuid::Uuid;

use crate::process_dir::ProcessDir;

/// Between two attempts to reach a process that does not listen yet.
const DIAL_PAUSE: Duration = Duration::from_millis(40);

/// The addresses and the key of one process. The file goes with its directory.
#[non_exhaustive]
pub struct ConnectionFile {
    pub dir: ProcessDir,
    pub path: PathBuf,
    pub(crate) key: String,
    /// Of shell, iopub, stdin, control and heartbeat.
    pub(crate) ports: [u16; 5],
    transport: Transport,
}

/// The kind of sockets that a process is to bind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Transport {
    /// Files in its directory, which no other account can open.
    Ipc,
    /// Ports of the loopback interface. The key keeps other accounts from sending code, but not from reading outputs.
    Tcp,
}

impl ConnectionFile {
    pub fn create(dir: ProcessDir, kernel_name: &str, transport: Transport) -> io::Result<Self> {
        let (scheme, ip, ports) = match transport {
            Transport::Ipc => ("ipc", dir.path("k"), [1, 2, 3, 4, 5]),
            Transport::Tcp => ("tcp", "127.0.0.1".into(), free_ports()?),
        };
        let key = Uuid::new_v4().to_string();
        let [shell, iopub, stdin, control, heartbeat] = ports;
        let content = json!({
            "transport": scheme, "ip": ip, "key": key, "signature_scheme": "hmac-sha256", "kernel_name": kernel_name,
            "shell_port": shell, "iopub_port": iopub, "stdin_port": stdin, "control_port": control, "hb_port": heartbeat,
        });
        Ok(Self {
            path: dir.write("connection.json", &content)?,
            dir,
            key,
            ports,
            transport,
        })
    }

    /// The endpoint of a port, once the process listens there: ZMQ's own attempts become rare while a slow kernel starts.
    pub(crate) async fn endpoint(&self, port: u16) -> io::Result<String> {
        loop {
            match self.transport {
                // Jupyter joins path and port with a dash; a kernel that was written for TCP uses a colon.
                Transport::Ipc => {
                    for joint in ['-', ':'] {
                        match self.dir.endpoint(&format!("k{joint}{port}")) {
                            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                            found => return found,
                        }
                    }
                }
                Transport::Tcp => {
                    if TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.is_ok() {
                        return Ok(format!("tcp://127.0.0.1:{port}"));
                    }
                }
            }
            tokio::time::sleep(DIAL_PAUSE).await;
        }
    }
}

/// The ports are free at this moment. A process that finds one taken ends, and is started again with others.
fn free_ports() -> io::Result<[u16; 5]> {
    let (mut ports, mut held) = ([0; 5], Vec::new());
    for port in &mut ports {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        *port = listener.local_addr()?.port();
        held.push(listener);
    }
    Ok(ports)
}
