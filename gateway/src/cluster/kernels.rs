//! Kernels: found, created, deleted, asked, handed over.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use nbos_control::KernelRecord;
use nbos_protocol::internal::{Coded, ErrorCode, KernelReply, KernelRequest};
use nbos_protocol::time::now_us;
use nbos_protocol::{HostReply, HostRequest, KernelId, NodeName, ReplicaInfo, Role, ShownCell};
use nbos_supervision::BackOff;
use nbos_web::Error;

use super::{ASK_HOST_WITHIN, CONTROL_WITHIN, Cluster};

/// A kernel created through another gateway shows up here within a heartbeat of the control group.
pub(super) const VIEW_WITHIN: Duration = Duration::from_millis(300);

/// An executor sends up to 21 MiB of cells, and a client waits for the notebook.
pub(crate) const CELLS_WITHIN: Duration = Duration::from_secs(3);

/// Pause between two rounds over the replicas of a kernel. Those of a new kernel are there in milliseconds, and a fail-over takes longer.
const ROUND_PAUSE: BackOff = BackOff::from_millis(4, 50);

/// A host kills the process of a deleted kernel after five seconds.
const ENDED_WITHIN: Duration = Duration::from_secs(6);

/// A kernel may take this long to answer for the first time before its silence means failing over.
const STARTING_FOR_US: u64 = 60_000_000;

impl Cluster {
    /// The kernel that a path names; waits a moment for one that this node has not heard of yet.
    pub(crate) async fn kernel(&self, id: &str) -> Result<KernelRecord, Error> {
        let missing = || Error::NoSuchKernel(id.to_owned());
        let kernel = KernelId::parse(id).ok_or_else(missing)?;
        if let Some(record) = self.view().kernels.get(&kernel) {
            return Ok(record.clone());
        }
        self.current_view().await?;
        let mut states = self.control.watch();
        let found = states.wait_for(|state| state.kernels.contains_key(&kernel));
        let state = tokio::time::timeout(VIEW_WITHIN, found)
            .await
            .map_err(|_| missing())?
            .map_err(|_| missing())?;
        state.kernels.get(&kernel).cloned().ok_or_else(missing)
    }

    /// On return this node's view does not hold it any more, or is late.
    pub(crate) async fn delete_kernel(&self, id: KernelId) -> Result<(), Error> {
        match self.control.delete_kernel(id, CONTROL_WITHIN).await {
            Ok(()) => {
                let mut states = self.control.watch();
                let gone = states.wait_for(|state| !state.kernels.contains_key(&id));
                let _ = tokio::time::timeout(VIEW_WITHIN, gone).await;
                Ok(())
            }
            Err(error) if error.has_code(ErrorCode::KernelUnknown) => Err(Error::NoSuchKernel(id.to_string())),
            Err(error) => Err(error.into()),
        }
    }

    /// As [`Self::delete_kernel`]. On return its process has closed its files, unless its host is late.
    pub(crate) async fn shut_down(&self, id: KernelId) -> Result<(), Error> {
        let record = self.view().kernels.get(&id).cloned();
        self.delete_kernel(id).await?;
        let ended = async {
            let mut pauses = 0;
            while self.infos(&record).await.contains_key(&id) {
                tokio::time::sleep(ROUND_PAUSE.pause(pauses)).await;
                pauses += 1;
            }
        };
        let _ = tokio::time::timeout(ENDED_WITHIN, ended).await;
        Ok(())
    }

