//! The events and orders of a process, with pins that have no kind.

use std::path::PathBuf;

use nbos_objects::{BlobId, Group};
use nbos_protocol::{Channel, JupyterMessage, Pinned, Refusal};
use serde::Deserialize;

use crate::internal::{Capture, ProcessEvent, ShimOrder, Update};
use crate::{Answer, Captured, GpuUse, Question, Released};

/// A change of state as the child reports it.
#[derive(Clone, Debug)]
pub struct RawDelta {
    pub of: Captured,
    pub groups: Vec<Group>,
    pub deleted: Vec<String>,
    pub pinned: Vec<RawPinned>,
    pub execution_count: u64,
}

#[derive(Clone, Debug, Deserialize)]
pub struct RawPinned {
    pub name: String,
    #[serde(rename = "type")]
    pub type_name: String,
    pub why: String,
    pub home: Option<String>,
    pub cell: Option<u64>,
}

/// A change of state for the child to apply.
#[derive(Clone, Debug, Default)]
pub struct Apply {
    pub id: u64,
    /// The child's request that it answers.
    pub need: Option<u64>,
    pub groups: Vec<Group>,
    /// Groups that exist and are not sent now.
    pub deferred: Vec<Group>,
    /// Groups whose bytes exist nowhere, and why.
    pub failed: Vec<(Group, String)>,
    pub deleted: Vec<String>,
    pub pinned: Vec<Pinned>,
    pub execution_count: u64,
    /// Chunks that are not on this host are waited for this long, in microseconds; groups that still lack some are deferred.
    pub patience: u64,
}

/// What the Python child does.
#[derive(Clone, Debug)]
pub enum ChildEvent {
    /// It serves requests.
    Ready {
        pid: u32,
    },
    Message {
        channel: Channel,
        message: JupyterMessage,
    },
    Delta(RawDelta),
    /// A chunk of a change that is being captured was taken.
    Chunk(BlobId),
    /// A chunk cannot be stored now; it is tried again while the child waits.
    ChunkWaits(Refusal),
    /// A chunk could not be stored in time: the change it belongs to is lost.
    ChunkLost(Refusal),
    /// An `Apply` is on its way, with these groups left for later because their bytes are not here.
    Applying {
        id: u64,
        left: Vec<String>,
    },
    /// An `Apply` was carried out, except for what is named.
    Applied {
        id: u64,
        failed: Vec<String>,
    },
    /// The cell about to run can touch these groups, which were left for later.
    Need {
        id: u64,
        keys: Vec<String>,
    },
    /// Which of the names that the process was asked about the cell can touch.
    Touched {
        id: u64,
        names: Vec<String>,
        gpu: GpuUse,
    },
    /// A cell ended and its GPUs are free, but for what could not leave them. Comes before the cell's change.
    Released(Released),
    /// CUDA has started in the process. It sees these GPUs, by uuid, and no others as long as it lives.
    Cuda {
        shown: Vec<String>,
    },
    /// These files of its directory have changed. It waits until other hosts can have them.
    Files {
        id: u64,
        /// Below the directory.
        paths: Vec<PathBuf>,
    },
    Ask {
        id: u64,
        question: Question,
    },
    /// Copies of the session's memory are off these devices of the host.
    Vacated {
        indices: Vec<u32>,
    },
    /// Whether the process can be taken off its GPUs as it is. If nothing is against it, the process calls CUDA no more until it is told to.
    Aside {
        against: Option<String>,
    },
    /// The process ended, or could not be started: why.
    Exited {
        why: String,
    },
}

