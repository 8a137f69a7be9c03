//! Spare processes. Once one has taken over, the oracle checks its values like those of any process.

use nbos_python::internal::ProcessEvent;

use super::World;
use crate::core::{ChildCommand, Event, SpareRoom};

impl World {
    pub(super) fn command_spare(&mut self, node: usize, command: ChildCommand) {
        assert!(matches!(
            command,
            ChildCommand::Start | ChildCommand::Kill | ChildCommand::Apply(_)
        ));
        let host = &mut self.nodes[node];
        let child = std::mem::replace(&mut host.child, host.spare.take());
        self.command(node, command);
        let host = &mut self.nodes[node];
        host.spare = std::mem::replace(&mut host.child, child);
    }

    pub(super) fn promote_spare(&mut self, node: usize) {
        let spare = self.nodes[node].spare.take().expect("there is a spare");
        self.counts
            .note("a spare took over with the session", !spare.values.is_empty());
        self.counts
            .note("a spare took over while it was loading", !spare.tasks.is_empty());
        assert!(
            self.nodes[node].child.replace(spare).is_none(),
            "the old process lives on"
        );
    }

    /// The spare says or does one thing, or dies, or its host changes its mind.
    pub(super) fn spare_step(&mut self, node: usize) {
        let host = &mut self.nodes[node];
        if self.seed.is_multiple_of(3) || !host.child.as_ref().is_some_and(|it| it.used) {
            return;
        }
        let event = match host.spare.as_mut().filter(|_| !self.chance.one_in(100)) {
            None => Event::SpareRoom([SpareRoom::None, SpareRoom::Imports, SpareRoom::Whole][self.chance.below(3)]),
            Some(_) if self.chance.one_in(200) => Event::Spare(ProcessEvent::Exited {
                why: "killed".to_owned(),
            }),
            Some(spare) if !spare.ready => {
                spare.ready = true;
                Event::Spare(ProcessEvent::Ready { pid: 7 })
            }
            Some(spare) => match spare.inbox.pop_front() {
                Some(event) => Event::Spare(event),
                None => {
                    spare.work(&self.contents);
                    return;
                }
            },
        };
        self.step(node, event);
    }
}