    /// What the replicas of these kernels say, by kernel; hosts that do not answer are left out.
    pub(crate) async fn infos<'a>(
        &self,
        records: impl IntoIterator<Item = &'a KernelRecord>,
    ) -> BTreeMap<KernelId, Vec<ReplicaInfo>> {
        let placements = records.into_iter().flat_map(KernelRecord::placements);
        let hosts: BTreeSet<&NodeName> = placements.map(|placement| &placement.host).collect();
        let asked = hosts.into_iter().filter(|host| self.is_up(host));
        let answers = join_all(asked.map(|host| self.infos_at(host))).await;
        let mut infos: BTreeMap<KernelId, Vec<ReplicaInfo>> = BTreeMap::new();
        for info in answers.into_iter().flatten().flatten() {
            infos.entry(info.kernel).or_default().push(info);
        }
        infos
    }

    /// The answers of one kernel's replicas, if any.
    pub(crate) async fn known_infos(&self, record: &KernelRecord) -> Vec<ReplicaInfo> {
        self.infos([record]).await.remove(&record.id).unwrap_or_default()
    }

    /// What one kernel's replicas say; 503 when none answers though they should by now.
    pub(crate) async fn infos_of(&self, record: &KernelRecord) -> Result<Vec<ReplicaInfo>, Error> {
        let infos = self.known_infos(record).await;
        let age = now_us().saturating_sub(record.created_us);
        if infos.is_empty() && age > STARTING_FOR_US {
            return Err(unreachable(record, ASK_HOST_WITHIN));
        }
        Ok(infos)
    }

    /// Has the kernel's executor carry out a request, wherever it is and while it changes.
    pub(crate) async fn ask_executor(
        &self,
        record: &KernelRecord,
        request: &KernelRequest,
        within: Duration,
    ) -> Result<KernelReply, Error> {
        let deadline = Instant::now() + within;
        let mut named: Option<NodeName> = None;
        let mut pauses = 0;
        'rounds: loop {
            // A request that missed a replica's move would wait for the executor's return, and take effect after the user has gone on.
            let view = self.view();
            let record = view.kernels.get(&record.id).unwrap_or(record);
            let mut hosts: Vec<&NodeName> = record.placements().map(|placement| &placement.host).collect();
            hosts.sort_by_key(|host| (named.as_ref() != Some(*host), !self.is_up(host)));
            for host in hosts {
                let left = deadline.saturating_duration_since(Instant::now());
                if left.is_zero() {
                    return Err(unreachable(record, within));
                }
                if !self.is_up(host) {
                    continue;
                }
                match self.mesh.ask_replica(host, record.id, request, left).await {
                    Ok(KernelReply::Redirect { executor }) => match named.replace(executor) {
                        // The first redirect is the ordinary way to the executor. More of them mean that it changes.
                        None => continue 'rounds,
                        Some(_) => break,
                    },
                    Ok(KernelReply::Refused(error)) => return Err(Error::Refused(error.into())),
                    Ok(KernelReply::Busy) | Err(_) => {}
                    Ok(reply) => return Ok(reply),
                }
            }
            tokio::time::sleep(ROUND_PAUSE.pause(pauses)).await;
            pauses += 1;
        }
    }

    /// The cells that run or wait at a kernel, and with `since` those that have ended after that time.
    pub(crate) async fn cells(&self, kernel: &KernelRecord, since: Option<String>) -> Result<Vec<ShownCell>, Error> {
        let request = KernelRequest::Cells { since };
        match self.ask_executor(kernel, &request, CELLS_WITHIN).await? {
            KernelReply::Cells(cells) => Ok(cells),
            _ => Ok(Vec::new()),
        }
    }

    /// Makes another replica the executor: the one on `to`, else the first standby that is up.
    pub(crate) async fn hand_over(
        &self,
        record: &KernelRecord,
        to: Option<&NodeName>,
        within: Duration,
    ) -> Result<(), Error> {
        if let Some(refusal) = self.view().fixed(record) {
            return Err(Error::Refused(refusal));
        }
        let infos = self.infos_of(record).await?;
        let membership = record.membership();
        let leaving = membership.change.map(|change| change.leaving);
        let is_standby = |info: &&ReplicaInfo| info.role == Role::Standby && Some(info.replica) != leaving;
        let target = match to {
            Some(host) if membership.members.iter().any(|member| member.host == *host) => host.clone(),
            Some(host) => {
                return Err(Error::NoSuchHost(format!(
                    "{host} has no replica of kernel {}",
                    record.id
                )));
            }
            None => {
                let first = infos.iter().filter(is_standby).map(|info| &info.host).min();
                first.ok_or_else(|| unreachable(record, ASK_HOST_WITHIN))?.clone()
            }
        };
        match self
            .mesh
            .ask_replica(&target, record.id, &KernelRequest::Handover, within)
            .await
        {
            Ok(KernelReply::Refused(error)) => Err(Error::Refused(error.into())),
            Ok(KernelReply::Redirect { .. } | KernelReply::Busy) | Err(_) => Err(unreachable(record, within)),
            Ok(_) => Ok(()),
        }
    }

    /// What every replica on a host says.
    async fn infos_at(&self, host: &NodeName) -> Option<Vec<ReplicaInfo>> {
        match self.ask_host(host, &HostRequest::Infos).await {
            Ok(HostReply::Infos(infos)) => Some(infos),
            _ => None,
        }
    }
}

fn unreachable(record: &KernelRecord, waited: Duration) -> Error {
    let kernel = record.id.to_string();
    Error::KernelUnreachable { kernel, waited }
}
