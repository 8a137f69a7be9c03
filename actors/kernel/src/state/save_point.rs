//! The newest save point of a session: a change that a cell has committed while it ran.
//!
//! The variables of a save point are an ordinary `StateScrubbed`, so it is taken whole or not at all (invariant 17). The same change has a
//! group that says which cell made it and how that cell goes on. Python never gets that group.

use bytes::Bytes;
use nbos_protocol::JupyterMessage;
use nbos_python::Group;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::KernelState;

/// Stored as JSON, so that later versions can add fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SavePoint {
    // The process says these: `Point` in `nbos_kernel/saves/points.py`.
    /// The number under which the process waits for the commit.
    pub need: u64,
    /// Where the cell was, for people: "after epoch = 36".
    pub place: String,
    /// The code that goes on from here.
    pub rest: Option<String>,
    /// Why there is no such code.
    pub obstacle: String,
    /// The cell is in a loop that makes a save point when it is asked to.
    pub is_in_loop: bool,
    /// The user has said `resume=True`.
    pub resumes_unasked: bool,
    /// The cell may give its GPUs to others here.
    pub yields: bool,

    // The executor adds these.
    /// Unix time in microseconds. No two save points of a session have the same.
    pub at: u64,
    pub msg_id: String,
    /// The content of the cell's request, without its code.
    pub options: Map<String, Value>,
    /// The GPUs that the request's metadata ask for.
    pub gpus: Option<u64>,

    // The log changes these.
    /// How often the cell has gone on by itself after a failure.
    pub resumes: u32,
    /// Why the cell was cut last, for people.
    pub cut_by: String,
    /// The header of the cell's request, while the cell waits to go on.
    pub suspended: Option<String>,
}

/// The files that the running cell has written, where hosts have disks of their own. `nbos_kernel/project/courier.py` reports them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Written {
    pub msg_id: String,
    pub host: String,
    /// Files that other hosts can have.
    pub saved: Paths,
    /// Files that this host alone has as they are now.
    pub unsaved: Paths,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Paths {
    /// The newest few.
    pub named: Vec<String>,
    pub count: usize,
}

/// A group of the session that replicas read and write.
pub(crate) trait Record: Serialize + DeserializeOwned {
    const KEY: &'static str;

    fn among<'a>(groups: impl IntoIterator<Item = &'a Group>) -> Option<Self> {
        let group = groups.into_iter().find(|group| group.key == Self::KEY)?;
        serde_json::from_slice(&group.inline).ok()
    }

    fn of(state: &KernelState) -> Option<Self> {
        Self::among(state.manifest.get(Self::KEY).map(|entry| &entry.group))
    }

    fn group(&self) -> Group {
        Group {
            key: Self::KEY.to_owned(),
            names: Vec::new(),
            rank: 0,
            inline: serde_json::to_vec(self).expect("invariant: numbers and texts").into(),
            buffers: Vec::new(),
        }
    }
}

impl Record for SavePoint {
    const KEY: &'static str = "@save";
}

impl Record for Written {
    const KEY: &'static str = "@written";
}

impl Written {
    /// The files that stay on their host are not saved, although they were published.
    pub(crate) fn without(mut self, stays: impl Fn(&str) -> bool) -> Self {
        for path in self.saved.named.extract_if(.., |path| stays(path)) {
            self.saved.count = self.saved.count.saturating_sub(1);
            self.unsaved.count = self.unsaved.count.saturating_add(1);
            self.unsaved.named.push(path);
        }
        self
    }
}

impl SavePoint {
    /// Writes into the reply of a cut cell that its error speaks of this save point.
    pub(crate) fn name_in(&self, reply: &mut JupyterMessage) {
        reply.metadata = self.mark();
    }

    fn mark(&self) -> Bytes {
        json!({"nbos": {"save_point": self.at}}).to_string().into()
    }
}

impl KernelState {
    /// The newest save point, if the running cell has made it.
    pub(crate) fn running_save_point(&self) -> Option<SavePoint> {
        let running = self.running.as_ref()?;
        SavePoint::of(self).filter(|point| point.msg_id == running.msg_id)
    }

    /// The save point of a cell that was cut and is to go on.
    pub(crate) fn suspended(&self) -> Option<SavePoint> {
        if self.running.is_some() {
            return None;
        }
        SavePoint::of(self).filter(|point| point.suspended.is_some())
    }

    /// Whether the error of a cut cell was written before the log had the cell's newest save point. It would name another state than the
    /// session has.
    pub(super) fn misses_save_point(&self, reply: &JupyterMessage) -> bool {
        self.running_save_point()
            .is_some_and(|point| reply.metadata != point.mark())
    }

    /// No process holds the record, so the session keeps its version.
    pub(super) fn amend(&mut self, point: &SavePoint) {
        self.manifest.amend(point.group());
    }
}
