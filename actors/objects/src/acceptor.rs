//! Accepts bulk connections from peers, and serves each on a thread of its own.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use nbos_mesh::{Channel, Mesh};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use crate::serve;
use crate::store::Store;
use crate::wire::PURPOSE;

/// Most connections that have not yet proved that they know the mesh secret.
const MAX_STRANGERS: usize = 32;
/// Most connections in all: two that push and a few that fetch, for each of some dozen peers.
const MAX_CONNECTIONS: usize = 128;
/// Pause after a failed accept, which most likely means that no file descriptor is left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub(crate) struct Acceptor {
    listener: TcpListener,
    mesh: Mesh,
    store: Arc<Store>,
    strangers: Arc<Semaphore>,
    connections: Arc<Semaphore>,
}

impl Acceptor {
    /// Binds the port on the address of the mesh. With port 0 the system chooses one.
    pub(crate) async fn open(mesh: &Mesh, port: u16, store: Arc<Store>) -> io::Result<Self> {
        let address = SocketAddr::new(mesh.address()?.ip(), port);
        Ok(Self {
            listener: TcpListener::bind(address).await?,
            mesh: mesh.clone(),
            store,
            strangers: Arc::new(Semaphore::new(MAX_STRANGERS)),
            connections: Arc::new(Semaphore::new(MAX_CONNECTIONS)),
        })
    }

    pub(crate) fn port(&self) -> io::Result<u16> {
        Ok(self.listener.local_addr()?.port())
    }

    /// Accepts connections for ever. They end when this future is dropped, and their peers make them again.
    pub(crate) async fn run(self: Arc<Self>) {
        let ended = CancellationToken::new();
        let _ends = ended.clone().drop_guard();
        loop {
            match self.listener.accept().await {
                Ok((stream, from)) => self.accept(stream, from, ended.clone()),
                Err(error) => {
                    tracing::warn!(%error, "bulk port cannot accept");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    fn accept(self: &Arc<Self>, stream: TcpStream, from: SocketAddr, ended: CancellationToken) {
        // Beyond the limits the connection is dropped at once, and the peer tries again.
        let Ok(stranger) = Arc::clone(&self.strangers).try_acquire_owned() else {
            return;
        };
        let Ok(connection) = Arc::clone(&self.connections).try_acquire_owned() else {
            tracing::warn!(%from, "bulk connection refused, there are too many");
            return;
        };
        let acceptor = Arc::clone(self);
        nbos_supervision::spawn(ended.clone().run_until_cancelled_owned(async move {
            let accepted = acceptor.mesh.accept_channel(stream, PURPOSE).await;
            drop(stranger);
            match accepted {
                Ok(channel) => acceptor.serve(channel, connection, ended),
                Err(error) => tracing::debug!(%from, code = %error.code, %error, "bulk connection refused"),
            }
        }));
    }

    fn serve(&self, channel: Channel, permit: OwnedSemaphorePermit, ended: CancellationToken) {
        let (store, runtime) = (Arc::clone(&self.store), Handle::current());
        let Channel { peer, stream } = channel;
        let serving = move || {
            let broken = runtime.block_on(ended.run_until_cancelled(serve::connection(store, peer.clone(), stream)));
            if let Some(reason) = broken {
                tracing::debug!(%peer, %reason, "bulk connection ended");
            }
            drop(permit);
        };
        let thread = std::thread::Builder::new().name("objects-bulk".to_owned());
        if let Err(error) = thread.spawn(serving) {
            tracing::warn!(%error, "bulk connection refused, no thread can be started");
        }
    }
}
