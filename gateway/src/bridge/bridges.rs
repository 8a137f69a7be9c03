//! The bridges of this gateway, by kernel.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use nbos_protocol::KernelId;
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::time::now_us;
use nbos_supervision::{ChildSpec, Restart, SupervisorHandle};
use nbos_web::Error;
use parking_lot::Mutex;
use ractor::ActorStatus;
use tokio::sync::oneshot;

use super::actor::{Bridge, BridgeContext, BridgeRef, Message};
use super::event::{ClientId, SocketId};
use super::queue::ClientQueue;

/// A bridge answers `Attach` from memory.
const ATTACH_WITHIN: Duration = Duration::from_secs(2);

/// A bridge may end between being found and being asked; a second one is started then.
const ATTEMPTS: u32 = 3;

/// The connection of a new socket to its bridge.
pub(crate) struct Attached {
    pub(crate) client: ClientId,
    pub(crate) socket: SocketId,
    pub(crate) bridge: BridgeRef,
    pub(crate) queue: Arc<ClientQueue>,
}

/// The bridges that run. Each enters by itself, and clears away those that have ended.
#[derive(Default)]
pub(crate) struct Registry {
    bridges: Mutex<BTreeMap<KernelId, BridgeRef>>,
}

pub(crate) struct Bridges {
    context: BridgeContext,
    supervisor: SupervisorHandle,
    starting: tokio::sync::Mutex<()>,
    ids: AtomicU64,
    /// Each open socket of a kernel holds a clone. The executor counts those of all gateways, but learns of a new one later than its client.
    sockets: Mutex<BTreeMap<KernelId, Weak<()>>>,
}

impl Registry {
    pub(super) fn started(&self, kernel: KernelId, bridge: BridgeRef) {
        let mut bridges = self.bridges.lock();
        bridges.retain(|_, bridge| is_running(bridge));
        bridges.insert(kernel, bridge);
    }

    pub(crate) fn get(&self, kernel: KernelId) -> Option<BridgeRef> {
        self.bridges.lock().get(&kernel).cloned().filter(is_running)
    }

    pub(crate) fn all(&self) -> Vec<BridgeRef> {
        let bridges = self.bridges.lock();
        bridges.values().filter(|bridge| is_running(bridge)).cloned().collect()
    }
}

fn is_running(bridge: &BridgeRef) -> bool {
    bridge.0.get_status() < ActorStatus::Stopping
}

impl Bridges {
    pub(crate) fn new(context: BridgeContext, supervisor: SupervisorHandle) -> Self {
        // The id of a client without a session must differ from all that an earlier process of this node gave out: a late reply would reach a
        // stranger.
        let ids = AtomicU64::new(now_us());
        Self {
            context,
            supervisor,
            starting: tokio::sync::Mutex::default(),
            ids,
            sockets: Mutex::default(),
        }
    }

    pub(crate) fn registry(&self) -> &Arc<Registry> {
        &self.context.registry
    }

    /// A socket counts until it drops this value.
    pub(crate) fn count_socket(&self, kernel: KernelId) -> Arc<()> {
        let mut sockets = self.sockets.lock();
        sockets.retain(|_, open| open.strong_count() > 0);
        let open = sockets.get(&kernel).and_then(Weak::upgrade).unwrap_or_default();
        sockets.insert(kernel, Arc::downgrade(&open));
        open
    }

    /// The open sockets of a kernel at this gateway.
    pub(crate) fn sockets(&self, kernel: KernelId) -> u64 {
        self.sockets.lock().get(&kernel).map_or(0, Weak::strong_count) as u64
    }

    /// Connects a new socket with the bridge of its kernel, which is started if need be.
    pub(crate) async fn attach(&self, kernel: KernelId, session: &str) -> Result<Attached, Error> {
        for _ in 0..ATTEMPTS {
            let bridge = self.get_or_start(kernel).await?;
            let fresh = ClientId::of(session).unwrap_or_else(|| ClientId(self.next_id()));
            let socket = SocketId(self.next_id());
            let (reply, attached) = oneshot::channel();
            let sent = bridge.0.cast(Message::Attach {
                session: session.to_owned(),
                fresh,
                socket,
                reply,
            });
            if sent.is_ok()
                && let Ok(Ok(attached)) = tokio::time::timeout(ATTACH_WITHIN, attached).await
            {
                return Ok(attached);
            }
        }
        Err(Error::KernelUnreachable {
            kernel: kernel.to_string(),
            waited: ATTACH_WITHIN,
        })
    }

    async fn get_or_start(&self, kernel: KernelId) -> Result<BridgeRef, Error> {
        if let Some(bridge) = self.context.registry.get(kernel) {
            return Ok(bridge);
        }
        let _one_at_a_time = self.starting.lock().await;
        if let Some(bridge) = self.context.registry.get(kernel) {
            return Ok(bridge);
        }
        let failed = |why: &dyn ToString| Error::Refused(ErrorCode::KernelUnreachable.refusal(why.to_string()));
        let (name, context) = (format!("bridge-{kernel}"), self.context.clone());
        // A bridge keeps what it has not delivered in memory: a fresh one could not go on where it ended, so clients connect
        // again instead.
        let spec = ChildSpec::actor(name.clone(), "bridge", Restart::Temporary, || Bridge, (kernel, context));
        self.supervisor.remove(&name).await.map_err(|error| failed(&error))?;
        self.supervisor.add(spec).await.map_err(|error| failed(&error))?;
        let started = self.context.registry.get(kernel);
        started.ok_or_else(|| failed(&"the bridge ended at once"))
    }

    fn next_id(&self) -> u64 {
        self.ids.fetch_add(1, Ordering::Relaxed)
    }
}
