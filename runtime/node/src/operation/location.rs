//! Tells the control nodes on which machine and in which zone this node runs.

use std::net::SocketAddr;
use std::time::Duration;

use nbos_control::ControlHandle;
use nbos_control::internal::Location;
use nbos_protocol::Level;

const REPORT_WITHIN: Duration = Duration::from_secs(5);
const AGAIN_AFTER: Duration = Duration::from_secs(1);

/// The longest name in DNS, and so of a machine in Kubernetes.
const MAX_NAME: usize = 253;

/// None for a node that listens on loopback and was given no machine: its cluster is on one machine by design.
pub(crate) fn own_location(listens_on: SocketAddr) -> Option<Location> {
    let name = |text: String| Some(String::from_iter(text.trim().chars().take(MAX_NAME))).filter(|it| !it.is_empty());
    let given = |variable| std::env::var(variable).ok().and_then(name);
    let host_name = std::fs::read_to_string("/proc/sys/kernel/hostname").ok().and_then(name);
    Some(Location {
        machine: given("NBOS_MACHINE").or_else(|| host_name.filter(|_| !listens_on.ip().is_loopback()))?,
        zone: given("NBOS_ZONE"),
    })
}

pub(crate) async fn report_location((control, location): (ControlHandle, Location)) {
    let _ = control.watch().wait_for(|state| state.level() >= Level::GAPS).await;
    while let Err(error) = location.report(&control, REPORT_WITHIN).await {
        tracing::debug!(%error, "location not reported yet");
        tokio::time::sleep(AGAIN_AFTER).await;
    }
    std::future::pending().await
}
