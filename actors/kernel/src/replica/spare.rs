//! The replica's spare process, and the memory that a host gives to the spares of all its replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use nbos_gpu::memory::Memory;
use nbos_protocol::KernelId;
use nbos_python::internal::ProcessEvent;
use nbos_python::{ChildId, Chunks};
use nbos_supervision::Status;

use super::context::Context;
use super::files::WorkingDirectory;
use super::process::Process;
use crate::core::{ChildCommand, Core, Event, SpareRoom};

/// A process with torch takes at least so many bytes of its own.
const LEAST_BYTES: u64 = 256 << 20;

/// A spare may grow only while this part of the host's memory stays free.
const FREE_PART: u64 = 5;

/// The sessions of a host that have started CUDA, and the memory of their spares.
#[derive(Clone, Debug, Default)]
pub(super) struct Budget {
    bytes: u64,
    shares: Arc<Mutex<BTreeMap<KernelId, Share>>>,
}

#[derive(Debug, Default)]
struct Share {
    devices: BTreeSet<u32>,
    /// Another session has asked for one of the devices, or held it.
    has_rival: bool,
    bytes: u64,
}

/// A session's share ends when this is dropped.
struct Entry(Budget, KernelId);

#[derive(Default)]
pub(super) struct Spare {
    process: Process,
    directory: WorkingDirectory,
    entry: Option<Entry>,
    room: SpareRoom,
    /// The session has changed its GPUs or their number before, and is likely to do so again.
    pub(super) has_changed: bool,
}

impl Budget {
    pub(super) fn new(bytes: u64) -> Self {
        let shares = Arc::default();
        Self { bytes, shares }
    }

    /// Gives a session the first of these sizes that fits, if another session uses one of its devices.
    fn claim(
        &self,
        kernel: KernelId,
        devices: BTreeSet<u32>,
        sizes: &[(SpareRoom, u64)],
        free: impl FnOnce() -> u64,
    ) -> SpareRoom {
        let mut shares = self.shares();
        let Share {
            has_rival, bytes: had, ..
        } = shares.remove(&kernel).unwrap_or_default();
        let has_rival = has_rival || shares.values().any(|other| !other.devices.is_disjoint(&devices));
        let left = self
            .bytes
            .saturating_sub(shares.values().map(|other| other.bytes).sum());
        let left = if has_rival {
            left.min(had.saturating_add(free()))
        } else {
            0
        };
        let (room, bytes) = sizes
            .iter()
            .copied()
            .find(|(_, bytes)| *bytes <= left)
            .unwrap_or_default();
        shares.insert(
            kernel,
            Share {
                devices,
                has_rival,
                bytes,
            },
        );
        room
    }

    fn shares(&self) -> MutexGuard<'_, BTreeMap<KernelId, Share>> {
        self.shares.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.0.shares().remove(&self.1);
    }
}

impl Spare {
    pub(super) fn id(&self) -> Option<ChildId> {
        self.process.id()
    }

    /// Asks the host for memory. `devices` are those on which CUDA runs in the replica's process.
    pub(super) fn claim(
        &mut self,
        cx: &Context,
        core: &Core,
        process: &Process,
        devices: BTreeSet<u32>,
    ) -> Option<Event> {
        if devices.is_empty() {
            return None;
        }
        let (budget, kernel) = (&cx.services.sleepers.spares, cx.identity.kernel);
        self.entry.get_or_insert_with(|| Entry(budget.clone(), kernel));
        if self.has_changed {
            self.note_rival();
        }
        let has_others = self.has_changed || cx.services.gpus.real_uuids().count() > devices.len();
        let mut sizes = Vec::new();
        // A spare would count against its user's limit, and a cell could then run out of memory.
        if has_others && core.wants_spare() && cx.identity.spec.memory_limit.is_none() {
            let (large, own) = (
                core.large_bytes(),
                process.pid().and_then(own_memory).unwrap_or_default(),
            );
            let imports = own.saturating_sub(large).max(LEAST_BYTES);
            sizes = vec![(SpareRoom::Whole, imports + large), (SpareRoom::Imports, imports)];
        }
        let room = budget.claim(kernel, devices, &sizes, || {
            let memory = Memory::of_host();
            memory.available.saturating_sub(memory.total / FREE_PART)
        });
        (std::mem::replace(&mut self.room, room) != room).then_some(Event::SpareRoom(room))
    }

