//! The requests with which admins change a running cluster: its rules, its level, and the pause of a host.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use nbos_mesh::internal::Extensible;
use nbos_protocol::internal::{Coded, ErrorCode};
use nbos_protocol::rules::{Change, Overrides};
use nbos_protocol::time::now_us;
use nbos_protocol::{Level, NodeName, NodeReport, REPORT_PATH, Versions};
use tokio::time::Instant;

use crate::command::ControlCommand;
use crate::error::Error;
use crate::facts::Fact;
use crate::handle::ControlHandle;
use crate::live_rules::LiveRules;

/// A node answers from memory.
const REPORT_WITHIN: Duration = Duration::from_secs(2);

impl ControlHandle {
    /// The report of one node. None if it does not answer.
    pub async fn report_of(&self, node: &NodeName) -> Option<NodeReport> {
        let asked = self.client.mesh().ask(node, REPORT_PATH, &(), REPORT_WITHIN);
        let text: String = asked.await.ok()?;
        serde_json::from_str(&text).ok()
    }

    /// The cluster's level, and the reports of all its nodes.
    pub async fn versions(&self) -> Versions {
        let mesh = self.client.mesh();
        let mut nodes: BTreeSet<NodeName> = mesh.subscribe().borrow().keys().cloned().collect();
        nodes.extend(self.view().hosts.keys().chain([mesh.local()]).cloned());
        nodes.extend(
            self.view()
                .membership()
                .iter()
                .flat_map(|it| it.members.keys().cloned()),
        );
        let reports = join_all(nodes.iter().map(|node| self.report_of(node))).await;
        Versions::new(self.view().level(), nodes.into_iter().zip(reports).collect())
    }

    /// Raises the cluster's level to the highest at which all nodes can work. False while that is not known or not agreed.
    pub async fn raise_level(&self, within: Duration) -> bool {
        let mut versions = self.versions().await;
        // An ordered host has no state before it registers, and its provider may never start it.
        let is_awaited = |node: &NodeName| {
            let state = self.view();
            state.scaled.hosts.contains_key(node) && !state.hosts.contains_key(node)
        };
        versions.nodes.retain(|node, it| it.is_some() || !is_awaited(node));
        match versions.common_level() {
            Some(level) if level > versions.level => {
                let (deadline, at_us, fact) = (Instant::now() + within, now_us(), Fact::Level(level));
                let raised = self.commit(ControlCommand::Record { at_us, fact }, deadline).await;
                raised.is_ok() && self.seen(deadline, |state| state.level() >= level).await.is_ok()
            }
            common => common.is_some(),
        }
    }

    /// Changes the cluster's rules. On return this node's view shows the change.
    ///
    /// # Errors
    /// `NB0504` for a change that is not valid, `NB0240` while a node is below [`Level::RULES`].
    pub async fn change_rules(&self, rules: &LiveRules, change: Change, within: Duration) -> Result<Overrides, Error> {
        let deadline = Instant::now() + within;
        self.reach(Level::RULES, within).await?;
        loop {
            let before = self.view().facts.rules.clone();
            let next = before
                .clone()
                .unwrap_or_default()
                .0
                .after(change.clone(), &rules.file());
            let next = Extensible(next.map_err(|why| Error::Refused(ErrorCode::BadRequest.refusal(why)))?);
            let command = ControlCommand::ChangeRules {
                before: before.clone(),
                after: next.clone(),
                at_us: now_us(),
            };
            let seen = self.seen(deadline, |state| state.facts.rules != before);
            match self.change(command, deadline).await {
                Ok(()) if before.as_ref() == Some(&next) => return Ok(next.0),
                Ok(()) => return seen.await.map(|()| next.0),
                // After a lost race the change is made again, from the settings that came first.
                Err(error) => {
                    if !error.has_code(ErrorCode::RulesChanged) || seen.await.is_err() || Instant::now() >= deadline {
                        return Err(error);
                    }
                }
            }
        }
    }

    /// Has a host give its cells to other hosts until its node has started again. Its replicas stay, and no cell is interrupted.
    ///
    /// # Errors
    /// `NB0615` when there is no such host.
    pub async fn pause(&self, host: &NodeName, within: Duration) -> Result<(), Error> {
        let view = self.view();
        let unknown = || ErrorCode::HostUnknown.refusal(format!("host {host} is not registered"));
        let record = view.hosts.get(host).ok_or_else(|| Error::Refused(unknown()))?;
        if view.is_paused(host) {
            return Ok(());
        }
        self.record(Fact::Paused(host.clone(), Some(record.incarnation)), within)
            .await
    }

    /// Ends the pause of a host, if it has one.
    pub async fn resume(&self, host: &NodeName, within: Duration) -> Result<(), Error> {
        self.record(Fact::Paused(host.clone(), None), within).await
    }

    /// Refuses while the cluster is below a level and cannot rise to it.
    pub(crate) async fn reach(&self, level: Level, within: Duration) -> Result<(), Error> {
        if self.view().level() < level {
            Box::pin(self.raise_level(within)).await;
        }
        if self.view().level() >= level {
            return Ok(());
        }
        let versions = Box::pin(self.versions()).await;
        let why = match versions.below(level).join(", ") {
            nodes if nodes.is_empty() => return Err(Error::Unreachable("the level is not raised yet".to_owned())),
            nodes => format!("this needs level {level}, and these nodes are older, held back or down: {nodes}"),
        };
        Err(Error::Refused(ErrorCode::LevelTooLow.refusal(why)))
    }
}
