//! Leases of threads, callbacks, prompts and child processes. `schedules` tries them in any order.

mod schedules;
mod turns;

use nbos_gpu::internal::Loss;
use nbos_protocol::Channel;
use nbos_protocol::internal::ErrorCode;
use nbos_python::internal::{ProcessEvent, ReportedPin};
use nbos_python::{LeftOnDevice, Released};
use serde_json::json;

use super::solo::Solo;
use crate::core::{ChildCommand, ChildUse, Event, GpuResiduePolicy, Residue};

fn released(id: &str) -> Released {
    Released {
        msg_id: id.to_owned(),
        took_us: 1,
        left: Vec::new(),
    }
}

impl Solo {
    fn ledger_says(&mut self, result: Result<(), ErrorCode>) {
        let (id, _) = self.queued.take().expect("a request waits");
        self.leased(&id, result);
    }

    fn works(&mut self, id: u64) {
        self.child(ProcessEvent::GpuWork {
            id,
            what: "thread T".to_owned(),
        });
    }

    fn rests(&mut self) {
        self.child(ProcessEvent::GpuRest {
            left: Vec::new(),
            waits: false,
        });
    }

    fn finishes(&mut self, id: &str) {
        self.child(ProcessEvent::Released(released(id)));
        self.ends(id);
        self.says_state(id, "idle");
        self.commit();
    }

    /// Time passes for a process that answers each pass. Says whether it was ended or interrupted.
    fn is_ended_within(&mut self, seconds: u64, each_second: Option<&Event>) -> bool {
        (0..seconds).any(|_| {
            each_second.cloned().and_then(|event| self.step(event));
            self.now += 1_000_000;
            self.step(Event::Tick);
            if self.orders.iter().any(|it| matches!(it, ChildCommand::Scrub { .. })) {
                self.passes();
            }
            self.orders
                .iter()
                .any(|it| matches!(it, ChildCommand::Kill | ChildCommand::Interrupt))
        })
    }
}

/// The cell `a` runs, and has started CUDA on one GPU.
fn on_a_gpu() -> Solo {
    let mut kernel = Solo::new();
    kernel.python_starts();
    kernel.submit("a", 1);
    kernel.ledger_says(Ok(()));
    kernel.commit();
    kernel.child(ProcessEvent::Cuda {
        shown: vec!["GPU-0".to_owned()],
    });
    assert_eq!(kernel.ran(), ["a"]);
    kernel
}

fn with_a_thread() -> Solo {
    let mut kernel = on_a_gpu();
    kernel.works(1);
    kernel.finishes("a");
    kernel
}

#[test]
fn a_thread_keeps_the_lease_of_its_cell_and_later_cells_share_it() {
    let mut kernel = with_a_thread();
    let info = kernel.core.info();
    assert_eq!((info.gpus, info.work.unwrap().items[0].name.as_str()), (1, "thread T"));
    kernel.submit("b", 1);
    kernel.commit();
    assert_eq!(kernel.ran(), ["b"]);
    kernel.finishes("b");
    assert!(!kernel.is_ended_within(1_000, Some(&Event::Unload)));
    assert_eq!(
        (kernel.leases, kernel.lent.len(), kernel.said(ErrorCode::GpusKept)),
        (1, 1, 1)
    );
    kernel.rests();
    assert_eq!((kernel.lent.len(), kernel.core.info().gpus), (0, 0));
}

#[test]
fn a_cell_that_asks_for_more_gpus_waits_for_the_work_and_says_so() {
    let mut kernel = with_a_thread();
    kernel.submit("b", 2);
    assert!(!kernel.is_ended_within(601, None));
    assert_eq!(
        (kernel.said("this session has 1 GPU for thread T"), &kernel.queued),
        (1, &None)
    );
    assert_eq!(kernel.said(ErrorCode::GpusNotFreeInTime), 2, "its error and its reply");
    kernel.submit("c", 2);
    kernel.rests();
    assert_eq!(kernel.queued, Some(("c".to_owned(), 2)));
}

