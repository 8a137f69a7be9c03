//! What a Python process tells its replica.

use std::path::PathBuf;

use nbos_objects::BlobId;
use nbos_protocol::internal::CodedError;
use nbos_protocol::{Channel, JupyterMessage};
use serde::Deserialize;

use crate::change::Capture;
use crate::question::Question;

/// What the Python child does.
#[derive(Clone, Debug)]
pub enum ProcessEvent {
    /// The project's environment is still being built for it. The text has the builder's new lines, if any.
    Building {
        text: String,
    },
    /// It serves requests.
    Ready {
        pid: u32,
    },
    Message {
        channel: Channel,
        message: JupyterMessage,
    },
    Delta(Capture),
    /// A chunk of a change that is being captured was taken.
    Chunk(BlobId),
    /// A chunk cannot be stored now; it is tried again while the child waits.
    ChunkWaits(CodedError),
    /// A chunk could not be stored in time: the change it belongs to is lost.
    ChunkLost(CodedError),
    /// An `Update` is on its way, with these groups left for later because their bytes are not here.
    Applying {
        id: u64,
        left: Vec<String>,
    },
    /// An `Update` was carried out, except for what is named.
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
    /// As `Released`, but the cell has not ended: it waits for its user.
    ReleasedAtPrompt(Released),
    /// The process needs its GPUs beside or after its cells, until `GpuRest`. Each gets one `GpuLent`. `what` is users' text.
    GpuWork {
        id: u64,
        what: String,
    },
    /// That work needs no GPUs any more, or no longer waits for them.
    GpuRest {
        left: Vec<LeftOnDevice>,
        /// The work waits for its user.
        waits: bool,
    },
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

/// Whether a cell can use a GPU. "Not" is a proof; anything doubtful is "may".
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct GpuUse {
    pub may: bool,
    /// What leads there, for people.
    pub why: Option<String>,
}

/// What a cell left on its GPUs.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Released {
    pub msg_id: String,
    pub took_us: u64,
    pub left: Vec<LeftOnDevice>,
}

/// Memory that stays on a device until its process ends, or until the notebook lets go of what holds it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct LeftOnDevice {
    /// The device's index on its host.
    pub index: u32,
    pub bytes: u64,
    pub why: String,
}
