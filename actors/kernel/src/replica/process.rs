//! The replica's Python process: started, told what to do, and ended.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nbos_objects::BlobId;
use nbos_protocol::internal::{Gaps, set_meta};
use nbos_protocol::{Channel, JupyterMessage, Level};
use nbos_python::{
    self as python, Answer, Apply, ChildEvent, ChildHandle, ChildId, Flow, Group, KernelEnv, Order, Owner, Sink, Start,
};
use nbos_supervision::{SpawnTask, Status};
use serde_json::json;

use super::actor::{State, now};
use super::files::{self, named_files};
use super::message::Message;
use super::renamed;
use crate::core::{Action, AfterSave, Arrival, ChildCommand, Durable, Event, PREFERENCE_KEY};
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

/// The group that lists the keys of restored groups: `RESTORED` in `nbos_kernel/graph/checkout.py`.
const RESTORED: &str = "@restored";

impl State {
    pub(super) fn command_child(&mut self, command: ChildCommand) {
        match command {
            ChildCommand::Start => self.start_child(),
            ChildCommand::Kill => {
                if let Some(child) = self.child.take() {
                    child.kill();
                    self.chunks.forget_progress();
                    self.lose_process();
                    self.note_python(
                        Status::Restarting,
                        Some("ended on purpose: it did not hold the session's state"),
                    );
                }
            }
            ChildCommand::Interrupt => {
                if let Some(child) = &self.child {
                    child.interrupt();
                }
            }
            ChildCommand::Run {
                message,
                mut meta,
                lease,
            } => {
                if lease.is_none() {
                    self.usage.clear();
                }
                self.usage.code_begins();
                self.warn_of_limits();
                self.watch_child_processes(lease);
                meta.devices = lease.map(|lease| self.devices(lease)).unwrap_or_default();
                self.run(message, *meta);
            }
            ChildCommand::Send { channel, message } => self.send_to_child(channel, message),
            ChildCommand::Apply(apply) => self.apply(*apply),
            ChildCommand::Scrub { id } => self.order(Order::Scrub { id }),
            ChildCommand::Saved { need, result } => {
                let answer = result.map(|after| Answer {
                    texts: match after {
                        AfterSave::GoesOn => Vec::new(),
                        AfterSave::Stands => vec![b"stands".to_vec()],
                        AfterSave::Late => vec![b"late".to_vec()],
                    },
                    ..Answer::default()
                });
                self.order(Order::Answer { need, answer });
            }
            ChildCommand::Vacate => self.vacate(),
            ChildCommand::Suspend => self.ask_to_suspend(),
            ChildCommand::StandBy { mut again } => {
                again.retain(|key| key != files::KEY && !RECORDS.contains(&key.as_str()));
                self.order(Order::StandBy { again });
            }
            ChildCommand::Touches { id, code, of } => self.order(Order::Touches { id, code, of }),
        }
    }

    /// Makes the chunks local, as far as that goes in the time given, and hands the change to the child.
    fn apply(&mut self, mut apply: Apply) {
        // A change that a running cell has asked for must not move that cell to another directory.
        if apply.need.is_none() {
            apply.groups.extend(self.follow_rename().as_ref().map(renamed::group));
        }
        let Some(child) = &self.child else {
            return;
        };
        let (orders, id) = (child.orders(), child.id);
        let (here, myself) = (self.chunks.clone(), self.myself.clone());
        apply.groups.retain(|group| !RECORDS.contains(&group.key.as_str()));
        self.name_restored(&mut apply.groups);
        let (files, newest) = (self.files(), named_files(&mut apply.groups));
        let chunks: Vec<BlobId> = apply.groups.iter().flat_map(|group| group.chunks()).copied().collect();
        let hold = here.hold_for_reading(&chunks);
        self.myself.spawn_task(async move {
            if let Some((files, folder)) = files {
                // Modules are imported from files, and variables open them.
                files.follow(&folder, newest).await;
            }
            let patience = Duration::from_micros(apply.patience);
            let (groups, left) = here.local(std::mem::take(&mut apply.groups), patience).await;
            apply.groups = groups;
            let event = ChildEvent::Applying {
                id: apply.id,
                left: left.iter().map(|group| group.key.clone()).collect(),
            };
            apply.deferred.extend(left);
            let _ = myself.cast(Message::Child(Flow {
                id,
                event,
                permit: None,
            }));
            // A closed channel means that the process is gone, which its own event tells.
            let _ = orders.send(Order::Apply(Box::new(apply))).await;
            if !chunks.is_empty() {
                // The side channel holds the chunks once it has taken the order out of its queue.
                drop(orders.reserve_many(orders.max_capacity()).await);
            }
            drop(hold);
        });
    }

