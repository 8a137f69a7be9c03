//! The replica's Python process: started, told what to do, and ended.

mod priority;
mod progress;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use nbos_files::Files;
use nbos_objects::{BlobId, Chunks};
use nbos_protocol::internal::{Gaps, set_meta};
use nbos_protocol::{Channel, JupyterMessage, Level};
use nbos_python::internal::{
    Envelope, EventSink, ProcessEvent, ProcessHandle, Project, ShimOrder, Update, start_python,
};
use nbos_python::{Answer, ChildId, Group, KernelEnv, Start};
use nbos_supervision::SpawnTask;
use serde_json::json;
use tokio::sync::mpsc::error::TrySendError;

use self::priority::{Expendable, IS_REVERSIBLE, Lowered};
use self::progress::Progress;
use super::context::{Context, now};
use super::files::{self, named_files};
use super::message::Message;
use crate::core::{Action, AfterSave, ChildCommand, Core, Durable, Event, Micros, PREFERENCE_KEY};
use crate::state::{Behind, Record, SavePoint, Stale, Unkept, Untold, Written, checkout_marker};

/// Groups of the session that only replicas read.
const RECORDS: [&str; 9] = [
    Gaps::KEY,
    Stale::KEY,
    Unkept::KEY,
    Untold::KEY,
    PREFERENCE_KEY,
    SavePoint::KEY,
    Written::KEY,
    Behind::KEY,
    Durable::KEY,
];

/// The group that lists the keys of restored groups: `RESTORED` in `nbos_kernel/internal/apply/checkout.py`.
const RESTORED: &str = "@restored";

#[derive(Default)]
pub(super) struct Process {
    child: Option<ProcessHandle>,
    /// The process that the guard was last told to stop, and the time for that.
    guarded: Option<(u32, Micros)>,
    lowered: Option<Lowered>,
    expendable: Option<Expendable>,
    progress: Progress,
}

impl Process {
    pub(super) fn handle(&self) -> Option<&ProcessHandle> {
        self.child.as_ref()
    }

    pub(super) fn id(&self) -> Option<ChildId> {
        Some(self.handle()?.id)
    }

    pub(super) fn pid(&self) -> Option<u32> {
        self.handle()?.pid()
    }

    /// Ends the process, and says whether there was one.
    pub(super) fn end(&mut self) -> bool {
        self.child.take().is_some()
    }

    /// Gives the process to another owner, if there is one.
    pub(super) fn take(&mut self) -> Option<Self> {
        self.child.take().map(|child| Self {
            child: Some(child),
            ..Self::default()
        })
    }

    pub(super) fn deadline(&self, core: &Core) -> Option<Micros> {
        let look = core.is_loading().then_some(self.progress.due);
        let lowered = self.lowered.as_ref().map(|it| it.due);
        let soon = self.is_to_give_way(core).then(now);
        [soon, look, lowered].into_iter().flatten().min()
    }

    /// A small change is applied between two ticks, and so costs no system call.
    pub(super) fn tick(&mut self, core: &Core) -> Option<Event> {
        if self.is_to_give_way(core) {
            self.lowered = self.pid().and_then(|pid| Lowered::of(pid, now()));
        } else if let Some(lowered) = self.lowered.as_mut().filter(|it| it.due <= now()) {
            lowered.look(now());
        }
        (core.is_loading() && self.progress.due <= now()).then(|| self.progress.look(now(), self.pid()))?
    }

    /// The process is a spare: all others come first when processors or memory are short.
    pub(super) fn step_back(&mut self) {
        self.lowered = self.pid().and_then(|pid| Lowered::of(pid, now()));
        self.expendable = self.pid().and_then(Expendable::of);
    }

    pub(super) fn step_forward(&mut self) {
        (self.lowered, self.expendable) = (None, None);
    }

    fn is_to_give_way(&self, core: &Core) -> bool {
        self.lowered.is_none() && core.gives_way() && *IS_REVERSIBLE
    }

    pub(super) fn saved(&self, cx: &Context, need: u64, result: Result<AfterSave, String>) {
        let answer = result.map(|after| Answer {
            texts: match after {
                AfterSave::GoesOn => Vec::new(),
                AfterSave::Stands => vec![b"stands".to_vec()],
                AfterSave::Yields => vec![b"yields".to_vec()],
                AfterSave::Late => vec![b"late".to_vec()],
            },
            ..Answer::default()
        });
        self.order(cx, ShimOrder::Answer { need, answer });
    }

    pub(super) fn stand_by(&self, cx: &Context, mut again: Vec<String>) {
        again.retain(|key| key != files::KEY && !RECORDS.contains(&key.as_str()));
        self.order(cx, ShimOrder::StandBy { again });
    }

