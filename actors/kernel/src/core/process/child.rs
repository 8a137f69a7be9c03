//! One Python process: whether it is there, and which state of the session it holds.

use nbos_protocol::{CellSeq, Version};
use nbos_python::Group;

use super::deferred::Deferred;
use crate::core::{Log, Micros};

/// An apply that shows no progress for so long may have hung; more is given for what is large.
const APPLY_DEADLINE_US: Micros = 120_000_000;
/// An import that waits for a network looks like one that hangs. Each process that was ended for it multiplies the time by this factor, so
/// that the second one has 16 minutes.
const MORE_TIME: Micros = 8;
/// The time grows so often, to 17 hours.
const MOST_RAISES: u32 = 3;

/// A slow disk's reading speed: 30 MB/s.
const APPLY_BYTES_PER_US: u64 = 30;

#[derive(Default)]
pub(super) enum Child {
    #[default]
    Off,
    /// Died or failed to start; the next start is due at `at`.
    Pausing {
        at: Micros,
        failures: u32,
        why: String,
    },
    Starting {
        since: Micros,
        failures: u32,
    },
    Live(Live),
}

/// A process that serves requests.
pub(super) struct Live {
    pub(super) pid: u32,
    pub(super) holds: Held,
    pub(super) applying: Option<Applying>,
    pub(super) deferred: Deferred,
    /// It has been told to report nothing until it runs a cell again.
    pub(super) stands_by: bool,
    pub(super) has_run_cell: bool,
    /// Work beside its cells has or wants GPUs. The session's record of work may not know that yet.
    pub(super) has_gpu_work: bool,
}

/// Which state a child has; a fresh one has version 0, that of the empty session.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Held {
    pub(super) version: Version,
    /// Last cell whose effect that includes.
    pub(super) cells: CellSeq,
}

/// A change on its way into the process.
pub(super) struct Applying {
    pub(super) id: u64,
    pub(super) upto: Held,
    pub(super) began: Micros,
    /// When it last showed progress.
    pub(super) since: Micros,
    /// Bytes that go to the child.
    pub(super) bytes: u64,
    /// Groups left for later, with the change that brought them.
    pub(super) left: Vec<(Group, Version)>,
}

impl Child {
    pub(super) fn pid(&self) -> Option<u32> {
        match self {
            Self::Live(live) => Some(live.pid),
            Self::Off | Self::Pausing { .. } | Self::Starting { .. } => None,
        }
    }

    /// It holds the empty session, from which every state can be reached.
    pub(super) fn is_fresh(&self) -> bool {
        match self {
            Self::Off | Self::Pausing { .. } | Self::Starting { .. } => true,
            Self::Live(live) => live.applying.is_none() && live.holds == Held::default(),
        }
    }

    /// The change that led to this version is not needed for this child any more.
    pub(super) fn is_past(&self, version: Version) -> bool {
        match self {
            Self::Live(live) => live.applying.is_none() && version <= live.holds.version,
            // A fresh child starts from the manifest, which has it.
            Self::Off | Self::Pausing { .. } => true,
            Self::Starting { .. } => false,
        }
    }
}

impl Live {
    pub(super) fn new(pid: u32) -> Self {
        Self {
            pid,
            holds: Held::default(),
            applying: None,
            deferred: Deferred::default(),
            stands_by: false,
            has_run_cell: false,
            has_gpu_work: false,
        }
    }
}

impl Held {
    /// The last committed state.
    pub(super) fn newest(log: &Log) -> Self {
        Self {
            version: log.state().version(),
            cells: log.state().cells(),
        }
    }
}

impl Applying {
    /// `hung`: so many processes before this one were ended at their deadline.
    pub(super) fn deadline(&self, hung: u32) -> Micros {
        self.since + APPLY_DEADLINE_US * MORE_TIME.pow(hung.min(MOST_RAISES)) + self.bytes / APPLY_BYTES_PER_US
    }
}
