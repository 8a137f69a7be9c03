//! The requests that a node makes of the control group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use nbos_mesh::internal::Extensible;
use nbos_policy::JournalPage;
use nbos_protocol::internal::{Coded, ErrorCode, Specification};
use nbos_protocol::time::now_us;
use nbos_protocol::{EnvironmentSpec, KernelId, NodeName, Refusal};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::command::ControlCommand;
use crate::error::Error;
use crate::facts::Fact;
use crate::handle::ControlHandle;
use crate::moves::Move;
use crate::people::PeopleCommand;
use crate::request::ControlRequest;
use crate::scheduling::{GpuModel, HostLoad, JournalRequest, RemainingReplica, ScalingInfo};
use crate::sessions::SessionChange;
use crate::state::{ControlState, Duty, KernelRecord, Outcome, SessionRecord};

/// Longest wait for one attempt to create a kernel; it hides an election.
const CREATE_WITHIN: Duration = Duration::from_secs(8);

/// Pause before a kernel that could not be placed or committed is asked for again.
const CREATE_PAUSE: Duration = Duration::from_millis(250);

/// A node sees what the group has agreed on within a heartbeat.
const SHOWN_WITHIN: Duration = Duration::from_millis(500);

/// A change that a node has not seen after this time may be hidden by a later one.
const HIDDEN_AFTER: Duration = Duration::from_secs(2);

impl ControlHandle {
    /// Places a kernel on distinct hosts. Asking twice with one id creates it once, so this asks again while the control leader is lost, the
    /// hosts of a cluster that has just started register, or one more host is on its way. On return this node's view holds the kernel.
    #[doc(hidden)]
    pub async fn place_kernel(
        &self,
        id: KernelId,
        spec: Arc<Specification>,
        within: Duration,
    ) -> Result<KernelRecord, Error> {
        let deadline = Instant::now() + within;
        loop {
            let error = match self.try_to_create(id, Extensible(Arc::clone(&spec))).await {
                Ok(record) => return Ok(record),
                Err(error) => error,
            };
            let passes = matches!(
                error.error_code(),
                ErrorCode::NoControlNode | ErrorCode::NoSuitableHosts | ErrorCode::HostsFull
            );
            if !passes || Instant::now() + CREATE_WITHIN > deadline {
                return Err(error);
            }
            tracing::warn!(kernel = %id, %error, "kernel not created yet");
            tokio::time::sleep(CREATE_PAUSE).await;
        }
    }

    async fn try_to_create(&self, id: KernelId, spec: Extensible<Arc<Specification>>) -> Result<KernelRecord, Error> {
        let deadline = Instant::now() + CREATE_WITHIN;
        let record = self
            .ask_for_kernel(ControlRequest::Create { id, spec }, deadline)
            .await?;
        self.seen(deadline, |state| state.kernels.contains_key(&id)).await?;
        Ok(record)
    }

    /// Creates a kernel of a kernelspec that is installed on hosts; it is not replicated. `NB0602` when no host can take it.
    #[doc(hidden)]
    pub async fn place_foreign(
        &self,
        id: KernelId,
        spec: Arc<Specification>,
        within: Duration,
    ) -> Result<KernelRecord, Error> {
        let deadline = Instant::now() + within;
        let spec = Extensible(spec);
        let request = ControlRequest::CreateForeign { id, spec };
        let record = self.ask_for_kernel(request, deadline).await?;
        self.seen(deadline, |state| state.foreign.contains(&id)).await?;
        Ok(record)
    }

    /// Removes a kernel and its sessions; `NB0603` when there is none.
    pub async fn delete_kernel(&self, id: KernelId, within: Duration) -> Result<(), Error> {
        let deadline = Instant::now() + within;
        self.change(ControlCommand::DeleteKernel { id }, deadline).await?;
        self.seen(deadline, |state| !state.kernels.contains_key(&id)).await
    }

    /// On return this node's view shows the change.
    pub async fn change_people(&self, command: PeopleCommand, within: Duration) -> Result<(), Error> {
        let deadline = Instant::now() + within;
        self.change(ControlCommand::People(command.clone()), deadline).await?;
        self.seen(deadline, |state| command.is_in(state)).await
    }

    /// `NB0605` when there is none. Gives it as this node sees it afterwards.
    pub async fn change_session(
        &self,
        id: &str,
        change: SessionChange,
        within: Duration,
    ) -> Result<Option<SessionRecord>, Error> {
        let deadline = Instant::now() + within;
        let command = ControlCommand::ChangeSession {
            id: id.to_owned(),
            change: change.clone(),
        };
        self.change(command, deadline).await?;
        // A later change may hide this one.
        let shown = |state: &ControlState| state.sessions.get(id).is_none_or(|session| change.is_in(session));
        let _ = self.seen(deadline.min(Instant::now() + SHOWN_WITHIN), shown).await;
        Ok(self.view().sessions.get(id).cloned())
    }