    /// Makes the chunks local, as far as that goes in the time given, and hands the change to the child.
    pub(super) fn apply(
        &self,
        cx: &Context,
        core: &Core,
        here: Chunks,
        files: Option<(Files, PathBuf)>,
        mut apply: Update,
    ) {
        let Some(child) = &self.child else {
            return;
        };
        let (orders, id, myself) = (child.orders(), child.id, cx.myself.clone());
        apply.groups.retain(|group| !RECORDS.contains(&group.key.as_str()));
        Self::name_restored(core, &mut apply.groups);
        let newest = named_files(&mut apply.groups);
        let chunks: Vec<BlobId> = apply.groups.iter().flat_map(|group| group.chunks()).copied().collect();
        let hold = here.hold_for_reading(&chunks);
        cx.myself.spawn_task(async move {
            if let Some((files, folder)) = files {
                // Modules are imported from files, and variables open them.
                files.follow(&folder, newest).await;
            }
            let patience = Duration::from_micros(apply.patience);
            let (groups, left) = here.local(std::mem::take(&mut apply.groups), patience).await;
            apply.groups = groups;
            let event = ProcessEvent::Applying {
                id: apply.id,
                left: left.iter().map(|group| group.key.clone()).collect(),
            };
            apply.deferred.extend(left);
            let _ = myself.cast(Message::Child(Envelope {
                id,
                event,
                permit: None,
            }));
            // A closed channel means that the process is gone, which its own event tells.
            let _ = orders.send(ShimOrder::Apply(Box::new(apply))).await;
            if !chunks.is_empty() {
                // The side channel holds the chunks once it has taken the order out of its queue.
                drop(orders.reserve_many(orders.max_capacity()).await);
            }
            drop(hold);
        });
    }

    /// Tells the process which groups a checkout has brought. A process that loads them much later has to know that too.
    fn name_restored(core: &Core, groups: &mut Vec<Group>) {
        let manifest = core.state().manifest();
        let keys = groups.iter().map(|group| &group.key);
        let restored: Vec<&String> = keys
            .filter(|key| manifest.get(key).is_some_and(|entry| entry.is_restored))
            .collect();
        if !restored.is_empty() {
            let (key, inline) = (RESTORED.to_owned(), json!(restored).to_string().into());
            groups.push(Group {
                key,
                inline,
                ..checkout_marker()
            });
        }
    }

    pub(super) fn order(&self, cx: &Context, order: ShimOrder) {
        if let Some(child) = &self.child {
            let orders = child.orders();
            // Tasks run in any order, and a `vacate` must not come after the answer that lends the GPUs again.
            if let Err(TrySendError::Full(order)) = orders.try_send(order) {
                cx.myself.spawn_task(async move { drop(orders.send(order).await) });
            }
        }
    }

    pub(super) fn send(&self, cx: &Context, channel: Channel, mut message: JupyterMessage) {
        let Some(child) = &self.child else {
            return;
        };
        let has_older_nodes = cx.level() < Level::GAPS;
        if has_older_nodes
            && message
                .header_fields()
                .is_some_and(|it| it.msg_type == "execute_request")
        {
            set_meta(&mut message, "older_nodes", true.into());
        }
        if !child.send(channel, message) {
            // A thousand unread messages: the process does not read any more.
            tracing::warn!(
                channel = channel.name(),
                "python process does not take messages, ending it"
            );
            child.kill();
        }
    }

    pub(super) fn start(&mut self, cx: &Context, given: KernelEnv, project: Option<Project>, chunks: Chunks) {
        // A replica's process and its spare must have different ids.
        static STARTS: AtomicU64 = AtomicU64::new(1);
        let number = STARTS.fetch_add(1, Ordering::Relaxed);
        let start = Start {
            id: ChildId(number),
            pythons: cx.services.pythons.clone(),
            kernelspec: cx.identity.spec.name.clone(),
            given,
            chunks,
        };
        let myself = cx.myself.clone();
        let sink: EventSink = Arc::new(move |flow| {
            let _ = myself.cast(Message::Child(flow));
        });
        // The process outlives the cell that it is started for.
        let span = tracing::info_span!(parent: None, "python", kernel = %cx.identity.kernel, process = number);
        self.child = Some(span.in_scope(|| start_python(start, project, sink)));
    }

    /// Comes before the actions of each step, so that the guard knows of a cell before its process does.
    ///
    /// The guard stops the process of a running cell when its permit is over. A process that is about to be killed stays stopped.
    pub(super) fn prepare(&mut self, cx: &Context, core: &Core, actions: &[Action]) {
        self.lowered.take_if(|_| !core.gives_way());
        if let Some(lowered) = self.lowered.as_mut().filter(|_| core.state().running().is_some()) {
            lowered.note_cell(now());
        }
        let is_killed = |action: &Action| matches!(action, Action::Child(ChildCommand::Kill));
        let pid = self.pid().filter(|_| !actions.iter().any(is_killed));
        let limit = pid.zip(core.runs_until());
        if let (true, Some(pid)) = (std::mem::replace(&mut self.guarded, limit) != limit, pid) {
            let time = limit.map(|(_, until)| Duration::from_micros(until.saturating_sub(now())));
            cx.services.guard.let_run(pid, time);
        }
    }
}
