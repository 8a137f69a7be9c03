//! What a session remembers about its GPUs from cell to cell. It is a group of the session's state, so it moves with the session and ends with
//! a restart. Python never sees it.

use nbos_protocol::GpuWish;
use serde::{Deserialize, Serialize};

use crate::state::{KernelState, Record};

pub(crate) const KEY: &str = "@gpus";

/// Stored as JSON, so that later versions can add fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::core) struct Preference {
    /// The wish of the last `%gpu`.
    pub(super) chosen: Option<GpuWish>,
    /// The GPUs on which CUDA ran last, in a kernel that has none by default. The session's tensors belong there in every later process.
    pub(super) of_cuda: Option<GpuWish>,
}

impl Preference {
    pub(in crate::core) fn of(state: &KernelState) -> Self {
        Record::of(state).unwrap_or_default()
    }
}

impl Record for Preference {
    const KEY: &'static str = KEY;
}