    /// `NB0605` when there is none.
    pub async fn delete_session(&self, id: String, within: Duration) -> Result<(), Error> {
        let deadline = Instant::now() + within;
        self.change(ControlCommand::DeleteSession { id: id.clone() }, deadline)
            .await?;
        self.seen(deadline, |state| !state.sessions.contains_key(&id)).await
    }

    /// Keeps a text for a front end's users, under `SHELF/NAME`.
    pub async fn put_document(&self, name: String, text: Arc<str>, within: Duration) -> Result<(), Error> {
        let deadline = Instant::now() + within;
        let (key, at_us) = (name.clone(), now_us());
        self.change(ControlCommand::PutDocument { name, text, at_us }, deadline)
            .await?;
        let is_there = |state: &ControlState| state.documents.get(&key).is_some_and(|kept| kept.changed_us >= at_us);
        self.seen(deadline, is_there).await
    }

    pub async fn delete_document(&self, name: String, within: Duration) -> Result<(), Error> {
        let deadline = Instant::now() + within;
        self.change(ControlCommand::DeleteDocument { name: name.clone() }, deadline)
            .await?;
        self.seen(deadline, |state| state.documents.get(&name).is_none()).await
    }

    /// Has every host make the Python of a new kernelspec. `NB0631` when there is another one of that name.
    pub async fn add_environment(
        &self,
        name: String,
        environment: &EnvironmentSpec,
        within: Duration,
    ) -> Result<(), Error> {
        let deadline = Instant::now() + within;
        let text = serde_json::to_string(environment).expect("invariant: texts are JSON");
        let (key, at_us) = (name.clone(), now_us());
        let text = text.into();
        self.change(ControlCommand::AddEnvironment { name, text, at_us }, deadline)
            .await?;
        self.seen(deadline, |state| state.environment(&key).is_some()).await
    }

    /// `NB0630` when there is none, `NB0632` when kernels use it.
    pub async fn remove_environment(&self, name: String, within: Duration) -> Result<(), Error> {
        let deadline = Instant::now() + within;
        self.change(ControlCommand::RemoveEnvironment { name: name.clone() }, deadline)
            .await?;
        self.seen(deadline, |state| state.environment(&name).is_none()).await
    }

    /// A host is there, with these devices; again after each start.
    pub async fn register_host(
        &self,
        host: NodeName,
        incarnation: u64,
        gpus: u32,
        within: Duration,
    ) -> Result<(), Error> {
        let command = ControlCommand::RegisterHost {
            host,
            incarnation,
            gpus,
        };
        self.change(command, Instant::now() + within).await
    }

    /// Begins to move a replica of a kernel: that on `from` to `to`, or what and where the scheduler thinks best. The state tells how it
    /// goes on: see [`crate::KernelRecord::moving`] and [`crate::KernelRecord::undone`].
    ///
    /// # Errors
    /// `NB0604`, `NB0611`, `NB0612`, `NB0613` when nothing can be moved, and why.
    pub async fn begin_move(
        &self,
        kernel: KernelId,
        from: Option<NodeName>,
        to: Option<NodeName>,
        within: Duration,
    ) -> Result<Move, Error> {
        let deadline = Instant::now() + within;
        let request = ControlRequest::Move { kernel, from, to };
        let record = self.ask_for_kernel(request, deadline).await?;
        record.moving.ok_or_else(nonsense)
    }

    /// Takes a host out of service, or back into it; gives what is still on it. `NB0615` when there is no such host.
    pub async fn drain(
        &self,
        host: NodeName,
        duty: Duty,
        within: Duration,
    ) -> Result<BTreeMap<KernelId, RemainingReplica>, Error> {
        let deadline = Instant::now() + within;
        let left: Result<_, Refusal> = self.ask(ControlRequest::Drain { host, duty }, deadline).await?;
        left.map_err(Error::Refused)
    }

    /// How the cluster scales, and what its hosts told last, as one control node knows it.
    pub async fn scaling(&self, within: Duration) -> Result<ScalingInfo, Error> {
        let asked = self.ask(ControlRequest::Scaling, Instant::now() + within);
        // One control node that hangs would take longer than the caller has.
        let late = |_| Error::Unreachable(format!("no answer within {} ms", within.as_millis()));
        tokio::time::timeout(within, asked).await.map_err(late)?
    }

    /// What the policy on the control group's leader hears and orders, page by page.
    pub async fn journal(&self, request: JournalRequest, within: Duration) -> Result<JournalPage, Error> {
        self.ask(ControlRequest::Journal(request), Instant::now() + within)
            .await
    }

    /// Tells the control nodes what this host has to give, and each GPU that has not failed; again every second.
    #[doc(hidden)]
    pub fn report_load(&self, load: HostLoad, models: Vec<GpuModel>) {
        self.client.tell(&ControlRequest::Load(load, models).sent(&self.view()));
    }

