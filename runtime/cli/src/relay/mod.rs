//! A replicated kernel as a local one: any Jupyter client on this machine talks ZMQ to this process, and this process to a gateway.

mod messages;
mod orphan;
mod pending;
mod sockets;
pub(crate) mod spec;

use std::path::Path;

use anyhow::Context;
use tokio::signal::unix::{SignalKind, signal};

use self::messages::Relay;
use self::orphan::Orphan;
use self::sockets::Sockets;
use crate::client::{Client, StartOptions};

/// Starts a kernel of this kernelspec in the cluster and serves it at the sockets of the connection file, until a client shuts it down or
/// the program that started this process ends it. The kernel ends with it.
pub(crate) async fn serve(
    client: &Client,
    kernelspec: &str,
    options: &StartOptions,
    file: &Path,
) -> anyhow::Result<()> {
    let sockets = Sockets::bind(file).await?;
    let orphan = Orphan::beside(file);
    // A process that was killed could not end its kernel; a client that restarts it wants an empty one.
    orphan.end(client).await;
    let kernel = client
        .start_kernel_of(kernelspec, options)
        .await
        .context("cannot start a kernel")?;
    orphan.note(&kernel.id);
    let mut terminated = signal(SignalKind::terminate())?;
    let mut interrupted = signal(SignalKind::interrupt())?;
    let served = async {
        let mut relay = Relay::open(client, &kernel.id, sockets).await?;
        relay.run().await
    };
    // One look at the parent's id, before it can end: afterwards this process has another parent.
    let orphaned = parent_ended();
    tokio::pin!(served, orphaned);
    let ended = loop {
        tokio::select! {
            ended = &mut served => break ended,
            _ = terminated.recv() => break Ok(()),
            () = &mut orphaned => break Ok(()),
            // Clients that send no `interrupt_request` send this signal.
            _ = interrupted.recv() => {
                if let Err(error) = client.interrupt(&kernel.id).await {
                    tracing::warn!(%error, "cannot interrupt the kernel");
                }
            }
        }
    };
    orphan.end(client).await;
    Ok(ended?)
}

/// Jupyter's clients give their process id to the kernels that they start: a kernel must not outlive its client.
async fn parent_ended() {
    if std::env::var_os("JPY_PARENT_PID").is_none() {
        return std::future::pending().await;
    }
    let parent = nix::unistd::getppid();
    let mut looks = tokio::time::interval(std::time::Duration::from_secs(1));
    while nix::unistd::getppid() == parent {
        looks.tick().await;
    }
}
