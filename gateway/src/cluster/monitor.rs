//! The vitals and the logs of all nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use nbos_control::KernelRecord;
use nbos_mesh::Readiness;
use nbos_protocol::health::{LogLine, MONITOR_PATH, MonitorRequest, ProcessUsage, Vitals};
use nbos_protocol::{NodeName, ReplicaInfo, Role};
use serde::de::DeserializeOwned;

use super::Cluster;

/// A node waits 300 ms for its disks.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// The process that runs a kernel's cells.
pub(crate) struct ExecutorUsage {
    pub(crate) host: NodeName,
    pub(crate) pid: u32,
    pub(crate) usage: ProcessUsage,
}

impl Cluster {
    pub(crate) fn readiness(&self) -> Readiness {
        self.mesh.readiness()
    }

    /// Whether this is the gateway that tells Prometheus about the whole cluster: the first by name that is up.
    pub(crate) fn speaks_for_all(&self) -> bool {
        let roster = self.view().membership().cloned();
        let mut members = roster.iter().flat_map(|roster| &roster.members);
        !members.any(|(name, member)| member.is_gateway && name < self.mesh.local() && self.is_up(name))
    }

    /// The vitals of the nodes that answer.
    pub(crate) async fn vitals(&self) -> BTreeMap<NodeName, Vitals> {
        self.ask_monitors(&MonitorRequest::Vitals, None).await
    }

    /// The lines of one node or of all, the oldest first.
    pub(crate) async fn log(&self, request: &MonitorRequest, node: Option<&str>) -> Vec<LogLine> {
        let answers = self.ask_monitors::<Vec<LogLine>>(request, node).await;
        let mut lines: Vec<_> = answers.into_values().flatten().collect();
        lines.sort();
        lines
    }

    /// A kernel that sleeps, or whose host does not answer, is left out.
    pub(crate) async fn executor_usage<'a>(
        &self,
        kernels: impl IntoIterator<Item = &'a KernelRecord>,
    ) -> Vec<ExecutorUsage> {
        let measure = async |info: ReplicaInfo| {
            let pid = info.pid.filter(|_| info.role == Role::Executor)?;
            let mut answers = self
                .ask_monitors(&MonitorRequest::Usage { pid }, Some(info.host.as_str()))
                .await;
            let (host, usage) = answers.pop_first()?;
            Some(ExecutorUsage { host, pid, usage })
        };
        let infos = self.infos(kernels).await.into_values().flatten();
        join_all(infos.map(measure)).await.into_iter().flatten().collect()
    }

    async fn ask_monitors<A: DeserializeOwned>(
        &self,
        request: &MonitorRequest,
        only: Option<&str>,
    ) -> BTreeMap<NodeName, A> {
        let mut nodes = self.nodes();
        nodes.retain(|node| self.is_up(node) && only.is_none_or(|only| only == node.as_str()));
        let asks = nodes.into_iter().map(async |node| {
            let text: String = self.mesh.ask(&node, MONITOR_PATH, request, ANSWER_WITHIN).await.ok()?;
            Some((node, serde_json::from_str(&text).ok()?))
        });
        join_all(asks).await.into_iter().flatten().collect()
    }
}
