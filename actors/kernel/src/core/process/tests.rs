//! A replica's process, its passes and what it leaves on GPUs, without a session's cells.

use std::sync::Arc;

use bytes::Bytes;
use nbos_mesh::NodeName;
use nbos_objects::BlobId;
use nbos_protocol::Epoch;
use nbos_protocol::internal::KernelReply;
use nbos_python::internal::Capture;
use nbos_python::{Buffer, Captured, FetchFailure, Group, LeftOnDevice};

use super::{Found, GpuResiduePolicy, MAX_FAILED_STARTS, Passes, Process, Residue, Stake, Wanted, pass_takes_us};
use crate::core::tests::step_at;
use crate::core::{Action, ChildCommand, Log, Micros, Step, Suspension, Ticket};
use crate::state::{Applied, Command, Delta, Executor, ExecutorChanged, StateScrubbed};

const MINUTE: Micros = 60_000_000;

/// The log of the executor of an empty session.
fn log() -> Log {
    let me = Executor {
        replica: 1,
        incarnation: 1,
        life: 1,
    };
    let mut log = Log::new(me);
    log.apply(&Arc::new(Command::ExecutorChanged(ExecutorChanged {
        epoch: Epoch(1),
        executor: me,
        cell: None,
    })));
    log
}

fn live() -> Process {
    let mut process = Process::new(0);
    process.start(&mut Step::default());
    process.came_up(7);
    process
}

/// A pass found that a variable is gone, or nothing.
fn find(found: bool) -> Capture {
    Capture {
        of: Captured::Scrub { order: None },
        groups: Vec::new(),
        deleted: if found { vec!["x".to_owned()] } else { Vec::new() },
        pinned: Vec::new(),
        execution_count: 1,
    }
}

/// The number of the pass that the process was asked for in this step.
fn ordered(step: &mut Step) -> Option<u64> {
    step.end().into_iter().find_map(|action| match action {
        Action::Child(ChildCommand::Scrub { id }) => Some(id),
        _ => None,
    })
}

#[test]
fn a_process_that_cannot_start_is_given_up_until_a_client_asks_again() {
    let mut process = Process::new(0);
    let mut step = Step::default();
    for attempt in 1..=MAX_FAILED_STARTS {
        assert!(process.failure().is_none(), "attempt {attempt}");
        assert!(process.start(&mut step));
        assert!(process.exited("no memory\nand more".to_owned(), step.now));
        assert!(!process.exited("again".to_owned(), step.now), "old news");
    }
    assert_eq!(process.last_words().as_deref(), Some("no memory"));
    assert!(process.failure().is_some() && !process.is_due(&mut step_at(MINUTE)));
    process.forgive();
    assert!(process.start(&mut step));
}

#[test]
fn a_process_that_hangs_is_found_out() {
    let mut process = Process::new(0);
    process.start(&mut Step::default());
    assert_eq!(process.hangs(&mut step_at(MINUTE)), None);
    assert!(process.hangs(&mut step_at(MINUTE + 1)).is_some());
    process.came_up(7);
    assert_eq!(process.hangs(&mut step_at(MINUTE + 1)), None);
}

#[test]
fn what_a_pass_finds_goes_to_the_log_unless_a_cell_ended_before() {
    let (log, process, mut step) = (log(), live(), Step::default());
    let mut passes = Passes::new(NodeName::from("h1"));
    let cell = passes.next_arrival();
    let arrival = passes.next_arrival();
    passes.found(arrival, find(true), &process);
    assert!(passes.advance(Some(cell), &log, &mut step).is_none());
    let command = passes.advance(None, &log, &mut step);
    assert!(matches!(command, Some(Command::StateScrubbed(_))), "{command:?}");
    assert!(passes.advance(None, &log, &mut step).is_none(), "it is on its way");
    let version = log.state().version();
    let found = passes.committed(Applied::Scrubbed { version }, &process);
    assert_eq!((found, passes.have_finds()), (Found::HasNewest, false));

    let arrival = passes.next_arrival();
    passes.found(arrival, find(false), &process);
    assert!(passes.advance(None, &log, &mut step).is_none());
    assert!(!passes.have_finds(), "nothing was found");
}

#[test]
fn a_find_that_another_command_overtook_voids_its_process() {
    let (log, process, mut step) = (log(), live(), Step::default());
    let mut passes = Passes::new(NodeName::from("h1"));
    let arrival = passes.next_arrival();
    passes.found(arrival, find(true), &process);
    passes.advance(None, &log, &mut step);
    assert_eq!(passes.committed(Applied::Stale, &process), Found::IsVoid);
}

