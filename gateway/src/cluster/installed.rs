//! Kernels in other languages, which are installed on the hosts.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use nbos_protocol::{HOST_PATH, HostReply, HostRequest, InstalledKernel, NodeName};

use super::{ASK_HOST_WITHIN, Cluster};

/// Hosts are asked again with this patience before a kernelspec counts as unknown, since a busy host or a slow disk may have it too.
const SLOW_HOST_WITHIN: Duration = Duration::from_secs(5);

/// A kernelspec, and the hosts that have it.
pub(crate) struct Installed {
    pub(crate) kernel: InstalledKernel,
    pub(crate) hosts: Vec<NodeName>,
}

impl Cluster {
    /// All of them by name. Where hosts differ, the first host's is shown.
    pub(crate) async fn installed(&self) -> BTreeMap<String, Installed> {
        self.ask_for_kernelspecs(ASK_HOST_WITHIN).await
    }

    pub(crate) async fn find_installed(&self, name: &str) -> Option<Installed> {
        match self.installed().await.remove(name) {
            None => self.ask_for_kernelspecs(SLOW_HOST_WITHIN).await.remove(name),
            found => found,
        }
    }

    async fn ask_for_kernelspecs(&self, within: Duration) -> BTreeMap<String, Installed> {
        let view = self.view();
        let asks = view.hosts.keys().map(async |host| {
            let answer = self.mesh.ask(host, HOST_PATH, &HostRequest::Kernelspecs, within).await;
            (host.clone(), answer)
        });
        let mut found: BTreeMap<String, Installed> = BTreeMap::new();
        for (host, answer) in join_all(asks).await {
            let Ok(HostReply::Kernelspecs(kernels)) = answer else {
                continue;
            };
            for (name, kernel) in kernels {
                let hosts = Vec::new();
                let installed = found.entry(name).or_insert(Installed { kernel, hosts });
                installed.hosts.push(host.clone());
            }
        }
        found
    }
}
