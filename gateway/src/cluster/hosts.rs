//! Hosts: their devices, their load, and the scaling that adds and removes them.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use nbos_control::internal::LongCells;
use nbos_control::{Duty, HostPhase, JournalPage, JournalRequest, RemainingReplica};
use nbos_mesh::PeerState;
use nbos_protocol::internal::{Coded, ErrorCode};
use nbos_protocol::{GpuFault, GpuInfo, HOST_PATH, HostInfo, HostReply, HostRequest, KernelId, NodeName, admin};
use nbos_web::Error;
use serde_json::Value;

use super::{ASK_HOST_WITHIN, CONTROL_WITHIN, Cluster, unexpected_answer};

impl Cluster {
    /// Takes a host out of service, or back into it, and tells what is still there.
    pub(crate) async fn drain(&self, host: &str, duty: Duty) -> Result<BTreeMap<KernelId, RemainingReplica>, Error> {
        let name = NodeName::from(host);
        if duty == Duty::Serving && self.view().is_paused(&name) {
            self.control.resume(&name, CONTROL_WITHIN).await?;
        }
        let left = self.control.drain(name, duty, CONTROL_WITHIN).await;
        left.map_err(|error| match error.error_code().general() {
            ErrorCode::HostUnknown => Error::NoSuchHost(host.to_owned()),
            _ => error.into(),
        })
    }

    pub(crate) async fn treat_long_cells(&self, host: &str, cells: LongCells) -> Result<(), Error> {
        Ok(cells.choose(&host.into(), &self.control, CONTROL_WITHIN).await?)
    }

    /// `GET /api/cluster/hosts`
    pub(crate) async fn hosts(&self) -> Vec<admin::Host<GpuInfo>> {
        let state = self.view();
        let counts = state.replicas_by_host();
        let scaling = self.control.scaling(ASK_HOST_WITHIN).await.ok();
        let limit = scaling.as_ref().map(|scaling| ratio(scaling.limit_millis));
        let loads = scaling.map(|scaling| scaling.loads).unwrap_or_default();
        let asks = state.hosts.iter().map(async |(host, record)| {
            let answer = self.host(host).await;
            let status = match (self.mesh.peer_state(host), &answer) {
                (_, Some(_)) if record.duty == Duty::Draining => "draining",
                (_, Some(_)) if state.is_paused(host) => "paused",
                (_, Some(_)) => "up",
                (PeerState::Down, None) => "down",
                (PeerState::Suspected | PeerState::Up { .. }, None) => "suspected",
            };
            let warm = answer.as_ref().map(|info| info.warm);
            let load = loads.get(host);
            admin::Host {
                name: host.to_string(),
                incarnation: answer
                    .as_ref()
                    .map_or(record.incarnation, |info| info.incarnation)
                    .into(),
                status: status.to_owned(),
                replicas: counts.get(host).copied().unwrap_or_default().into(),
                warm,
                subscription_ratio: answer.as_ref().map(|info| ratio(info.subscription_millis)),
                subscription_limit: limit,
                waiting: load.map(|load| load.waiting),
                memory: load.map(|load| admin::Memory {
                    total: load.memory,
                    available: load.memory_available,
                }),
                added: state.scaled.hosts.contains_key(host),
                gpus: answer.map(|info| info.gpus).unwrap_or_default(),
            }
        });
        let mut hosts = join_all(asks).await;
        // Ordered and not there yet, or not any more.
        for (host, record) in state
            .scaled
            .hosts
            .iter()
            .filter(|(host, _)| !state.hosts.contains_key(*host))
        {
            let status = match record.phase {
                HostPhase::Ordered | HostPhase::Started => "starting",
                HostPhase::Retiring => "stopping",
            };
            hosts.push(admin::Host {
                name: host.to_string(),
                incarnation: Value::Null,
                status: status.to_owned(),
                replicas: 0.into(),
                warm: None,
                subscription_ratio: None,
                subscription_limit: None,
                waiting: None,
                memory: None,
                added: true,
                gpus: Vec::new(),
            });
        }
        hosts
    }

    /// The devices of every host that answers.
    pub(crate) async fn gpus(&self) -> BTreeMap<NodeName, Vec<GpuInfo>> {
        let state = self.view();
        let asks = state.hosts.keys().map(async |host| {
            let info = self.host(host).await?;
            Some((host.clone(), info.gpus))
        });
        join_all(asks).await.into_iter().flatten().collect()
    }

    /// `GET /api/cluster/scaling`: the hosts that scaling ordered, as of a version of the control state, and its bounds.
    pub(crate) async fn scaling(&self) -> Result<admin::Scaling, Error> {
        let info = self.control.scaling(ASK_HOST_WITHIN).await?;
        let state = self.view();
        let hosts = state.scaled.hosts.iter().map(|(host, record)| admin::ScaledHost {
            name: host.to_string(),
            mesh: record.mesh.to_string(),
            phase: record.phase.name().to_owned(),
            registered: state.hosts.contains_key(host),
        });
        Ok(admin::Scaling {
            version: state.version,
            provider: info.provider.name().to_owned(),
            policy: info.policy.name().to_owned(),
            min: info.min,
            max: info.max,
            subscription_limit: ratio(info.limit_millis),
            hosts: hosts.collect(),
        })
    }

    /// `/api/cluster/journal`: the page after so many steps.
    pub(crate) async fn journal(&self, request: JournalRequest, after: u64) -> Result<JournalPage, Error> {
        let page = self.control.journal(request, CONTROL_WITHIN).await?;
        match page.journal.is_some() && page.after == after {
            true => Ok(page),
            false => Err(Error::NoJournal { after }),
        }
    }

    /// Has something go wrong with a simulated GPU of a host, or ends it.
    pub(crate) async fn fault(&self, host: &str, gpu: u32, fault: GpuFault) -> Result<(), Error> {
        let host = NodeName::from(host);
        if !self.view().hosts.contains_key(&host) {
            return Err(Error::NoSuchHost(host.to_string()));
        }
        match self.ask_host(&host, &HostRequest::Fault { gpu, fault }).await {
            Ok(HostReply::Done) => Ok(()),
            Ok(HostReply::Refused(refusal)) => Err(Error::Refused(refusal)),
            Ok(_) => Err(unexpected_answer()),
            Err(error) => Err(Error::Refused(error.refusal())),
        }
    }

    /// A host's devices and replicas; none when it does not answer.
    async fn host(&self, host: &NodeName) -> Option<HostInfo> {
        match self.ask_host(host, &HostRequest::Host).await {
            Ok(HostReply::Host(info)) => Some(*info),
            _ => None,
        }
    }

    pub(super) async fn ask_host(&self, host: &NodeName, request: &HostRequest) -> Result<HostReply, nbos_mesh::Error> {
        self.mesh.ask(host, HOST_PATH, request, ASK_HOST_WITHIN).await
    }
}

/// For people: thousandths as a number.
fn ratio(millis: u64) -> f64 {
    millis as f64 / 1_000.0
}