    /// Gives up all other replicas of a kernel, and its move. Its group must have given them up before.
    pub async fn keep_survivors(
        &self,
        kernel: KernelId,
        replicas: BTreeSet<u64>,
        within: Duration,
    ) -> Result<(), Error> {
        let command = ControlCommand::KeepSurvivors { kernel, replicas };
        self.change(command, Instant::now() + within).await
    }

    /// Makes changes of kernels, sessions and documents in one step. `NB0240` while a node is too old for that.
    #[doc(hidden)]
    pub async fn change_together(&self, commands: Vec<ControlCommand>, within: Duration) -> Result<(), Error> {
        if commands.is_empty() {
            return Ok(());
        }
        let deadline = Instant::now() + within;
        let batch = ControlCommand::Batch(commands.iter().cloned().map(Extensible).collect());
        self.change(batch, deadline).await?;
        let shown = |state: &ControlState| {
            commands.iter().all(|command| match command {
                ControlCommand::Respecify { kernel, spec } => state.specs.get(kernel).is_none_or(|it| it == spec),
                ControlCommand::ChangeSession { id, change } => {
                    state.sessions.get(id).is_none_or(|it| change.is_in(it))
                }
                ControlCommand::PutDocument { name, text, .. } => {
                    state.documents.get(name).is_some_and(|it| it.text == *text)
                }
                _ => true,
            })
        };
        let _ = self.seen(deadline.min(Instant::now() + HIDDEN_AFTER), shown).await;
        Ok(())
    }

    /// On return this node's view shows the fact, or a later change of it.
    pub(crate) async fn record(&self, fact: Fact, within: Duration) -> Result<(), Error> {
        let (deadline, at_us) = (Instant::now() + within, now_us());
        let command = ControlCommand::Record {
            at_us,
            fact: fact.clone(),
        };
        self.change(command, deadline).await?;
        let shown = |state: &ControlState| state.facts.has(&fact, at_us);
        match self.seen(deadline.min(Instant::now() + HIDDEN_AFTER), shown).await {
            Ok(()) => Ok(()),
            Err(_) => self.catch_up(deadline).await,
        }
    }

    /// Waits until this node's view has everything that was agreed before the call.
    pub(crate) async fn catch_up(&self, deadline: Instant) -> Result<(), Error> {
        let (mark, at_us) = (uuid::Uuid::new_v4().to_string(), now_us());
        let fact = Fact::Barrier(mark.clone());
        self.change(ControlCommand::Record { at_us, fact }, deadline).await?;
        self.seen(deadline, |state| state.facts.barrier.1 >= at_us).await?;
        // The wait above compares times, which an earlier writer with a fast clock satisfies. After a later writer this one is in vain.
        let _ = self.seen(deadline, |state| state.facts.barrier.0 == mark).await;
        Ok(())
    }

    /// Has the control group apply a command. `NB0240` while the cluster cannot rise to the command's level.
    pub(crate) async fn change(&self, command: ControlCommand, deadline: Instant) -> Result<(), Error> {
        self.reach(command.level(), deadline - Instant::now()).await?;
        self.commit(command, deadline).await
    }

    /// As [`Self::change`], for a command that all levels have.
    pub(crate) async fn commit(&self, command: ControlCommand, deadline: Instant) -> Result<(), Error> {
        match self.ask(ControlRequest::Change(command), deadline).await? {
            Outcome::Done => Ok(()),
            Outcome::Refused(refusal) => Err(Error::Refused(refusal)),
            Outcome::Kernel(_) => Err(nonsense()),
        }
    }

    async fn ask_for_kernel(&self, request: ControlRequest, deadline: Instant) -> Result<KernelRecord, Error> {
        match self.ask(request, deadline).await? {
            Outcome::Kernel(record) => Ok(*record),
            Outcome::Refused(refusal) => Err(Error::Refused(refusal)),
            Outcome::Done => Err(nonsense()),
        }
    }

    async fn ask<A: DeserializeOwned>(&self, request: ControlRequest, deadline: Instant) -> Result<A, Error> {
        let request = request.sent(&self.view());
        let answer = self.client.ask_until(&request, deadline).await;
        answer.map_err(Error::Unreachable)
    }

    /// Waits until this node's view shows a change that the group has made.
    pub(crate) async fn seen(&self, deadline: Instant, shown: impl Fn(&ControlState) -> bool) -> Result<(), Error> {
        let mut view = self.watch();
        let waiting = view.wait_for(|state| shown(state));
        match tokio::time::timeout_at(deadline, waiting).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(Error::Unreachable("this node does not see the change yet".to_owned())),
        }
    }
}

fn nonsense() -> Error {
    Error::Unreachable("the node's answer does not match the request".to_owned())
}