    pub(super) fn note_rival(&self) {
        if let Some(Entry(budget, kernel)) = &self.entry {
            budget.shares().entry(*kernel).or_default().has_rival = true;
        }
    }

    /// Gives the memory back to the host.
    pub(super) fn give_up(&mut self) -> Option<Event> {
        let Entry(budget, kernel) = self.entry.as_ref().filter(|_| self.room != SpareRoom::None)?;
        budget.shares().entry(*kernel).or_default().bytes = 0;
        self.room = SpareRoom::None;
        Some(Event::SpareRoom(self.room))
    }

    /// The replica's process has ended, and CUDA with it.
    pub(super) fn lose_process(&mut self) {
        (self.entry, self.room) = (None, SpareRoom::None);
    }

    pub(super) fn command(&mut self, cx: &Context, core: &Core, chunks: Chunks, command: ChildCommand) {
        match command {
            ChildCommand::Start => {
                note(cx, Status::Starting);
                let given = self.directory.enter(cx);
                self.process.start(cx, given, self.directory.project(cx, core), chunks);
            }
            ChildCommand::Apply(update) => {
                self.process.apply(cx, core, chunks, self.directory.files(cx), *update);
            }
            _ => {
                cx.tree.forget(&path(cx));
                self.process = Process::default();
            }
        }
    }

    pub(super) fn hear(&mut self, cx: &Context, chunks: &Chunks, event: ProcessEvent) -> Event {
        match &event {
            ProcessEvent::Ready { .. } => self.process.step_back(),
            ProcessEvent::Applied { .. } => note(cx, Status::Running),
            ProcessEvent::Ask { id, question } => {
                self.directory
                    .answer_question(cx, &self.process, chunks, *id, question.clone())
            }
            ProcessEvent::Exited { why } => tracing::info!(why, "spare python process ended"),
            _ => {}
        }
        Event::Spare(event)
    }

    pub(super) fn promote(&mut self, cx: &Context) -> (Process, WorkingDirectory) {
        let (mut process, mut directory) = (std::mem::take(&mut self.process), std::mem::take(&mut self.directory));
        cx.tree.forget(&path(cx));
        cx.note_python(Status::Running, None);
        process.step_forward();
        directory.take_over(cx, &process);
        (process, directory)
    }
}

fn note(cx: &Context, status: Status) {
    cx.tree.note(&path(cx), "python", status, None);
}

fn path(cx: &Context) -> String {
    format!("{}/spare", cx.path)
}

/// The resident bytes of a process, without those of files, which a second process would share.
fn own_memory(pid: u32) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let kibibytes = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
    Some(kibibytes.split_whitespace().next()?.parse::<u64>().ok()? << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sessions_that_share_a_device_get_a_spare_and_all_of_them_stay_within_the_budget() {
        let (budget, kernels) = (Budget::new(12), [(); 5].map(|()| KernelId::random()));
        let sizes = [(SpareRoom::Whole, 10), (SpareRoom::Imports, 2)];
        let claim = |who: usize, device, free| budget.claim(kernels[who], BTreeSet::from([device]), &sizes, || free);
        assert_eq!([claim(0, 0, 99), claim(1, 1, 99)], [SpareRoom::None; 2]);
        assert_eq!(claim(2, 0, 5), SpareRoom::Imports, "the host has little memory");
        assert_eq!(claim(3, 0, 99), SpareRoom::Whole);
        assert_eq!(claim(4, 0, 99), SpareRoom::None);
        assert_eq!(claim(3, 0, 0), SpareRoom::Whole, "it has that memory already");
        drop(Entry(budget.clone(), kernels[3]));
        assert_eq!(claim(4, 0, 99), SpareRoom::Whole);
    }
}