    /// Tells the process which groups a checkout has brought. A process that loads them much later has to know that too.
    fn name_restored(&self, groups: &mut Vec<Group>) {
        let manifest = self.core.state().manifest();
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

    pub(super) fn order(&self, order: Order) {
        if let Some(child) = &self.child {
            let orders = child.orders();
            self.myself.spawn_task(async move { drop(orders.send(order).await) });
        }
    }

    pub(super) fn send_to_child(&mut self, channel: Channel, mut message: JupyterMessage) {
        if channel == Channel::Shell && self.directory.holds(&message) {
            return;
        }
        let Some(child) = &self.child else {
            return;
        };
        let has_older_nodes = self.services.mesh.levels().oldest < Level::GAPS;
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

    fn start_child(&mut self) {
        self.lose_process();
        self.renamed = None;
        self.next_child += 1;
        let id = ChildId(self.next_child);
        let cwd = self.working_dir();
        let owner = Owner::of(&self.identity.spec, cwd.as_deref());
        // A folder that is gone may be found again, and the process then needs that folder's packages.
        let gone = self.missing_directory();
        let env = self.variables(gone.as_ref().or(cwd.as_ref()).map(PathBuf::as_path), &owner);
        self.enter(cwd.as_deref(), env.get("NBOS_ENVIRONMENT").map(Path::new));
        self.directory.notice = gone.as_deref().map(renamed::notice);
        let start = Start {
            id,
            pythons: self.services.pythons.clone(),
            kernelspec: self.identity.spec.name.clone(),
            given: KernelEnv { env, cwd, owner },
            chunks: self.chunks.limited(self.storage.limit.clone()),
        };
        let myself = self.myself.clone();
        let sink: Sink = Arc::new(move |flow| {
            let _ = myself.cast(Message::Child(flow));
        });
        self.note_python(Status::Starting, None);
        // The process outlives the cell that it is started for.
        let span =
            tracing::info_span!(parent: None, "python", kernel = %self.identity.kernel, process = self.next_child);
        self.child = Some(span.in_scope(|| python::spawn(start, sink)));
    }

    /// The kernel's own, and those that tell its process what it takes along and where its project's packages are.
    fn variables(&self, cwd: Option<&Path>, owner: &Owner) -> BTreeMap<String, String> {
        let options = &self.services.options;
        let mut env = self.identity.spec.env.clone();
        let mut say = |name: &str, value: String| env.insert(name.to_owned(), value);
        say("NBOS_KERNEL", self.identity.kernel.to_string());
        say("NBOS_HOST", self.services.mesh.local().to_string());
        // For a notebook that asks for another version of Python than it has.
        let pythons = self.services.pythons.interpreters().into_iter();
        let pythons: Vec<String> = pythons
            .map(|(name, path)| format!("{name}={}", path.display()))
            .collect();
        say("NBOS_PYTHONS", pythons.join("\n"));
        if options.projects.is_some() {
            say("NBOS_SEPARATE_HOSTS", "1".to_owned());
        }
        if let Some(environments) = options.environments_of(owner) {
            let project = cwd.map(Path::to_owned).or_else(|| std::env::current_dir().ok());
            let kernelspec = &self.identity.spec.name;
            let python = self.services.pythons.has(kernelspec).then_some(kernelspec.as_str());
            let own = environments.of_kernel(&self.identity.spec, &project.unwrap_or_default(), python);
            // A path that is no text cannot be told to the process, which then has the cluster's environment alone.
            if let Ok(own) = own.into_os_string().into_string() {
                say("NBOS_ENVIRONMENT", own);
                if environments.travel {
                    say("NBOS_ENVIRONMENT_TRAVELS", "1".to_owned());
                }
            }
        }
        env
    }

    /// Where the process starts; None: in the node's own directory. Hosts that are separate machines make what is missing, so that the session
    /// has the same directory on each.
    pub(super) fn working_dir(&self) -> Option<PathBuf> {
        let options = &self.services.options;
        let made = |path: &Path| (path.is_absolute() || path.is_dir()) && options.links().make_dir(path).is_ok();
        options.directory_of(self.identity.kernel, &self.identity.spec, made)
    }

    /// Waits until the chunks of a change are on a quorum, in place of an earlier wait.
    pub(super) fn store(&mut self, change: Arrival, ids: Vec<BlobId>, bytes: u64) {
        let here = match self.core.is_save_point(change) {
            true => self.chunks.for_running_cell(bytes),
            false => self.chunks.clone(),
        };
        let myself = self.myself.clone();
        self.storage.change = Some(change);
        let allowed = self.may_store(change);
        let storing = self.pipe(async move {
            let waits = |failure| {
                let _ = myself.cast(Message::Event(Event::StoreWaits { change, failure }));
            };
            let result = match allowed.await {
                Ok(()) => here.settle_change(&ids, bytes, waits).await,
                refused => refused,
            };
            Event::Stored { change, result }
        });
        if let Some(before) = self.storing.replace(storing) {
            before.abort();
        }
    }

    /// Brings chunks of a group that the process needs to this host.
    pub(super) fn fetch(&self, key: String, chunks: Vec<BlobId>) {
        let here = self.chunks.clone();
        self.pipe(async move {
            let result = here.fetch(&chunks).await;
            Event::Fetched { key, result }
        });
    }

    /// Makes one attempt to complete this host's copy of the session.
    pub(super) fn pull(&self, chunks: Vec<BlobId>, failures: u32) {
        let here = self.chunks.clone();
        self.pipe(async move {
            let missing = here.pull_once(&chunks, failures).await;
            Event::Pulled { missing }
        });
    }

    /// The guard stops the process of a running cell when its permit is over. A process that is about to be killed stays stopped.
    pub(super) fn update_guard(&mut self, actions: &[Action]) {
        let is_killed = |action: &Action| matches!(action, Action::Child(ChildCommand::Kill));
        let pid = self.child.as_ref().and_then(ChildHandle::pid);
        let pid = pid.filter(|_| !actions.iter().any(is_killed));
        let limit = pid.zip(self.core.runs_until());
        if let (true, Some(pid)) = (std::mem::replace(&mut self.guarded, limit) != limit, pid) {
            let time = limit.map(|(_, until)| Duration::from_micros(until.saturating_sub(now())));
            self.services.guard.let_run(pid, time);
        }
    }
}
