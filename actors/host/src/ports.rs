//! Connects the tunnels of gateways to ports on which the processes of a kernel listen, and to no other port.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use nbos_isolation::{Helper, Listener};
use nbos_kernel::{HostServices, ReplicaHandle};
use nbos_mesh::Duplex;
use nbos_protocol::{KernelId, KernelPort, PortReply, Role};
use nbos_supervision::SupervisorHandle;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, sink, split};
use tokio::net::TcpStream;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Connections to all kernels of a host. Each takes two of the node's file descriptors.
const MAX_CONNECTIONS: usize = 2_048;

/// Connections to one kernel. A browser sends up to a hundred requests at once over HTTP/2.
const MAX_OF_KERNEL: usize = 256;

/// A gateway names the port at once, and a replica and a server of this machine answer in milliseconds.
const OPEN_WITHIN: Duration = Duration::from_secs(10);

/// An open connection counts as a use of the session so often. `sleep_after` is a second at least.
const NOTE_EVERY: Duration = Duration::from_millis(500);

struct Ports {
    /// Only the helper can look at isolated processes.
    helper: Option<Helper>,
    replicas: SupervisorHandle,
    free: Mutex<BTreeMap<KernelId, Arc<Semaphore>>>,
}

/// A connection to a server of a kernel.
struct Open {
    server: TcpStream,
    replica: ReplicaHandle,
    reply: PortReply,
    _permit: OwnedSemaphorePermit,
}

pub(crate) async fn serve(services: HostServices, replicas: SupervisorHandle) {
    let socket = services.options.helper.clone();
    let ports = Arc::new(Ports {
        helper: services.options.is_isolated().then_some(Helper { socket }),
        replicas,
        free: Mutex::default(),
    });
    let (mut tunnels, mut tasks) = (services.mesh.tunnels(), JoinSet::new());
    while let Some(tunnel) = tunnels.recv().await {
        while tasks.try_join_next().is_some() {}
        let (ports, has_room) = (Arc::clone(&ports), tasks.len() < MAX_CONNECTIONS);
        if has_room {
            tasks.spawn(async move { ports.answer(tunnel).await });
        }
    }
}

impl Ports {
    async fn answer(&self, mut tunnel: Box<dyn Duplex>) -> io::Result<()> {
        let mut asked = [0; KernelPort::BYTES];
        timeout(OPEN_WITHIN, tunnel.read_exact(&mut asked)).await??;
        let asked = KernelPort::from_bytes(&asked).ok_or(io::ErrorKind::InvalidData)?;
        let opened = timeout(OPEN_WITHIN, self.open(asked)).await?;
        let reply = opened.as_ref().map_or_else(|refusal| *refusal, |open| open.reply);
        tunnel.write_u8(reply as u8).await?;
        tunnel.flush().await?;
        if let Ok(open) = opened {
            relay(tunnel, open).await;
        }
        Ok(())
    }

    async fn open(&self, asked: KernelPort) -> Result<Open, PortReply> {
        let replica = self.replicas.child(&asked.kernel.to_string());
        let replica = ReplicaHandle::from(replica.ok_or(PortReply::Closed)?);
        let permit = self.permit(asked.kernel).await.ok_or(PortReply::Full)?;
        let info = replica.info(OPEN_WITHIN).await.ok_or(PortReply::Closed)?;
        let pid = info.pid.ok_or(PortReply::Closed)?;
        let listener = self.listener(pid, asked.port).await.ok_or(PortReply::Closed)?;
        let server = TcpStream::connect(listener.address).await.or(Err(PortReply::Closed))?;
        // The port may have gone to another program between the look and the connect.
        if self.listener(pid, asked.port).await != Some(listener) || server.set_nodelay(true).is_err() {
            return Err(PortReply::Closed);
        }
        let reply = match info.role {
            Role::Executor => PortReply::OfExecutor,
            Role::Standby | Role::Joining => PortReply::OfStandby,
        };
        Ok(Open {
            server,
            replica,
            reply,
            _permit: permit,
        })
    }

    async fn permit(&self, kernel: KernelId) -> Option<OwnedSemaphorePermit> {
        let mut free = self.free.lock().await;
        free.retain(|_, permits| permits.available_permits() < MAX_OF_KERNEL);
        let permits = free
            .entry(kernel)
            .or_insert_with(|| Arc::new(Semaphore::new(MAX_OF_KERNEL)));
        Arc::clone(permits).try_acquire_owned().ok()
    }

    async fn listener(&self, pid: u32, port: u16) -> Option<Listener> {
        match &self.helper {
            Some(helper) => helper.listener(pid, port).await.ok()?,
            None => tokio::task::spawn_blocking(move || Listener::below(pid, port))
                .await
                .ok()?,
        }
    }
}

/// Returns when the gateway has closed the tunnel, which it does when it has read the server's last byte.
async fn relay(tunnel: Box<dyn Duplex>, mut open: Open) {
    let ((mut from_gateway, mut to_gateway), (mut from_server, mut to_server)) = (split(tunnel), open.server.split());
    let requests = async {
        // A server may answer and close before it has read the whole request.
        if copy(&mut from_gateway, &mut to_server).await.is_err() {
            let _ = copy(&mut from_gateway, &mut sink()).await;
        }
    };
    let answers = async {
        let _ = copy(&mut from_server, &mut to_gateway).await;
        let _ = to_gateway.shutdown().await;
        std::future::pending::<()>().await;
    };
    let uses = async {
        loop {
            open.replica.note_visit();
            tokio::time::sleep(NOTE_EVERY).await;
        }
    };
    tokio::select! {
        biased;
        () = uses => {}
        () = answers => {}
        () = requests => {}
    }
}
