//! Kernelspecs with a Python of their own: those of the configuration, and those that were added while the cluster ran.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use nbos_control::ControlState;
use nbos_protocol::{
    EnvironmentInfo, EnvironmentSpec, EnvironmentState, HostReply, HostRequest, KernelId, NodeName, admin,
};
use nbos_web::Error;

use super::Cluster;

impl Cluster {
    /// `GET /api/cluster/environments`. `configured` has what front ends show of those that the configuration names.
    pub(crate) async fn environments(
        &self,
        configured: &BTreeMap<String, String>,
    ) -> Result<Vec<admin::Environment>, Error> {
        let view = self.current_view().await?;
        let asks = view.hosts.keys().map(
            async |host| match self.ask_host(host, &HostRequest::Environments).await {
                Ok(HostReply::Environments(infos)) => Some((host.clone(), infos)),
                _ => None,
            },
        );
        let hosts: Vec<(NodeName, Vec<EnvironmentInfo>)> = join_all(asks).await.into_iter().flatten().collect();
        let describe = |name: &str, display_name: String, spec: Option<EnvironmentSpec>| admin::Environment {
            name: name.to_owned(),
            display_name,
            origin: if spec.is_some() { "added" } else { "configuration" }.to_owned(),
            spec,
            kernels: users(&view, name).iter().map(KernelId::to_string).collect(),
            hosts: hosts.iter().map(|(host, infos)| at_host(host, infos, name)).collect(),
        };
        let added = view.environments().filter(|(name, _)| !configured.contains_key(*name));
        let added = added.map(|(name, spec)| describe(name, spec.shown_as(name), Some(spec)));
        let configured = configured
            .iter()
            .map(|(name, shown)| describe(name, shown.clone(), None));
        let mut all: Vec<admin::Environment> = configured.chain(added).collect();
        all.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(all)
    }
}

fn users(view: &ControlState, name: &str) -> Vec<KernelId> {
    let kernels = view.kernels.values().filter(|kernel| kernel.spec.name == name);
    kernels.map(|kernel| kernel.id).collect()
}

/// A host that has not come to an environment yet does not name it.
fn at_host(host: &NodeName, infos: &[EnvironmentInfo], name: &str) -> admin::EnvironmentHost {
    let waiting = EnvironmentState::Waiting;
    let known = infos.iter().find(|info| info.name == name);
    let state = known.map_or(&waiting, |info| &info.state);
    admin::EnvironmentHost {
        host: host.to_string(),
        state: state.name().to_owned(),
        detail: state.detail().map(str::to_owned),
    }
}
