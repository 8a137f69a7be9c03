//! Finds another host of the cluster that lends one of this host's GPUs. Nodes in containers of their own do not see each other's claims.

use std::time::Duration;

use futures_util::future::join_all;
use nbos_gpu::{Gpus, lent_twice};
use nbos_mesh::Mesh;
use nbos_protocol::{HOST_PATH, HostReply, HostRequest, Refusal};
use nbos_scheduler::ControlHandle;

/// A host that does not answer is asked so often. If it is down, it asks this one when it starts.
const ATTEMPTS: u32 = 10;
const PAUSE: Duration = Duration::from_secs(1);
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// Asks the other hosts once this one has registered, so that of two hosts the later one finds the earlier.
pub async fn find_rival(mesh: Mesh, control: ControlHandle, gpus: Gpus) -> Option<Refusal> {
    gpus.real_uuids().next()?;
    let (mut view, own) = (control.watch(), mesh.incarnation().0);
    let registered = view.wait_for(|view| view.hosts.get(mesh.local()).is_some_and(|host| host.incarnation == own));
    let mut unasked: Vec<_> = registered.await.ok()?.hosts.keys().cloned().collect();
    unasked.retain(|host| host != mesh.local());
    for _ in 0..ATTEMPTS {
        let asks = unasked
            .iter()
            .map(|host| mesh.ask(host, HOST_PATH, &HostRequest::Host, ANSWER_WITHIN));
        for answer in join_all(asks).await {
            let Ok(HostReply::Host(info)) = answer else { continue };
            if let Some(gpu) = info
                .gpus
                .iter()
                .find(|gpu| gpus.real_uuids().any(|own| own == gpu.uuid))
            {
                return Some(lent_twice(&gpu.uuid, &format!("host {}", info.name)));
            }
            unasked.retain(|host| *host != info.name);
        }
        tokio::time::sleep(PAUSE).await;
    }
    None
}
