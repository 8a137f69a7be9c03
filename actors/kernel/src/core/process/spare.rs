//! A second Python process that follows the session as a standby's does, and never starts CUDA. It takes the place of the replica's process
//! when that one cannot use the GPUs of a cell, so the cell waits for no import.

use std::sync::Arc;

use nbos_python::FetchFailure;
use nbos_python::internal::ProcessEvent;

use super::{Appetite, Process};
use crate::core::turn::Phase;
use crate::core::{Action, Facts, Log, Micros, Step};
use crate::state::Command;

/// A spare stays for so long after the session's last cell with GPUs.
const STAYS_US: Micros = 3_600_000_000;

/// The part of the session for which the host has memory a second time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SpareRoom {
    #[default]
    None,
    /// Its modules and its small variables.
    Imports,
    Whole,
}

#[derive(Default)]
pub(in crate::core) struct Spare {
    process: Process,
    room: SpareRoom,
    until: Micros,
    /// A spare has failed, and the next one would too. The replica's next process gets another try.
    has_failed: bool,
}

impl Spare {
    pub(in crate::core) fn set_room(&mut self, room: SpareRoom, step: &mut Step) {
        if room < std::mem::replace(&mut self.room, room) {
            self.end(step);
        }
    }

    /// A cell asks for GPUs or gives them back.
    pub(in crate::core) fn note_use(&mut self, now: Micros) {
        self.until = now + STAYS_US;
    }

    /// Whether the session could use a spare. A process that cannot be replaced has no use for one.
    pub(in crate::core) fn is_wanted(&self, facts: Facts<'_>) -> bool {
        let is_kept = facts.pins_here() || facts.has_recorded_work();
        facts.now < self.until && !self.has_failed && facts.process.is_live() && !is_kept
    }

    pub(in crate::core) fn process(&self) -> &Process {
        &self.process
    }

    pub(in crate::core) fn advance(&mut self, facts: Facts<'_>, asked_at: Micros, step: &mut Step) {
        if self.room == SpareRoom::None {
            return;
        }
        self.has_failed |= self.process.hangs(step).is_some();
        if !self.is_wanted(facts) {
            return self.end(step);
        }
        step.wake_at(self.until);
        let (process, log) = (&mut self.process, facts.log);
        let appetite = if self.room == SpareRoom::Whole {
            Appetite::All
        } else {
            Appetite::Small
        };
        let is_quiet = facts.turn.is_idle() || facts.turn.phase() == Some(&Phase::AwaitingGpus);
        process.defer_above = facts.process.defer_above;
        step.for_spare(|step| {
            if process.is_behind(log) && !process.gathers(step) && !process.catch_up(log, step) {
                process.kill(step);
            }
            process.start(step);
            process.advance_deferred(is_quiet.then_some(asked_at), appetite, log, step);
        });
    }

    pub(in crate::core) fn hear(&mut self, event: ProcessEvent, log: &Log, step: &mut Step) {
        let process = &mut self.process;
        match event {
            ProcessEvent::Building { .. } => process.note_building(step.now),
            ProcessEvent::Ready { pid } => process.came_up(pid),
            ProcessEvent::Applying { id, left } => process.apply_leaves(id, &left, log, step.now),
            ProcessEvent::Applied { id, failed } if failed.is_empty() => process.has_applied(id, step.now),
            ProcessEvent::Need { id, keys } => step.for_spare(|step| process.needs(id, keys, log, step)),
            ProcessEvent::Message { .. } | ProcessEvent::Ask { .. } => {}
            // The process has ended, lacks a part of the session, or acts by itself.
            _ => {
                self.has_failed = true;
                self.end(step);
            }
        }
    }

    pub(in crate::core) fn remember(&mut self, command: &Arc<Command>, log: &Log, now: Micros) {
        if !self.process.is_off() {
            self.process.remember(command, log, now);
        }
    }

    pub(in crate::core) fn fetched(&mut self, key: &str, result: Result<(), FetchFailure>, now: Micros) {
        self.process.fetched(key, result, now);
    }

    pub(in crate::core) fn end(&mut self, step: &mut Step) {
        step.for_spare(|step| self.process.restarted(step));
    }

    /// The replica has another process, which has not started CUDA.
    pub(in crate::core) fn begin_process(&mut self, step: &mut Step) {
        self.has_failed = false;
        self.set_room(SpareRoom::None, step);
    }

    /// Takes the place of a process that has ended. False if there is no spare.
    pub(in crate::core) fn succeed(&mut self, ended: &mut Process, step: &mut Step) -> bool {
        if !self.process.is_live() {
            return false;
        }
        *ended = Process {
            started: ended.started + 1,
            questions: ended.questions,
            ..std::mem::take(&mut self.process)
        };
        step.push(Action::PromoteSpare);
        true
    }
}