/// To the child.
pub enum Order {
    Apply(Box<Apply>),
    Scrub {
        id: u64,
    },
    Touches {
        id: u64,
        code: String,
        of: Vec<String>,
    },
    /// Others need these devices of the host: copies of the session's memory go from there.
    Vacate {
        indices: Vec<u32>,
    },
    /// The process is to be taken off its GPUs as it is: it says whether it can be, and then calls CUDA no more.
    Aside,
    /// It may call CUDA, which shows it these GPUs.
    Back {
        shown: Vec<String>,
    },
    /// What became of the files that the process told of: what the user is to know, and whether it has to tell of them again.
    Filed {
        need: u64,
        news: Vec<String>,
        again: bool,
    },
    /// To a question of the process; or why there is none.
    Answer {
        need: u64,
        answer: Result<Answer, String>,
    },
    /// Another process runs the session's cells. What passes found in these groups is to be reported again when this one does.
    StandBy {
        again: Vec<String>,
    },
}

impl ChildEvent {
    /// None for an event that the releases do not have.
    pub(super) fn of(event: ProcessEvent) -> Option<Self> {
        Some(match event {
            ProcessEvent::Building { .. } | ProcessEvent::GpuWork { .. } | ProcessEvent::GpuRest { .. } => return None,
            ProcessEvent::Delta(capture) => Self::Delta(capture.into()),
            ProcessEvent::ChunkWaits(error) => Self::ChunkWaits(error.into()),
            ProcessEvent::ChunkLost(error) => Self::ChunkLost(error.into()),
            ProcessEvent::Ready { pid } => Self::Ready { pid },
            ProcessEvent::Message { channel, message } => Self::Message { channel, message },
            ProcessEvent::Chunk(id) => Self::Chunk(id),
            ProcessEvent::Applying { id, left } => Self::Applying { id, left },
            ProcessEvent::Applied { id, failed } => Self::Applied { id, failed },
            ProcessEvent::Need { id, keys } => Self::Need { id, keys },
            ProcessEvent::Touched { id, names, gpu } => Self::Touched { id, names, gpu },
            ProcessEvent::Released(released) | ProcessEvent::ReleasedAtPrompt(released) => Self::Released(released),
            ProcessEvent::Cuda { shown } => Self::Cuda { shown },
            ProcessEvent::Files { id, paths } => Self::Files { id, paths },
            ProcessEvent::Ask { id, question } => Self::Ask { id, question },
            ProcessEvent::Vacated { indices } => Self::Vacated { indices },
            ProcessEvent::Aside { against } => Self::Aside { against },
            ProcessEvent::Exited { why } => Self::Exited { why },
        })
    }
}

impl From<Capture> for RawDelta {
    fn from(capture: Capture) -> Self {
        let pinned = capture.pinned.into_iter().map(|pin| RawPinned {
            name: pin.name,
            type_name: pin.type_name,
            why: pin.why,
            home: pin.home,
            cell: pin.cell,
        });
        Self {
            of: capture.of,
            groups: capture.groups,
            deleted: capture.deleted,
            pinned: pinned.collect(),
            execution_count: capture.execution_count,
        }
    }
}

impl From<Order> for ShimOrder {
    fn from(order: Order) -> Self {
        match order {
            Order::Apply(apply) => Self::Apply(Box::new((*apply).into())),
            Order::Scrub { id } => Self::Scrub { id },
            Order::Touches { id, code, of } => {
                let files = of.iter().filter(|name| name.starts_with("./")).cloned().collect();
                Self::Touches { id, code, of, files }
            }
            Order::Vacate { indices } => Self::Vacate { indices },
            Order::Aside => Self::Aside,
            Order::Back { shown } => Self::Back { shown },
            Order::Filed { need, news, again } => Self::Filed { need, news, again },
            Order::Answer { need, answer } => Self::Answer { need, answer },
            Order::StandBy { again } => Self::StandBy { again },
        }
    }
}

impl From<Apply> for Update {
    fn from(apply: Apply) -> Self {
        Self {
            id: apply.id,
            need: apply.need,
            groups: apply.groups,
            deferred: apply.deferred,
            failed: apply.failed,
            deleted: apply.deleted,
            execution_count: apply.execution_count,
            patience: apply.patience,
            pinned: apply.pinned.into_iter().map(Into::into).collect(),
        }
    }
}