#[test]
fn a_callback_takes_the_place_of_a_waiting_cell_and_both_get_the_lease() {
    let mut kernel = on_a_gpu();
    kernel.finishes("a");
    kernel.submit("b", 1);
    kernel.ledger_says(Err(ErrorCode::NoRoomForGpus));
    kernel.wait(3);
    assert_eq!(kernel.said("the cell asks for them. To run it without one"), 1);
    let asked = kernel.leases;
    kernel.works(1);
    kernel.ledger_says(Ok(()));
    kernel.commit();
    assert!(kernel.orders.iter().any(|it| matches!(
        it,
        ChildCommand::Lend {
            need: 1,
            lease: Ok(Some(_))
        }
    )));
    assert_eq!((kernel.ran(), kernel.leases), (vec!["b".to_owned()], asked));
}

#[test]
fn a_prompt_holds_nothing_and_its_answer_says_that_it_waits() {
    let mut kernel = on_a_gpu();
    kernel.child(ProcessEvent::ReleasedAtPrompt(released("a")));
    let info = kernel.core.info();
    assert_eq!(
        (kernel.lent.len(), info.work.unwrap().items[0].what.as_str()),
        (0, "waits for input")
    );
    kernel.works(1);
    kernel.ledger_says(Err(ErrorCode::NoRoomForGpus));
    assert!(!kernel.is_ended_within(601, None));
    assert_eq!(kernel.said("waiting for 1 GPU"), 1);
    let is_refusal =
        |it: &ChildCommand| matches!(it, ChildCommand::Lend { lease: Err(why), .. } if why.starts_with("NB0412"));
    assert!(kernel.orders.iter().any(is_refusal));
}

#[test]
fn a_cell_that_keeps_its_gpu_at_a_prompt_is_shown_as_waiting_and_not_as_wasteful() {
    let mut kernel = on_a_gpu();
    assert!(kernel.core.may_waste_gpus() && kernel.core.info().work.is_none());
    kernel.says("python", "a", Channel::Stdin, "input_request", &json!({}));
    assert!(!kernel.core.may_waste_gpus() && kernel.core.info().work.is_some());
}

#[test]
fn work_that_ends_with_its_cell_is_no_news() {
    let mut kernel = on_a_gpu();
    kernel.works(1);
    kernel.child(ProcessEvent::Released(released("a")));
    kernel.rests();
    kernel.ends("a");
    assert_eq!((kernel.said(ErrorCode::GpusKept), kernel.lent.len()), (0, 0));
}

#[test]
fn a_process_at_a_prompt_that_cannot_leave_takes_a_lease_instead_of_ending() {
    let mut kernel = on_a_gpu();
    kernel.child(ProcessEvent::ReleasedAtPrompt(released("a")));
    assert!(!kernel.is_ended_within(400, Some(&Event::GpusWanted)));
    kernel.ledger_says(Ok(()));
    assert_eq!((kernel.lent.len(), kernel.said("memory that cannot leave")), (1, 1));
    kernel.ends("a");
    kernel.says_state("a", "idle");
    kernel.commit();
    assert_eq!(kernel.lent, []);
}

#[test]
fn a_process_stays_when_others_no_longer_wait() {
    let mut kernel = Solo::new();
    kernel.runs("a");
    assert!(!kernel.is_ended_within(100, Some(&Event::GpusWanted)));
    kernel.step(Event::GpusSpared);
    kernel.finishes("a");
    kernel.step(Event::GpusWanted);
    assert!(!kernel.is_ended_within(100, None));
}

#[test]
fn a_limit_ends_work_a_minute_after_its_warning_unless_it_is_raised() {
    let (mut kernel, reached) = (
        with_a_thread(),
        Event::Allowance(Err(ErrorCode::LimitReached.error("all hours are used"))),
    );
    assert!(!kernel.is_ended_within(50, Some(&reached)));
    assert_eq!(kernel.said("thread T will be ended in a minute"), 1);
    assert!(!kernel.is_ended_within(100, Some(&Event::Allowance(Ok(None)))));
    assert!(!kernel.is_ended_within(59, Some(&reached)));
    kernel.submit("b", 1);
    assert_eq!(
        kernel.said("NoGpus"),
        2,
        "the lease of the work is no way round the limit"
    );
    assert!(kernel.is_ended_within(2, None));
    assert_eq!((kernel.said("thread T was ended"), kernel.lent.len()), (1, 0));
}

