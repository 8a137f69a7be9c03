//! The control group's state machine: which hosts there are, which kernels, and where their replicas live.
//!
//! Pure: commands come from the control log in the same order on every control node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use nbos_mesh::NodeName;
use nbos_mesh::internal::Extensible;
use nbos_protocol::internal::{ErrorCode, Specification};
use nbos_protocol::{KernelId, KernelSpec, Refusal};
use serde::{Deserialize, Serialize};

use crate::documents::Documents;
use crate::facts::Facts;
use crate::learned::Learned;
use crate::moves::{Move, Undone};
use crate::people::People;
use crate::scaled::ScaledHosts;
use crate::view::History;

pub(crate) type Specifications = BTreeMap<KernelId, Extensible<Arc<Specification>>>;

/// Everything the control group agrees on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ControlState {
    /// Raised by every command that changed something; watchers compare it.
    pub version: u64,
    pub hosts: BTreeMap<NodeName, HostRecord>,
    pub kernels: BTreeMap<KernelId, KernelRecord>,
    /// Jupyter sessions (`/api/sessions`) by id.
    pub sessions: BTreeMap<String, SessionRecord>,
    /// Hosts that scaling ordered.
    pub scaled: ScaledHosts,
    /// None until a leader's policy has learned anything.
    pub learned: Option<Learned>,
    /// Next replica id to give out; never reused, so a wiped replica can never pass for its predecessor.
    pub(crate) next_replica: u64,
    /// What pages keep for their users, and environments.
    pub documents: Documents,
    /// Kernels that are one process on one host.
    pub foreign: BTreeSet<KernelId>,
    pub people: Arc<People>,
    #[serde(skip)]
    pub(crate) facts: Arc<Facts>,
    #[serde(skip)]
    pub(crate) specs: Specifications,
    #[serde(skip)]
    pub(crate) history: History,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostRecord {
    /// Boot id of the process that registered last.
    pub incarnation: u64,
    /// Devices of this host.
    pub gpus: u32,
    pub duty: Duty,
}

/// Whether a host takes replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Duty {
    #[default]
    Serving,
    /// Nothing new goes there, and what is there moves away.
    Draining,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KernelRecord {
    pub id: KernelId,
    pub spec: KernelSpec,
    /// In order of preference as executor; distinct hosts (invariant 1).
    pub replicas: Vec<Placement>,
    /// The replicas that formed the group when the kernel was created; a host that has none of its log starts from these.
    pub founders: Vec<Placement>,
    /// Unix time, microseconds, of creation.
    pub created_us: u64,
    /// A replica on its way to another host.
    pub moving: Option<Move>,
    /// The last move, when it came to nothing.
    pub undone: Option<Undone>,
}

/// One replica on one host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Placement {
    pub replica: u64,
    pub host: NodeName,
}

/// A Jupyter session: a notebook path bound to a kernel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionRecord {
    pub id: String,
    pub path: String,
    pub name: String,
    /// `notebook`, `console`, …: the client's word.
    pub kind: String,
    pub kernel: KernelId,
}

/// What a command did. A repeated command answers as the first one did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Done,
    Kernel(Box<KernelRecord>),
    Refused(Refusal),
}

impl ControlState {
    /// The specification of a kernel. Its record has only the facts that released programs know.
    #[doc(hidden)]
    pub fn spec_of(&self, kernel: &KernelRecord) -> Arc<Specification> {
        let kept = self.specs.get(&kernel.id);
        kept.map_or_else(|| Arc::new((&kernel.spec).into()), |spec| Arc::clone(&spec.0))
    }

    /// Replicas placed on each registered host, those on their way to it or from it included.
    pub fn replicas_by_host(&self) -> BTreeMap<&NodeName, usize> {
        let mut counts: BTreeMap<&NodeName, usize> = self.hosts.keys().map(|host| (host, 0)).collect();
        for placement in self.kernels.values().flat_map(KernelRecord::placements) {
            *counts.entry(&placement.host).or_default() += 1;
        }
        counts
    }

    /// Invariant 1.
    pub fn replicas_on_distinct_hosts(&self) -> bool {
        self.kernels.values().all(|kernel| {
            let hosts: BTreeSet<&NodeName> = kernel.placements().map(|placement| &placement.host).collect();
            hosts.len() == kernel.placements().count()
        })
    }

    pub(crate) fn register_host(&mut self, host: NodeName, incarnation: u64, gpus: u32) -> Outcome {
        if self.scaled.retires(&host) || self.has_removed(&host) {
            return refused(ErrorCode::HostLeaving, format!("host {host} is being removed"));
        }
        // A host that is being drained stays so when its process starts anew.
        let duty = self.hosts.get(&host).map_or(Duty::Serving, |before| before.duty);
        let record = HostRecord {
            incarnation,
            gpus,
            duty,
        };
        self.hosts.insert(host, record);
        Outcome::Done
    }