#[test]
fn one_pass_serves_all_who_wait_and_is_over_when_its_find_is_in_the_log() {
    let (log, process, mut step) = (log(), live(), Step::default());
    let mut passes = Passes::new(NodeName::from("h1"));
    passes.pass_early(&process, &log, &mut step);
    let order = ordered(&mut step);
    assert!(order.is_some());
    let deadline = passes.wait_for(Ticket(1), &log, &mut step);
    assert_eq!((ordered(&mut step), deadline), (None, pass_takes_us(&log)));
    let arrival = passes.next_arrival();
    passes.found(arrival, find(true), &process);
    passes.answered(order, arrival);
    assert!(!passes.settle(None, &log, &mut step) && !passes.have_passed_early(None));
    passes.advance(None, &log, &mut step);
    let version = log.state().version();
    passes.committed(Applied::Scrubbed { version }, &process);
    assert!(passes.settle(None, &log, &mut step) && passes.have_passed_early(None));
    let answers = step.end();
    assert!(
        matches!(
            answers[..],
            [Action::Answer {
                ticket: Ticket(1),
                reply: KernelReply::Scrubbed { .. }
            }]
        ),
        "{answers:?}"
    );
    passes.outdate();
    assert!(!passes.have_passed_early(None), "the process has run something since");
}

#[test]
fn a_process_that_leaves_memory_on_a_gpu_is_replaced_or_named() {
    let left = [LeftOnDevice {
        index: 0,
        bytes: 1 << 20,
        why: "a library keeps it".to_owned(),
    }];
    let process = live();
    let remains = |policy, left: &[LeftOnDevice], stake| {
        let mut residue = Residue::new(policy);
        let words = residue.remains(left, stake, &process);
        assert!(
            residue.remains(left, stake, &process).is_none(),
            "once for each process"
        );
        (residue.replaces(&process), words.is_some())
    };
    assert_eq!(
        remains(GpuResiduePolicy::OnDemand, &left, Stake::Nothing),
        (false, true)
    );
    assert_eq!(remains(GpuResiduePolicy::Ends, &[], Stake::Nothing), (true, false));
    assert_eq!(remains(GpuResiduePolicy::Ends, &left, Stake::Variables), (true, true));
}

#[test]
fn a_process_is_replaced_when_it_does_not_leave_gpus_that_others_need() {
    let process = live();
    let mut residue = Residue::new(GpuResiduePolicy::OnDemand);
    let mut wanted = |second: u64| {
        let wanted = residue.is_wanted(&process, true, Stake::Nothing, second * 1_000_000);
        (wanted, residue.replaces(&process), residue.goes_at_any_price())
    };
    assert_eq!(wanted(0), (Wanted::Copies, false, false), "it is asked first");
    assert_eq!(
        wanted(1),
        (Wanted::Nothing, true, false),
        "it may have variables that cannot leave it"
    );
    assert_eq!(wanted(61), (Wanted::Nothing, true, true));
    let mut residue = Residue::new(GpuResiduePolicy::OnDemand);
    assert_eq!(residue.is_wanted(&process, true, Stake::Nothing, 0), Wanted::Copies);
    residue.uses_gpus();
    assert_eq!(
        residue.is_wanted(&process, true, Stake::Nothing, 1),
        Wanted::Copies,
        "that was another time"
    );
}

#[test]
fn a_suspension_may_outlast_the_grace_period_but_has_an_end() {
    let (process, mut residue) = (live(), Residue::new(GpuResiduePolicy::Suspends));
    let replaced = [0, 1, 200, 400].map(|seconds| {
        residue.is_wanted(&process, true, Stake::Nothing, seconds * 1_000_000);
        residue.replaces(&process)
    });
    assert_eq!(replaced, [false, false, false, true]);
}

