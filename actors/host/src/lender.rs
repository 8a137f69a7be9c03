//! Whether this host may lend its real GPUs: no other node lends one of them, and its kernels can start CUDA.

use std::time::Duration;

use futures_util::future::join_all;
use nbos_control::ControlHandle;
use nbos_gpu::{Claim, Gpus, lent_twice};
use nbos_mesh::{Mesh, PeerState};
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{HOST_PATH, HostReply, HostRequest, Refusal};

/// A host that does not answer is asked so often. If it is down, it asks this one when it starts.
const ATTEMPTS: u32 = 10;
const PAUSE: Duration = Duration::from_secs(1);
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// A node keeps this for as long as it lends.
pub struct Lender {
    mesh: Mesh,
    control: ControlHandle,
    gpus: Gpus,
    _claim: Claim,
}

impl Lender {
    /// Checks what this machine can tell by itself. `is_isolated`: kernels run under accounts of their own.
    ///
    /// # Errors
    /// `NB0718`, `NB0719`.
    pub async fn check(mesh: &Mesh, control: &ControlHandle, gpus: &Gpus, is_isolated: bool) -> Result<Self, Refusal> {
        let needs_module = is_isolated && gpus.real_uuids().next().is_some();
        if needs_module
            && !tokio::task::spawn_blocking(nbos_isolation::uvm::provide)
                .await
                .unwrap_or(false)
        {
            let why = "/dev/nvidia-uvm is missing, and isolated kernels cannot load its module: run `nvidia-modprobe -u -c=0` as root";
            return Err(ErrorCode::UvmMissing.refusal(why));
        }
        Ok(Self {
            mesh: mesh.clone(),
            control: control.clone(),
            gpus: gpus.clone(),
            _claim: Claim::of(gpus).await?,
        })
    }

    /// Finds another host of the cluster with one of these GPUs: nodes in containers of their own do not see each other's claims. It asks
    /// once this host has registered, so that of two hosts the later one finds the earlier.
    pub async fn find_rival(&self) -> Option<Refusal> {
        let Self { mesh, gpus, .. } = self;
        gpus.real_uuids().next()?;
        let (mut view, own) = (self.control.watch(), mesh.incarnation().0);
        let registered = view.wait_for(|view| view.hosts.get(mesh.local()).is_some_and(|host| host.incarnation == own));
        let earlier = registered.await.ok()?.clone();
        let mut unasked: Vec<_> = earlier.hosts.keys().cloned().collect();
        unasked.retain(|host| host != mesh.local());
        for _ in 0..ATTEMPTS {
            let asks = unasked
                .iter()
                .map(|host| mesh.ask(host, HOST_PATH, &HostRequest::Host, ANSWER_WITHIN));
            for answer in join_all(asks).await {
                let Ok(HostReply::Host(info)) = answer else { continue };
                // A process that has started since finds this host by itself, and only the later one of the two has to end.
                let is_later = matches!(
                    (mesh.peer_state(&info.name), earlier.hosts.get(&info.name)),
                    (PeerState::Up { incarnation }, Some(record)) if incarnation.0 != record.incarnation
                );
                let shared = info
                    .gpus
                    .iter()
                    .find(|gpu| gpus.real_uuids().any(|own| own == gpu.uuid));
                if let Some(gpu) = shared.filter(|_| !is_later) {
                    return Some(lent_twice(&gpu.uuid, &format!("host {}", info.name)));
                }
                unasked.retain(|host| *host != info.name);
            }
            tokio::time::sleep(PAUSE).await;
        }
        None
    }
}
