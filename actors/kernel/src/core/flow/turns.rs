//! Fair turns, as far as they concern save points, the process and the clients.

use nbos_gpu::LeaseId;
use nbos_protocol::internal::ErrorCode;

use crate::core::gpus::{TELL_AFTER_US, TurnNews, TurnOrder};
use crate::core::turn::{Cell, Phase};
use crate::core::{Action, AfterSave, ChildCommand, Core, saves};
use crate::state::AbortReason;

impl Core {
    pub(in crate::core) fn turn_news(&mut self, news: TurnNews) {
        match news {
            TurnNews::Recalled(lease, recall) => self.rotation.recalled(lease, recall),
            TurnNews::Won => self.gpus.won_at = self.step.now,
            TurnNews::OthersFree => self.rotation.leave(),
            TurnNews::Failed if self.rotation.is_paused() => {
                let why = "a GPU that the training has yielded has failed";
                self.tell(&format!("[{}] {why}\n", ErrorCode::LeasedGpuFailed));
                self.end_cell(AbortReason::GpusLost, why);
            }
            TurnNews::Failed => {}
        }
    }

    /// The answer to the process that waits at a save point. A process that is to end there gets none.
    pub(super) fn after_save(&mut self, result: Result<AfterSave, String>) -> Option<Result<AfterSave, String>> {
        let (Ok(AfterSave::GoesOn), Some(mut point)) = (&result, self.log.state().running_save_point()) else {
            self.rotation.not_saved();
            return Some(result);
        };
        point.yields &= self.runs_on_gpus();
        point.resumes_unasked &= !self.has_more_than_saved();
        self.rotation.saved(&point, self.step.now).map(Ok)
    }

    /// The process has given its GPUs back, and its cell waits.
    pub(super) fn note_pause(&mut self) {
        if !self.gpus.work.is_in_process() && self.rotation.pause(self.step.now) {
            self.gpus.work.yield_lease();
        }
    }

    pub(in crate::core) fn advance_rotation(&mut self) {
        self.rotation
            .follow_lease(self.gpus.lease().or_else(|| self.work_lease()));
        if !self.runs_on_gpus() {
            return self.rotation.end_run();
        }
        if self.rotation.stands() {
            self.saves.stand_if_asked();
            if self.has_more_than_saved() {
                self.rotation.keep_process();
            }
        }
        let patience = (!self.members.is_alone()).then(|| self.gpus.timeout());
        match self.rotation.advance(&self.gpus.work, patience, &mut self.step) {
            Some(TurnOrder::Tell(text)) => self.tell(&text),
            Some(TurnOrder::Save) => saves::ask_to_save(&mut self.step),
            Some(TurnOrder::Requeue) => {
                self.saves.stand_for_others();
                self.end_cell(AbortReason::GpusLost, "its cell has yielded its GPUs");
                self.advance_work();
            }
            Some(TurnOrder::Interrupt(text)) => {
                self.tell(&text);
                self.step.push(Action::Child(ChildCommand::Interrupt));
            }
            Some(TurnOrder::End(why)) => {
                self.end_child(&why);
                self.advance_work();
            }
            None => {}
        }
    }

    pub(in crate::core) fn advance_wait_notice(&mut self) {
        match (self.wait_text(), self.turn.cell()) {
            (Some(text), Some(cell)) => self.notice.show(cell, text, &mut self.clients, &mut self.step),
            _ => self.hide_wait_notice(),
        }
    }

    pub(super) fn hide_wait_notice(&mut self) {
        self.notice.hide(&mut self.clients, &mut self.step);
    }

    /// The lease that the running cell would yield at a save point.
    pub(crate) fn offered_lease(&self) -> Option<LeaseId> {
        self.rotation.offered()
    }

    /// The session's request for GPUs is that of a training which has yielded, in its process or by a cut.
    pub(crate) fn awaits_turn(&self) -> bool {
        self.rotation.is_paused()
            || self
                .log
                .state()
                .suspended()
                .is_some_and(|point| saves::has_yielded(&point))
    }

    fn wait_text(&mut self) -> Option<String> {
        let (place, cell) = (self.gpus.notice(self.step.now)?, self.turn.cell()?);
        let is_queued = *cell.phase() == Phase::AwaitingGpus;
        if !(is_queued || cell.is_running()) || !self.step.reached(cell.phase_since() + TELL_AFTER_US) {
            return None;
        }
        let more = if self.awaits_turn() {
            format!(
                "[{}] the training lets others have a turn, and goes on by itself",
                ErrorCode::Yielded
            )
        } else if is_queued {
            let limit = crate::core::span(self.gpus.timeout() / 1_000_000);
            let advice = self.explain_wait().unwrap_or_default();
            format!("[nbos] it waits for {limit} at most\n{advice}")
        } else {
            return Some(format!("{place}; {}", self.gpus.work.outlook()));
        };
        Some(format!("{place}\n{}", more.trim_end()))
    }

    fn runs_on_gpus(&self) -> bool {
        let runs = |cell: &Cell| cell.is_running() && cell.arrival().is_none() && cell.needs().gpus() > 0;
        self.turn.cell().is_some_and(runs)
    }

    fn has_more_than_saved(&self) -> bool {
        let facts = self.facts();
        let works = facts.has_recorded_work() || self.gpus.work.has_children() || self.consoles.runs();
        works || facts.pins_here() || self.process.holds_stale(&self.log)
    }
}
