//! The hosts' Python processes at work: quick, slow or stuck.

use nbos_python::internal::ProcessEvent;

use super::World;
use super::disks::{Disk, no_room};
use crate::core::{ChildCommand, Event};

const SECOND: u64 = 1_000_000;
/// Each stuck process makes the next one's deadline longer, and a schedule has to end.
const MOST_STUCK: u32 = 2;

impl World {
    /// The process says or does one thing. False when it cannot now.
    pub(super) fn child_step(&mut self, node: usize) -> bool {
        self.stop_training(node);
        let has_room = self.nodes[node].disk == Disk::Fine;
        let Some(python) = self.nodes[node].child.as_mut() else {
            return false;
        };
        let event = if !std::mem::replace(&mut python.ready, true) {
            ProcessEvent::Ready { pid: 7 }
        } else if !has_room && matches!(python.inbox.front(), Some(ProcessEvent::Chunk(_))) {
            // Its side channel is not read any further, and Jupyter's messages pass.
            let message = python
                .inbox
                .iter()
                .position(|event| matches!(event, ProcessEvent::Message { .. }));
            let message = message.and_then(|at| python.inbox.remove(at));
            self.counts.note("a chunk waited for a disk", message.is_some());
            message.unwrap_or_else(|| ProcessEvent::ChunkWaits(no_room()))
        } else if let Some(event) = python.inbox.pop_front() {
            event
        } else {
            return self.work(node);
        };
        match &event {
            ProcessEvent::Chunk(chunk) => self.take_in(node, *chunk),
            ProcessEvent::Cuda { shown } => python.cuda = Some(shown.len() as u32),
            ProcessEvent::Need { .. } => self.counts.note("a cell waited for a variable", true),
            ProcessEvent::Touched { names, .. } => {
                self.counts.note("a cell touched a pinned variable", !names.is_empty())
            }
            _ => {}
        }
        self.step(node, Event::Child(event));
        true
    }

    fn work(&mut self, node: usize) -> bool {
        if self.nodes[node].is_paused(self.now) {
            return false;
        }
        let Some(mut python) = self.nodes[node].child.take() else {
            return false;
        };
        if python.busy_until.is_none()
            && let Some(task) = python.next_task()
        {
            let imports = !python.has_imported && matches!(task, ChildCommand::Apply(_));
            let takes = if imports && node == self.slow_host {
                self.import_us
            } else {
                self.time_of(task)
            };
            python.has_imported |= imports;
            python.shows_progress = takes < u64::MAX && self.seed % 4 < 2;
            python.busy_until = Some(self.now.saturating_add(takes));
        }
        python.busy_until.take_if(|until| *until <= self.now);
        let has_worked = python.busy_until.is_none() && python.work(&self.contents);
        self.contents.extend(std::mem::take(&mut python.made));
        if !has_worked && !self.calm && self.faults.deaths && self.chance.one_in(60) {
            let why = "killed".to_owned();
            self.step(node, Event::Child(ProcessEvent::Exited { why }));
        } else {
            self.nodes[node].child = Some(python);
        }
        has_worked
    }

    /// How long a task takes.
    fn time_of(&mut self, task: &ChildCommand) -> u64 {
        let may_be_slow = self.faults.slowness && (!self.calm || self.gentle) && self.chance.one_in(4);
        match task {
            ChildCommand::Apply(_) if may_be_slow && self.stuck < MOST_STUCK && self.chance.one_in(8) => {
                self.stuck += 1;
                u64::MAX
            }
            ChildCommand::Apply(_) | ChildCommand::Scrub { .. } if may_be_slow => {
                [SECOND / 2, 3 * SECOND, 45 * SECOND][self.chance.below(3)]
            }
            ChildCommand::Run { .. } if !self.calm && self.chance.one_in(3) => {
                [SECOND / 2, 4 * SECOND][self.chance.below(2)]
            }
            _ => 0,
        }
    }

    pub(super) fn show_progress(&mut self, node: usize) {
        if self.nodes[node]
            .child
            .as_ref()
            .is_some_and(|python| python.busy_until.is_some() && python.shows_progress)
        {
            self.step(node, Event::Progress);
        }
    }

    /// The time at which the first process is done with a slow task.
    pub(super) fn next_done(&self) -> Option<u64> {
        self.nodes
            .iter()
            .filter_map(|node| node.child.as_ref()?.busy_until)
            .min()
    }

    pub(super) fn scrub(&mut self, node: usize) {
        if let Some(python) = self.nodes[node].child.as_mut().filter(|python| python.ready) {
            python.idle_scrub();
        }
    }
}