#[test]
fn a_process_is_suspended_before_it_is_replaced() {
    let process = live();
    let second = 1_000_000;
    let asked = || {
        let mut residue = Residue::new(GpuResiduePolicy::Suspends);
        assert_eq!(residue.is_wanted(&process, true, Stake::Nothing, 0), Wanted::Copies);
        assert_eq!(
            residue.is_wanted(&process, false, Stake::Nothing, second),
            Wanted::Nothing,
            "a cell uses it"
        );
        assert_eq!(
            residue.is_wanted(&process, true, Stake::Nothing, 2 * second),
            Wanted::Process
        );
        assert_eq!(
            residue.is_wanted(&process, true, Stake::Nothing, 3 * second),
            Wanted::Nothing,
            "it is on its way"
        );
        assert!(residue.is_leaving(&process) && !residue.replaces(&process));
        residue
    };
    let mut residue = asked();
    assert_eq!(
        residue.note_suspension(Suspension::Off { gpus: 2 }, false, Stake::Nothing, &process),
        None
    );
    assert_eq!(residue.gpus_left(&process), Some(2));
    assert_eq!(
        residue.is_wanted(&process, true, Stake::Nothing, 99 * second),
        Wanted::Nothing,
        "it has nothing there"
    );
    assert_eq!(
        residue.note_suspension(Suspension::Back, false, Stake::Nothing, &process),
        None
    );
    assert_eq!(residue.gpus_left(&process), None);

    let why = || "a library shares it".to_owned();
    let mut residue = asked();
    assert_eq!(
        residue.note_suspension(Suspension::Stays(why()), true, Stake::Nothing, &process),
        None,
        "the cell that runs may be why"
    );
    assert_eq!(
        residue.is_wanted(&process, true, Stake::Nothing, 4 * second),
        Wanted::Process
    );
    let words = residue
        .note_suspension(Suspension::Stays(why()), false, Stake::Nothing, &process)
        .expect("it is told");
    assert!(words.contains("NB0422") && words.contains("shares"), "{words}");
    assert!(residue.replaces(&process) && !residue.goes_at_any_price());

    let mut residue = asked();
    assert!(
        residue
            .note_suspension(Suspension::Lost(why()), false, Stake::Nothing, &process)
            .is_some()
    );
    assert!(residue.replaces(&process) && residue.goes_at_any_price());
}

/// The keys of the groups that the process was sent in this step.
fn sent(step: &mut Step) -> Vec<String> {
    let applies = step.end().into_iter().filter_map(|action| match action {
        Action::Child(ChildCommand::Apply(apply)) => Some(apply.groups),
        _ => None,
    });
    applies.flatten().map(|group| group.key).collect()
}

#[test]
fn the_files_of_a_package_go_to_a_process_that_asks_for_them() {
    let (mut log, mut process, mut step) = (log(), live(), Step::default());
    let groups = ["@package:six", "@packed:1"].map(|key| Group {
        key: key.to_owned(),
        names: Vec::new(),
        rank: 0,
        inline: Bytes::from_static(b"0"),
        buffers: Vec::new(),
    });
    let installed = StateScrubbed {
        epoch: Epoch(1),
        base: log.state().version(),
        delta: Delta {
            groups: groups.into(),
            ..Delta::default()
        },
    };
    log.apply(&Arc::new(Command::StateScrubbed(Box::new(installed))));
    assert!(process.catch_up(&log, &mut step));
    assert_eq!(sent(&mut step), ["@package:six"]);
    // It asks in the midst of that, and waits for the answer.
    process.needs(1, vec!["@packed:1".to_owned()], &log, &mut step);
    process.advance_deferred(None, super::Appetite::Small, &log, &mut step);
    process.fetched(&fetch(&mut step), Ok(()), step.now);
    process.advance_deferred(None, super::Appetite::Small, &log, &mut step);
    assert_eq!(sent(&mut step), ["@packed:1"]);
}

/// The key of the fetch that this step has begun.
fn fetch(step: &mut Step) -> String {
    let key = step.end().into_iter().find_map(|action| match action {
        Action::Fetch { key, .. } => Some(key),
        _ => None,
    });
    key.expect("a fetch")
}

#[test]
fn a_variable_is_not_lost_because_the_chunks_of_its_old_value_are_nowhere() {
    let (mut log, mut process, mut step) = (log(), live(), Step::default());
    let [old, new] = [1, 2].map(|number: u8| {
        let group = Group {
            key: "w".to_owned(),
            names: vec!["w".to_owned()],
            rank: 3,
            inline: Bytes::new(),
            buffers: vec![Buffer {
                size: 1,
                chunks: vec![BlobId::of(&[number])],
            }],
        };
        let change = Arc::new(Command::StateScrubbed(Box::new(StateScrubbed {
            epoch: Epoch(1),
            base: log.state().version(),
            delta: Delta {
                groups: vec![group],
                ..Delta::default()
            },
        })));
        log.apply(&change);
        process.remember(&change, &log, step.now);
        assert!(process.catch_up(&log, &mut step));
        process.has_applied(number.into(), step.now);
        process.advance_deferred(None, super::Appetite::Small, &log, &mut step);
        fetch(&mut step)
    });
    process.fetched(&old, Err(FetchFailure::Nowhere("collected".to_owned())), step.now);
    process.fetched(&new, Ok(()), step.now);
    process.needs(1, vec!["w".to_owned()], &log, &mut step);
    process.advance_deferred(None, super::Appetite::Small, &log, &mut step);
    assert_eq!(sent(&mut step), ["w"]);
}
