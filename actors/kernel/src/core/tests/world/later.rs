//! `%nbos durable later` in the oracle. The dictionary gets a cell when the log has its change, and always all earlier cells with it. A cell
//! with a reply is lost only by a fault, and no code runs on the older state before an error has said so.

use std::collections::{BTreeSet, VecDeque};

use nbos_protocol::internal::ErrorCode;
use serde_json::Value;

use super::{World, status_of};
use crate::core::tests::python::words;
use crate::core::tests::values::{self, ITERATIONS, LIST, MOMENTS};
use crate::state::{Applied, Behind, Command, Record};

#[derive(Default)]
pub(super) struct Later {
    /// The cells that have ended in the log without their changes, each with whether it ran without an error.
    owed: VecDeque<(String, bool)>,
    lost: BTreeSet<String>,
}

impl World {
    /// The line above the code of the cell with this number. Two seeds in seven choose `later`, and one of them goes back for a while.
    pub(super) fn choose_durability(&self, cell: usize) -> String {
        match (self.seed % 7, cell) {
            (3, 6) => "%nbos durable now\n".to_owned(),
            (3, 7) => String::new(),
            (3 | 4, _) => "%nbos durable later\n".to_owned(),
            _ => String::new(),
        }
    }

    /// The log has taken a command while this cell ran. True when that is the cell's end without its change.
    pub(super) fn check_postponed(&mut self, command: &Command, applied: Applied, cell: Option<&str>) -> bool {
        let oracle = &mut self.oracle;
        match (command, applied) {
            (Command::CellFinished(end), Applied::Finished { .. }) if Behind::among(&end.delta.groups).is_some() => {
                let id = cell.expect("it was running").to_owned();
                oracle.later.owed.push_back((id, status_of(&end.reply) == "ok"));
                self.counts
                    .note("a cell had its reply before its change was safe", true);
                return true;
            }
            (Command::CellFinished(_), Applied::Finished { .. }) => {
                assert!(oracle.later.owed.is_empty(), "a safe cell has passed earlier ones");
            }
            (Command::StateScrubbed(find), Applied::Scrubbed { .. }) => {
                let list = find.delta.groups.iter().find(|group| group.key == LIST);
                let list = list.map(words).unwrap_or_default();
                let moments = find.delta.groups.iter().find(|group| group.key == MOMENTS);
                let moments = moments.map(words).unwrap_or_default();
                // A training that ends with an error is not in the list.
                let has =
                    |id: &String| list.contains(id) || moments.contains(&format!("{MOMENTS} {id}.{}", ITERATIONS - 1));
                let is_last = Behind::of(&oracle.session).is_none();
                let newest = oracle.later.owed.iter().rposition(|(id, _)| is_last || has(id));
                let count = newest.map_or(0, |newest| newest + 1);
                self.counts.note("the changes of several cells became one", count > 1);
                for (id, is_ok) in oracle.later.owed.drain(..count) {
                    if values::trains(&self.codes[&id]) {
                        oracle.trainings.reach(&id, ITERATIONS, &mut oracle.plain);
                    }
                    if is_ok {
                        values::run(&self.codes[&id], &id, &mut oracle.plain);
                    }
                }
            }
            (Command::GapsTold(told), Applied::Noted)
                if told.losses.behind.is_some() && Behind::of(&oracle.session).is_none() =>
            {
                assert!(!self.gentle, "a planned hand-over has lost a cell");
                oracle.later.lost.extend(oracle.later.owed.drain(..).map(|(id, _)| id));
                self.counts.note("a session went back to its last safe cell", true);
            }
            _ => {}
        }
        false
    }

    /// A postponed change is large, so that several cells end before it is stored.
    pub(super) fn copy_is_slow(&mut self, node: usize) -> bool {
        self.nodes[node].core.passes.have_postponed() && !self.chance.one_in(60)
    }

    /// Code begins in this node's process.
    pub(super) fn check_not_behind(&self, node: usize) {
        let python = self.nodes[node].child.as_ref();
        let list = python.and_then(|python| python.values.get(LIST));
        let has = |id: &String| list.is_some_and(|list| list.split(',').any(|cell| cell == id));
        // An executor that the log has replaced may still begin a cell, whose result the log refuses.
        if self.nodes[node].core.state().epoch() == self.oracle.session.epoch() {
            for (id, _) in self.oracle.later.owed.iter().filter(|(_, is_ok)| *is_ok) {
                assert!(has(id), "code runs without {id}, and its user was not told");
            }
        }
        assert!(!self.oracle.later.lost.iter().any(has), "a lost cell has come back");
    }

    /// A refusal is not in the log, so a gateway that has sent the cell again may have it run as well.
    pub(super) fn note_reply(&mut self, id: &str, reply: &Value) {
        let evalue = reply["evalue"].as_str().unwrap_or_default();
        if evalue.starts_with(ErrorCode::SessionWentBack.as_str()) {
            self.undecided.insert(id.to_owned());
        }
    }

    /// False for a cell that is lost, or that the session's record names as not safe.
    pub(super) fn is_kept(&self, id: &str) -> bool {
        let Later { owed, lost } = &self.oracle.later;
        let is_owed = owed.iter().any(|(owed, _)| owed == id);
        assert!(!is_owed || !self.gentle && Behind::of(&self.oracle.session).is_some());
        !is_owed && !lost.contains(id)
    }
}
