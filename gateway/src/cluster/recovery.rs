//! Makes a cluster of the nodes that survive when a majority is lost for good.
//!
//! Each step finds its work in what the steps before have left, so the whole can be repeated: first the groups of the control nodes, then
//! the list of members, then each kernel's group, and last its record.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use nbos_consensus::{GroupId, rescue};
use nbos_control::{KernelRecord, MemberChange};
use nbos_protocol::NodeName;
use nbos_protocol::backup::Fate;
use nbos_protocol::internal::{Coded, ErrorCode};
use nbos_web::{CONTROL_WITHIN, Error};
use tokio::time::Instant;

use super::Cluster;

/// The groups of the control nodes. A cluster whose hosts copy no files lacks the last one.
const GROUPS: [&str; 3] = ["control", "accounts", "files"];

/// Kernels that elect a leader at once.
const AT_ONCE: usize = 32;

/// A surviving host may still be starting its replicas, and a replica loading its log.
const REPLICA_WITHIN: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(200);

impl Cluster {
    /// Returns the groups of the control nodes that had no majority. The lost nodes are no members afterwards.
    pub(crate) async fn recover_control(&self, lost: &[NodeName]) -> Result<Vec<String>, Error> {
        let refuse = |why: String| Error::BadRequest(ErrorCode::RecoveryRefused.refusal(why).message);
        let state = self.view();
        let roster = state.membership();
        let roster =
            roster.ok_or_else(|| refuse("this node knows no members; ask a surviving control node".to_owned()))?;
        for name in lost {
            if !roster.members.contains_key(name) && !roster.removed.contains(name) && !state.hosts.contains_key(name) {
                return Err(refuse(format!("the cluster has no node {name}")));
            }
            if name == self.mesh.local() || self.is_up(name) {
                return Err(refuse(format!("node {name} runs; if its disk is lost, stop it first")));
            }
        }
        let seated = roster.members.iter().filter(|(_, member)| member.seat.is_some());
        let survivors: Vec<NodeName> = seated
            .map(|(name, _)| name.clone())
            .filter(|it| !lost.contains(it))
            .collect();
        if survivors.is_empty() {
            return Err(refuse("no control node survives; restore a backup".to_owned()));
        }
        if let Some(down) = survivors.iter().find(|name| !self.is_up(name)) {
            return Err(refuse(format!(
                "control node {down} is down; start it, or name it as lost too"
            )));
        }
        let mut groups = Vec::new();
        for name in GROUPS {
            match rescue(&self.mesh, &group(name), &survivors, lost).await {
                Ok(rescued) => groups.extend(rescued.was_needed.then(|| name.to_owned())),
                Err(refusal) if name == "files" && refusal.has_code(ErrorCode::NotAMember) => {}
                Err(refusal) => return Err(refuse(format!("group {name} cannot go on: {refusal}"))),
            }
            // The roster follows at once: it keeps the lost nodes out, and lets a survivor start with other voters than its file names.
            if name == "control" {
                let members = lost.iter().filter(|it| roster.members.contains_key(*it));
                let names = members.cloned().collect();
                self.control
                    .change_members(MemberChange::Lost { names }, CONTROL_WITHIN)
                    .await?;
            }
        }
        Ok(groups)
    }

    /// Returns the kernels that had no majority.
    pub(crate) async fn recover_kernels(
        &self,
        records: Vec<KernelRecord>,
        lost: &[NodeName],
    ) -> Vec<(KernelRecord, Fate)> {
        let recovering = stream::iter(records).map(|record| async move {
            let fate = self.recover_kernel(&record, lost).await;
            let fate = fate.unwrap_or_else(|error| Some(Fate::Failed(error.to_string())));
            Some((record, fate?))
        });
        let fates: Vec<_> = recovering.buffered(AT_ONCE).collect().await;
        fates.into_iter().flatten().collect()
    }

    /// None for a kernel that has its majority. The scheduler replaces its lost replicas.
    async fn recover_kernel(&self, record: &KernelRecord, lost: &[NodeName]) -> Result<Option<Fate>, Error> {
        let hosts = record.placements().map(|placement| placement.host.clone());
        let (gone, survivors): (Vec<_>, Vec<_>) = hosts.partition(|host| lost.contains(host));
        if gone.is_empty() {
            return Ok(None);
        }
        if survivors.is_empty() {
            return self.delete_kernel(record.id).await.map(|()| Some(Fate::Lost));
        }
        let (id, deadline) = (group(&record.id.to_string()), Instant::now() + REPLICA_WITHIN);
        let voters = loop {
            match rescue(&self.mesh, &id, &survivors, lost).await {
                Ok(rescued) => break rescued.voters,
                Err(_) if Instant::now() < deadline => tokio::time::sleep(PAUSE).await,
                Err(refusal) => return Err(Error::Refused(refusal)),
            }
        };
        if voters.values().any(|host| lost.contains(host)) {
            return Ok(None);
        }
        let replicas = voters.keys().map(|replica| replica.0).collect();
        self.control.keep_survivors(record.id, replicas, CONTROL_WITHIN).await?;
        let deadline = Instant::now() + REPLICA_WITHIN;
        loop {
            let infos = self.known_infos(record).await;
            if let Some(info) = infos
                .iter()
                .max_by_key(|info| (info.log, std::cmp::Reverse(info.lacks)))
            {
                // The session stores the number that its next cell gets.
                let (execution_count, lacks) = (info.execution_count.saturating_sub(1), info.lacks);
                return Ok(Some(Fate::GoesOn { execution_count, lacks }));
            } else if Instant::now() >= deadline {
                let why = "its group goes on, but its host does not say how far it is";
                return Err(Error::Refused(ErrorCode::KernelUnreachable.refusal(why)));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

fn group(name: &str) -> GroupId {
    GroupId::new(name).expect("invariant: a constant and a kernel's id are names of groups")
}