    pub(crate) fn create_kernel(
        &mut self,
        id: KernelId,
        spec: Arc<Specification>,
        hosts: Vec<NodeName>,
        at_us: u64,
    ) -> Outcome {
        if let Some(existing) = self.kernels.get(&id) {
            return Outcome::Kernel(Box::new(existing.clone()));
        }
        let distinct: BTreeSet<&NodeName> = hosts.iter().collect();
        if hosts.is_empty() || distinct.len() != hosts.len() {
            return refused(ErrorCode::NoSuitableHosts, "a kernel needs distinct hosts".to_owned());
        }
        if let Some(unknown) = hosts.iter().find(|host| !self.hosts.contains_key(*host)) {
            return refused(ErrorCode::NoSuitableHosts, format!("host {unknown} is not registered"));
        }
        let replicas: Vec<Placement> = hosts
            .into_iter()
            .map(|host| {
                self.next_replica += 1;
                Placement {
                    replica: self.next_replica,
                    host,
                }
            })
            .collect();
        let record = KernelRecord {
            id,
            spec: (&*spec).into(),
            founders: replicas.clone(),
            replicas,
            created_us: at_us,
            moving: None,
            undone: None,
        };
        self.specs.insert(id, Extensible(spec));
        self.kernels.insert(id, record.clone());
        Outcome::Kernel(Box::new(record))
    }

    pub(crate) fn respecify(&mut self, kernel: KernelId, spec: &Specification) -> Outcome {
        let Some(KernelRecord { spec: kept, .. }) = self.kernels.get_mut(&kernel) else {
            return no_kernel(kernel);
        };
        let mut spec = spec.clone();
        (spec.name, spec.gpus, spec.vram, spec.memory) = (kept.name.clone(), kept.gpus, kept.vram, kept.memory);
        *kept = (&spec).into();
        self.specs.insert(kernel, Extensible(Arc::new(spec)));
        Outcome::Done
    }

    pub(crate) fn keep_survivors(&mut self, kernel: KernelId, replicas: &BTreeSet<u64>) -> Outcome {
        let Some(record) = self.kernels.get_mut(&kernel) else {
            return no_kernel(kernel);
        };
        let kept = record.placements().filter(|it| replicas.contains(&it.replica));
        let kept: Vec<_> = kept.cloned().collect();
        if kept.len() != replicas.len() || kept.is_empty() {
            return refused(
                ErrorCode::ReplicaUnknown,
                format!("kernel {kernel} has other replicas by now"),
            );
        }
        (record.replicas, record.moving) = (kept, None);
        Outcome::Done
    }

    pub(crate) fn delete_kernel(&mut self, id: KernelId) -> Outcome {
        self.sessions.retain(|_, session| session.kernel != id);
        self.foreign.remove(&id);
        self.specs.remove(&id);
        if let Some(learned) = &mut self.learned {
            learned.demands.remove(&id);
        }
        match self.kernels.remove(&id) {
            Some(_) => {
                self.tidy_people();
                Outcome::Done
            }
            None => no_kernel(id),
        }
    }

    pub(crate) fn learn(&mut self, mut learned: Learned) -> Outcome {
        learned.demands.retain(|kernel, _| self.kernels.contains_key(kernel));
        self.learned = Some(learned);
        Outcome::Done
    }

    pub(crate) fn set_duty(&mut self, host: NodeName, duty: Duty) -> Outcome {
        match self.hosts.get_mut(&host) {
            Some(record) => {
                record.duty = duty;
                Outcome::Done
            }
            None => refused(ErrorCode::HostUnknown, format!("host {host} is not registered")),
        }
    }

    pub(crate) fn put_session(&mut self, session: SessionRecord) -> Outcome {
        if !self.kernels.contains_key(&session.kernel) {
            return no_kernel(session.kernel);
        }
        self.sessions.insert(session.id.clone(), session);
        Outcome::Done
    }

    pub(crate) fn delete_session(&mut self, id: &str) -> Outcome {
        match self.sessions.remove(id) {
            Some(_) => {
                self.tidy_people();
                Outcome::Done
            }
            None => refused(ErrorCode::SessionUnknown, format!("session {id} does not exist")),
        }
    }
}

pub(crate) fn refused(code: ErrorCode, message: String) -> Outcome {
    Outcome::Refused(code.refusal(message))
}

pub(crate) fn no_kernel(kernel: KernelId) -> Outcome {
    refused(ErrorCode::KernelUnknown, format!("kernel {kernel} does not exist"))
}