#[test]
fn where_processes_end_after_cells_their_children_have_a_minute() {
    let mut kernel = on_a_gpu();
    kernel.core.residue = Residue::new(GpuResiduePolicy::Ends);
    kernel.step(Event::LookingForChildren);
    kernel.finishes("a");
    kernel.step(Event::Children(ChildUse::Working("process 9".to_owned())));
    kernel.commit();
    assert!(!kernel.is_ended_within(60, None));
    assert_eq!((kernel.said("process 9 will be ended"), kernel.lent.len()), (1, 1));
    assert!(kernel.is_ended_within(10, None));
    assert_eq!((kernel.said("process 9 was ended"), kernel.lent.len()), (1, 0));
}

#[test]
fn a_cell_says_at_once_that_other_gpus_cost_a_new_process() {
    let mut kernel = on_a_gpu();
    kernel.finishes("a");
    kernel.submit("b", 1);
    kernel.step(Event::ForeignGpus);
    kernel.ledger_says(Ok(()));
    kernel.commit();
    assert!(kernel.is_ended_within(1, None));
    assert_eq!(kernel.said("this cell has other GPUs"), 1);
    assert!(
        kernel.lent.is_empty() && kernel.queued.is_none(),
        "the new process loads without a lease"
    );
}

#[test]
fn a_cell_that_has_stood_in_line_for_long_keeps_its_gpus_for_the_new_process() {
    let mut kernel = on_a_gpu();
    kernel.finishes("a");
    kernel.submit("b", 1);
    kernel.ledger_says(Err(ErrorCode::NoRoomForGpus));
    assert!(!kernel.is_ended_within(60, None));
    kernel.step(Event::ForeignGpus);
    kernel.ledger_says(Ok(()));
    kernel.commit();
    assert!(kernel.is_ended_within(1, None));
    assert_eq!(kernel.lent.len(), 1);
}

#[test]
fn a_cell_asks_for_the_old_gpus_if_the_last_pass_pins_a_variable() {
    for is_pinned_first in [false, true] {
        let mut kernel = on_a_gpu();
        kernel.finishes("a");
        kernel.submit("b", 1);
        kernel.ledger_says(Err(ErrorCode::NoRoomForGpus));
        kernel.wait(15);
        for pins in [is_pinned_first, !is_pinned_first] {
            if pins {
                kernel.passes_with(vec![ReportedPin {
                    kind: Default::default(),
                    name: "model".to_owned(),
                    type_name: "Model".to_owned(),
                    why: "its copy differs".to_owned(),
                    home: None,
                    cell: None,
                }]);
            } else {
                kernel.step(Event::ForeignGpus);
                kernel.ledger_says(Ok(()));
            }
            kernel.commit();
        }
        assert!(kernel.ran().is_empty() && kernel.lent.is_empty());
        assert!(!kernel.is_ended_within(3, None) && kernel.core.needs_its_process());
        kernel.ledger_says(Ok(()));
        kernel.commit();
        assert_eq!(kernel.ran(), ["b"]);
    }
}

#[test]
fn a_process_that_has_ended_loses_nothing_with_its_gpus() {
    let mut kernel = with_a_thread();
    let left = vec![LeftOnDevice {
        index: 0,
        bytes: 1 << 30,
        why: "a library has it".to_owned(),
    }];
    kernel.child(ProcessEvent::GpuRest { left, waits: false });
    assert_eq!(kernel.core.loss(), Loss::Process);
    assert!(kernel.is_ended_within(10, Some(&Event::Unload)));
    assert_eq!(kernel.core.loss(), Loss::Nothing);
}
