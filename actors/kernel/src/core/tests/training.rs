//! A cell of the model's process that trains in `steps`: it makes a save point before each iteration, and waits for the answer.

use std::collections::BTreeSet;

use nbos_protocol::JupyterMessage;
use nbos_python::internal::ProcessEvent;
use nbos_python::{Captured, Group};

use super::python::{Python, code_of};
use super::values::{self, ITERATIONS, MOMENTS, WEIGHTS};
use crate::core::{AfterSave, ChildCommand};
use crate::state::{Record, SavePoint};

pub(super) struct Training {
    pub(super) message: JupyterMessage,
    /// The iteration that comes next.
    next: usize,
    /// The number of the save point that it waits for.
    waits: Option<u64>,
    /// Variables that have changed since the last save point of which it knows that the log has it.
    unsaved: BTreeSet<&'static str>,
}

impl Python {
    pub(super) fn begin_training(&mut self, message: JupyterMessage) {
        let training = Training {
            next: values::first_iteration(&code_of(&message)),
            message,
            waits: None,
            unsaved: BTreeSet::new(),
        };
        self.save(training);
    }

    /// Does one iteration, if its save point was answered.
    pub(super) fn train(&mut self, mut training: Training) -> bool {
        let is_answer =
            |task: &ChildCommand| matches!(task, ChildCommand::Saved { need, .. } if Some(*need) == training.waits);
        let answer = self
            .tasks
            .iter()
            .position(is_answer)
            .and_then(|at| self.tasks.remove(at));
        match answer {
            // The cell stands until its process is ended.
            None
            | Some(ChildCommand::Saved {
                result: Ok(AfterSave::Stands),
                ..
            }) => {
                self.training = Some(training);
                return answer.is_some();
            }
            Some(ChildCommand::Saved {
                result: Ok(AfterSave::GoesOn),
                ..
            }) => training.unsaved.clear(),
            Some(_) => {}
        }
        let id = training.message.header_fields().expect("a header").msg_id;
        values::train(&id, training.next..training.next + 1, &mut self.values);
        training.unsaved.extend([WEIGHTS, MOMENTS]);
        training.next += 1;
        if training.next < ITERATIONS {
            self.save(training);
        } else {
            let groups = self.capture_unsaved(&training);
            self.end_cell(&training.message, groups);
        }
        true
    }

    fn save(&mut self, mut training: Training) {
        self.needs += 1;
        let code = code_of(&training.message);
        let point = SavePoint {
            need: self.needs,
            place: format!("before iteration {}", training.next),
            rest: Some(format!("{code} from={}", training.next)),
            is_in_loop: true,
            resumes_unasked: code.contains("unasked"),
            ..SavePoint::default()
        };
        let mut groups = self.capture_unsaved(&training);
        groups.push(point.group());
        let delta = self.delta(Captured::Scrub { order: None }, groups);
        self.inbox.push_back(ProcessEvent::Delta(delta));
        training.waits = Some(point.need);
        self.training = Some(training);
    }

    fn capture_unsaved(&mut self, training: &Training) -> Vec<Group> {
        let unsaved = training.unsaved.iter();
        unsaved
            .map(|name| self.capture(name, self.values[*name].clone()))
            .collect()
    }
}
