//! Answers requests to change the membership, on any control node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use nbos_consensus::Group;
use nbos_consensus::service::{AGREE_WITHIN, Answer, Handler, Service, read};
use nbos_mesh::codec::to_bytes;
use nbos_mesh::{Mesh, NodeName, PeerState};
use nbos_protocol::Refusal;
use nbos_protocol::internal::{Coded, CodedError, ErrorCode};
use nbos_protocol::time::now_us;
use nbos_supervision::ChildSpec;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;

use super::change::Circumstances;
use super::open_tokens::check_roles;
use super::{MemberChange, Roster};
use crate::command::ControlCommand;
use crate::documents::MAX_DOCUMENT;
use crate::error::Error;
use crate::facts::Fact;
use crate::handle::ControlHandle;
use crate::request::propose;
use crate::state::{ControlState, Duty, Outcome};

/// The mesh path at which every node answers a [`PeerRequest`].
pub const PEER_PATH: &str = "roster";

/// A question about membership to any node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum PeerRequest {
    /// The sender's roster in JSON, if it has one. The answer is the receiver's.
    Exchange(Option<String>),
    /// Asks whether this node can be removed without a loss, as far as the receiver is concerned. The answer is a `bool`.
    MayGo(NodeName),
}

/// The part of a control node that changes the roster.
#[derive(Clone)]
#[non_exhaustive]
pub struct MemberService {
    pub(super) mesh: Mesh,
    pub(super) control: Group,
    /// The other groups of the control nodes.
    pub(super) others: Vec<Group>,
    /// The state of this node's replica of `control`.
    pub(super) view: watch::Receiver<Arc<ControlState>>,
    /// The roster that this node writes if the cluster has none.
    pub(super) first: Option<Roster>,
    /// The replicas of a new kernel.
    replicas: usize,
}

impl MemberService {
    pub fn new(
        mesh: Mesh,
        (control, view): (Group, watch::Receiver<Arc<ControlState>>),
        others: Vec<Group>,
        first: Option<Roster>,
        replicas: usize,
    ) -> Self {
        Self {
            mesh,
            control,
            others,
            view,
            first,
            replicas,
        }
    }

    /// The service, and the loop that keeps the control groups as the membership says.
    pub fn children(self) -> [ChildSpec; 2] {
        // `nbos tree` shows this name.
        let reconciler = ChildSpec::task_with("steward", self.clone(), Self::keep_groups);
        [Service::child(self), reconciler]
    }

    /// The outer error says why this node cannot decide now; the client asks again.
    async fn change(&self, change: MemberChange) -> Result<Result<Roster, Refusal>, CodedError> {
        self.control.linearize(AGREE_WITHIN).await.map_err(|it| it.coded())?;
        let state = self.state();
        let not_yet = || ErrorCode::NoLeader.error("the cluster has not listed its members yet");
        let old = state.membership().ok_or_else(not_yet)?;
        let replicas = state.kernels.values().map(|kernel| kernel.replicas.len());
        let now = Circumstances {
            now_us: now_us(),
            up: self.up(),
            hosts: state.hosts.keys().cloned().collect(),
            replicas: replicas.fold(state.overrides().replicas.unwrap_or(self.replicas), usize::max),
        };
        if let MemberChange::Admit {
            applicant,
            proof,
            session,
        } = &change
            && let Err(refusal) = old
                .key_for(proof, session)
                .and_then(|key| check_roles(&state, &key, applicant))
        {
            return Ok(Err(refusal));
        }
        let stays = match &change {
            MemberChange::Add { name, .. } => old.members.get(name).filter(|it| it.is_leaving).map(|_| name.clone()),
            _ => None,
        };
        let new = match old.changed(change, &now) {
            Ok(new) if new.to_json().len() > MAX_DOCUMENT => {
                let why = "the list of members is full; remove nodes that are gone";
                return Ok(Err(ErrorCode::MemberNotAdded.refusal(why)));
            }
            Ok(new) => self.store(old, new).await?,
            Err(refusal) => return Ok(Err(refusal)),
        };
        if let Some(host) = stays {
            let duty = Duty::Serving;
            propose(&self.control, &self.view, ControlCommand::SetDuty { host, duty }).await?;
        }
        Ok(Ok(new))
    }

    /// Stores `new` as the revision after `old`, unless the two are the same.
    pub(super) async fn store(&self, old: &Roster, mut new: Roster) -> Result<Roster, CodedError> {
        if new != *old {
            new.revision = old.revision + 1;
            if let Outcome::Refused(refusal) = self.propose(&new).await? {
                return Err(refusal.into());
            }
        }
        Ok(new)
    }

    pub(super) async fn propose(&self, membership: &Roster) -> Result<Outcome, CodedError> {
        let (at_us, fact) = (now_us(), Fact::Membership(Arc::new(membership.clone())));
        propose(&self.control, &self.view, ControlCommand::Record { at_us, fact }).await
    }

    pub(super) fn state(&self) -> Arc<ControlState> {
        Arc::clone(&self.view.borrow())
    }

    /// The nodes that answer, this one included.
    pub(super) fn up(&self) -> BTreeSet<NodeName> {
        let peers = Arc::clone(&self.mesh.subscribe().borrow());
        let up = peers.iter().filter(|(_, it)| matches!(it.state, PeerState::Up { .. }));
        up.map(|(name, _)| name).chain([self.mesh.local()]).cloned().collect()
    }
}

impl Handler for MemberService {
    const PATH: &str = "members";

    fn replica(&self) -> (&Mesh, &Group) {
        (&self.mesh, &self.control)
    }

    fn answer<'a>(&'a self, request: &'a [u8]) -> BoxFuture<'a, Answer> {
        Box::pin(async move { Ok(to_bytes(&self.change(read(request)?).await?)) })
    }
}

impl ControlHandle {
    /// Changes the roster, and returns it as it is afterwards.
    ///
    /// # Errors
    /// `NB0221` to `NB0226` and `NB0229`, which change nothing.
    pub async fn change_members(&self, change: MemberChange, within: Duration) -> Result<Roster, Error> {
        let client = self.client.of(MemberService::PATH);
        let answer = client.ask_until::<Result<Roster, Refusal>>(&change, Instant::now() + within);
        answer.await.map_err(Error::Unreachable)?.map_err(Error::Refused)
    }
}
