//! Trainings that yield, cells that a limit interrupts, and the notice of a cell that waits.

use std::collections::BTreeSet;

use nbos_gpu::LeaseId;
use nbos_gpu::internal::{Recall, RunLimit, Urge};
use nbos_protocol::internal::KernelRequest;
use nbos_python::Captured;
use nbos_python::internal::Capture;

use super::*;
use crate::core::gpus::code_of;
use crate::core::tests::seeds;
use crate::core::tests::world::Chance;
use crate::core::{Action, AfterSave, PlannedStop, TurnNews};
use crate::state::{Record, SavePoint};

const SEEDS: u64 = 100;
const ITERATIONS: u32 = 30;

/// One training under recalls, refusals, long waits, interrupts and crashes.
struct Host {
    kernel: Solo,
    chance: Chance,
    resumes: bool,
    can_leave: bool,
    python: Option<Python>,
    /// The first iteration that has not run. Only a crash may take it back.
    reached: u32,
    crashes: u32,
    has_crashed: bool,
    is_interrupted: bool,
    is_looked_at: bool,
    calls: u64,
    met: BTreeSet<&'static str>,
}

struct Python {
    state: State,
    lease: LeaseId,
    has_yielded: bool,
    is_wanted: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Computes,
    Saves,
    Yields,
    Asks,
    Waits,
}

impl Solo {
    fn recall(&mut self, limit: Option<RunLimit>, urge: Option<Urge>) {
        if let Some(&lease) = self.lent.first() {
            self.step(Event::Turn(TurnNews::Recalled(lease, Recall { limit, urge })));
        }
    }

    fn finds(&mut self, order: Option<u64>, point: Option<SavePoint>) {
        self.child(ProcessEvent::Delta(Capture {
            of: Captured::Scrub { order },
            groups: point.iter().map(Record::group).collect(),
            deleted: Vec::new(),
            pinned: Vec::new(),
            execution_count: 2,
        }));
    }

    fn saves(&mut self, need: u64, next: u32, resumes_unasked: bool) {
        let rest = Some(next.to_string());
        let point = SavePoint {
            need,
            rest,
            is_in_loop: true,
            resumes_unasked,
            yields: true,
            ..SavePoint::default()
        };
        self.finds(None, Some(point));
    }
}

impl Host {
    fn run(seed: u64) -> BTreeSet<&'static str> {
        let mut chance = Chance::new(seed);
        let mut host = Self {
            kernel: Solo::new(),
            resumes: !chance.one_in(3),
            can_leave: !chance.one_in(4),
            chance,
            python: None,
            reached: 0,
            crashes: 0,
            has_crashed: false,
            is_interrupted: false,
            is_looked_at: false,
            calls: 0,
            met: BTreeSet::new(),
        };
        host.kernel.submit("a", 1);
        let mut rounds = 0..20_000;
        while host.kernel.replies_at("g") == 0 || !host.kernel.lent.is_empty() {
            assert!(rounds.next().is_some(), "a deadlock");
            host.obey();
            if host.chance.one_in(3) {
                host.disturb()
            } else {
                host.progress()
            }
        }
        assert!(
            host.reached == ITERATIONS || host.is_interrupted,
            "the training has failed"
        );
        let shown = host.kernel.heard().iter().filter(|it| *it == "display_data a").count();
        assert_eq!(host.kernel.said(r#""data":{}"#), shown, "a notice stays");
        host.met.extend((shown > 1).then_some("several notices"));
        host.met
    }

    fn disturb(&mut self) {
        let kernel = &mut self.kernel;
        match self.chance.below(12) {
            0..3 => kernel.recall(None, Some(Urge::Turn)),
            3 => kernel.recall(None, None),
            4..8 if kernel.queued.is_some() => kernel.ledger_says(Err(ErrorCode::NoRoomForGpus)),
            8 if kernel.core.awaits_turn() && kernel.core.gpus.notice(u64::MAX).is_some() => {
                kernel.now += 700_000_000;
                kernel.step(Event::Tick);
                self.met.insert("a long wait");
            }
            9 => drop(kernel.step(Event::Turn(TurnNews::OthersFree))),
            10 if self.python.is_some() && self.chance.one_in(30) => {
                self.is_interrupted = true;
                kernel.ask(KernelRequest::Interrupt);
                self.met
                    .extend(kernel.core.awaits_turn().then_some("an interrupt in a pause"));
            }
            11 if self.resumes
                && self.reached > 0
                && self.crashes < 3
                && !self.is_interrupted
                && self.python.is_some() =>
            {
                (self.python, self.crashes, self.has_crashed) = (None, self.crashes + 1, true);
                self.met
                    .extend(kernel.core.awaits_turn().then_some("a crash in a pause"));
                kernel.child(ProcessEvent::Exited {
                    why: "killed".to_owned(),
                });
            }
            _ => {}
        }
    }

    fn progress(&mut self) {
        match self.chance.below(8) {
            0 if self.kernel.queued.is_some() => self.kernel.ledger_says(Ok(())),
            1 | 2 => self.kernel.commit(),
            3 if std::mem::take(&mut self.is_looked_at) => drop(self.kernel.step(Event::Children(ChildUse::None))),
            4..7 => self.compute(),
            _ => {
                self.kernel.now += 100_000;
                self.kernel.step(Event::Tick);
            }
        }
    }

    fn compute(&mut self) {
        let (kernel, Some(python)) = (&mut self.kernel, &mut self.python) else {
            return;
        };
        match python.state {
            _ if self.is_interrupted || self.reached == ITERATIONS => {
                kernel.rests();
                kernel.finishes("a");
                self.python = None;
            }
            State::Yields if self.can_leave => {
                kernel.step(Event::LookingForChildren);
                kernel.child(match std::mem::replace(&mut python.has_yielded, true) {
                    true => ProcessEvent::GpuRest {
                        left: Vec::new(),
                        waits: true,
                    },
                    false => ProcessEvent::ReleasedAtPrompt(released("a")),
                });
                (python.state, self.is_looked_at) = (State::Asks, true);
            }
            State::Computes if !python.is_wanted => {
                assert_eq!(kernel.lent, [python.lease], "code runs without its lease");
                (self.reached, python.is_wanted) = (self.reached + 1, self.chance.one_in(5));
            }
            State::Computes | State::Yields => {
                (python.state, python.is_wanted, self.calls) = (State::Saves, false, self.calls + 1);
                kernel.saves(self.calls, self.reached, self.resumes);
            }
            State::Asks => {
                (python.state, self.calls) = (State::Waits, self.calls + 1);
                kernel.works(self.calls);
            }
            State::Saves | State::Waits => {}
        }
    }

    fn obey(&mut self) {
        while !self.kernel.orders.is_empty() {
            let kernel = &mut self.kernel;
            match (kernel.orders.remove(0), &mut self.python) {
                (ChildCommand::Start, _) => kernel.python_starts(),
                (ChildCommand::Apply(update), _) => kernel.child(ProcessEvent::Applied {
                    id: update.id,
                    failed: Vec::new(),
                }),
                (ChildCommand::Interrupt, _) => assert!(self.is_interrupted, "a cell is interrupted without a limit"),
                (ChildCommand::Kill, Some(_)) => {
                    assert!(
                        self.resumes && !self.is_interrupted,
                        "a cell is cut that must not go on"
                    );
                    self.met.insert(if self.can_leave {
                        "a cut in a pause"
                    } else {
                        "a cut for memory"
                    });
                    self.python = None;
                }
                (ChildCommand::Scrub { .. }, Some(python)) => python.is_wanted = true,
                (ChildCommand::Scrub { id }, None) => kernel.finds(Some(id), None),
                (ChildCommand::Run { message, lease, .. }, _) => {
                    let next = code_of(&message).unwrap().parse().unwrap_or(0);
                    assert!(
                        std::mem::take(&mut self.has_crashed) || next == self.reached,
                        "iterations run twice"
                    );
                    self.reached = next;
                    self.python = Some(Python {
                        state: State::Computes,
                        lease: lease.unwrap(),
                        has_yielded: false,
                        is_wanted: true,
                    });
                }
                (ChildCommand::Saved { result, .. }, Some(python)) => {
                    python.state = if result == Ok(AfterSave::Yields) {
                        State::Yields
                    } else {
                        State::Computes
                    };
                }
                (ChildCommand::Lend { lease, .. }, Some(python)) => {
                    let lease = lease.expect("a training is not refused").unwrap();
                    assert_ne!(lease, python.lease, "the training has not queued again");
                    (python.state, python.lease) = (State::Computes, lease);
                    self.met.insert("a pause has ended");
                }
                _ => {}
            }
        }
    }
}

#[test]
fn a_training_that_yields_repeats_nothing_and_comes_to_its_end() {
    let run = |seed| {
        std::panic::catch_unwind(|| Host::run(seed)).unwrap_or_else(|_| panic!("repeat this with NBOS_SEED={seed}"))
    };
    let met: BTreeSet<_> = seeds(SEEDS).flat_map(run).collect();
    assert!(met.len() == 7 || (seeds(SEEDS).count() as u64) < SEEDS, "only {met:?}");
}

#[test]
fn a_paused_training_goes_on_from_its_save_point_when_its_host_stops_or_its_gpu_fails() {
    let stop = Event::Stop(Some(PlannedStop::of_node(std::time::Duration::ZERO)));
    for event in [stop, Event::Turn(TurnNews::Failed), Event::GpusWanted] {
        let mut kernel = on_a_gpu();
        kernel.recall(None, Some(Urge::Turn));
        kernel.saves(1, 7, true);
        kernel.commit();
        kernel.child(ProcessEvent::ReleasedAtPrompt(released("a")));
        kernel.works(2);
        for _ in 0..2 {
            kernel.step(event.clone());
            kernel.wait(1);
        }
        kernel.commit();
        assert!(kernel.core.state().suspended().is_some(), "{event:?}");
    }
}

#[test]
fn a_limit_warns_a_cell_interrupts_it_for_another_and_ends_it_if_it_does_not_listen() {
    let (mut kernel, limit) = (on_a_gpu(), Some(RunLimit::Short(120)));
    kernel.recall(limit, Some(Urge::Turn));
    assert!(!kernel.is_ended_within(200, None));
    assert_eq!(kernel.said("cells of up to 2 min"), 1);
    kernel.recall(limit, Some(Urge::Limit));
    assert!(matches!(
        std::mem::take(&mut kernel.orders)[..],
        [ChildCommand::Interrupt]
    ));
    assert!(!kernel.is_ended_within(59, None) && kernel.is_ended_within(2, None));
    kernel.commit();
    assert_eq!((kernel.lent.len(), kernel.said("ignored an interrupt")), (0, 2));
}

#[test]
fn a_cell_keeps_the_gpu_that_was_yielded_to_it_while_its_process_loads() {
    for is_won in [false, true] {
        let mut kernel = on_a_gpu();
        kernel.finishes("a");
        kernel.submit("b", 1);
        kernel.wait(2);
        kernel.step(if is_won {
            Event::Turn(TurnNews::Won)
        } else {
            Event::Tick
        });
        kernel.step(Event::ForeignGpus);
        kernel.ledger_says(Ok(()));
        assert_eq!(kernel.lent.len(), usize::from(is_won));
    }
}

#[test]
fn a_thread_is_no_way_round_a_limit() {
    let mut kernel = with_a_thread();
    kernel.recall(Some(RunLimit::Longest(7_200)), Some(Urge::Limit));
    assert_eq!(kernel.said("lends GPUs for 2 h at a time"), 1);
    assert!(!kernel.is_ended_within(59, None) && kernel.is_ended_within(3, None));
}

#[test]
fn the_notice_of_a_waiting_cell_follows_its_place_and_goes_before_the_cell_ends() {
    let mut kernel = Solo::alone();
    kernel.python_starts();
    kernel.submit("a", 1);
    kernel.ledger_says(Err(ErrorCode::NoRoomForGpus));
    kernel.wait(3);
    assert_eq!(kernel.said("it waits for 10 min at most"), 1);
    let asked = kernel.others.iter().find_map(|it| match it {
        Action::AskPlace { host, id } => Some((host.clone(), *id)),
        _ => None,
    });
    let ((host, id), reason) = (asked.unwrap(), "held for 75 s".to_owned());
    let place = Some(nbos_protocol::Place {
        position: 1,
        waiting: 1,
        reason,
    });
    kernel.step(Event::Place { id, host, place });
    kernel.wait(30);
    assert_eq!(kernel.said("held for 75 s"), 1);
    kernel.heard();
    kernel.ask(KernelRequest::Interrupt);
    assert_eq!(kernel.heard()[0], "update_display_data a");
}
