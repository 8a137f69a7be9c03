//! One replica under seeded schedules of cells, threads, callbacks, prompts, child processes, refusals, interrupts and crashes.
//!
//! After every step the session has at most one lease, whatever computes has it, and nothing else holds it. Each question gets one
//! answer, and no work is ended for others. At the end every cell gets its reply long before a wait could have run out.

use std::collections::{BTreeMap, BTreeSet};

use nbos_gpu::LeaseId;
use nbos_protocol::internal::{ErrorCode, KernelReply, KernelRequest};
use nbos_python::internal::{Capture, ProcessEvent};
use nbos_python::{Captured, GpuUse};

use super::released;
use crate::core::tests::seeds;
use crate::core::tests::solo::Solo;
use crate::core::tests::world::Chance;
use crate::core::{Action, ChildCommand, ChildUse, Event};

const SEEDS: u64 = 100;

struct Host {
    kernel: Solo,
    chance: Chance,
    python: Python,
    /// Questions and cells so far.
    asks: u64,
    cells: usize,
    /// The number of GPUs in the last lease.
    gpus: u32,
    met: BTreeSet<&'static str>,
}

#[derive(Default)]
struct Python {
    cuda: Option<u32>,
    cell: Option<(String, Option<LeaseId>)>,
    /// The question of the work, and its lease.
    work: Option<(u64, Option<LeaseId>)>,
    /// The work is a callback or the rest of a cell, so no cell ends before it.
    blocks_main_thread: bool,
    unanswered: BTreeSet<u64>,
    child: ChildUse,
    is_looked_at: bool,
}

#[test]
fn work_and_cells_share_one_lease_without_a_deadlock() {
    let mut met = BTreeMap::<&str, u64>::new();
    for seed in seeds(SEEDS) {
        let ran = std::panic::catch_unwind(|| Host::run(seed));
        for case in ran.unwrap_or_else(|_| panic!("repeat this with NBOS_SEED={seed}")) {
            *met.entry(case).or_default() += 1;
        }
    }
    let is_enough = met.len() == 7 && met.values().all(|times| *times > 2);
    assert!(
        is_enough || (seeds(SEEDS).count() as u64) < SEEDS,
        "too seldom: {met:?}"
    );
}

impl Host {
    fn run(seed: u64) -> BTreeSet<&'static str> {
        let (kernel, chance) = (Solo::new(), Chance::new(seed));
        let mut host = Self {
            kernel,
            chance,
            python: Python::default(),
            asks: 0,
            cells: 0,
            gpus: 0,
            met: BTreeSet::new(),
        };
        host.obey();
        for _ in 0..200 {
            if host.chance.one_in(2) {
                host.disturb()
            } else {
                host.progress()
            }
            host.obey();
        }
        let (calm_since, mut rounds) = (host.kernel.now, 0..5_000);
        while host.kernel.replies_at("g") < host.cells
            || host.python.work.is_some()
            || host.python.child != ChildUse::None
            || !host.kernel.lent.is_empty()
        {
            assert!(
                rounds.next().is_some() && host.kernel.now < calm_since + 300_000_000,
                "a deadlock in {:?}",
                host.kernel.core.turn.phase()
            );
            host.progress();
            host.obey();
        }
        assert!(host.python.unanswered.is_empty());
        host.met
    }

    fn disturb(&mut self) {
        let (kernel, python) = (&mut self.kernel, &mut self.python);
        match self.chance.below(24) {
            0..4 if self.cells < kernel.replies_at("g") + 3 => {
                let taken = kernel.submit(&format!("c{}", self.cells), [0, 1, 1, 1, 2][self.chance.below(5)]);
                self.cells += usize::from(matches!(taken, Some(KernelReply::Accepted)));
            }
            4..9 if python.work.is_none() && kernel.core.process.is_live() => {
                self.asks += 1;
                (python.work, python.blocks_main_thread) = (Some((self.asks, None)), self.chance.one_in(2));
                python.unanswered.insert(self.asks);
                self.met.extend(
                    kernel
                        .core
                        .gpus
                        .is_searching()
                        .then_some("work came while a cell waited"),
                );
                kernel.works(self.asks);
            }
            9 if python.work.is_some() => self.rest(),
            10 | 11 if python.work.is_none() => {
                if let Some((id, lease @ Some(_))) = &mut python.cell {
                    *lease = None;
                    kernel.child(ProcessEvent::ReleasedAtPrompt(released(id)));
                    self.met.insert("a prompt");
                }
            }
            12 | 13 if python.cuda.is_some() && python.child == ChildUse::None => {
                python.child = match kernel.lent.is_empty() {
                    true => ChildUse::Stopped(String::new(), python.cuda.unwrap()),
                    false => ChildUse::Working(String::new()),
                };
                self.report_children();
            }
            14..18 if kernel.queued.is_some() => kernel.ledger_says(Err(ErrorCode::NoRoomForGpus)),
            18 => drop(kernel.ask(KernelRequest::Interrupt)),
            19 | 20 if kernel.lent.is_empty() && python.cuda.is_some() => drop(kernel.step(Event::GpusWanted)),
            21 if python.cell.is_none() => {
                kernel.step(Event::GpusSpared);
                kernel.now += 600_000_000;
                kernel.step(Event::Tick);
            }
            22 if self.chance.one_in(4) => {
                *python = Python::default();
                kernel.child(ProcessEvent::Exited {
                    why: "killed".to_owned(),
                });
            }
            23 if python.work.is_some_and(|(_, lease)| lease.is_some()) => {
                let (lease, why) = (kernel.lent.remove(0), "the GPU has failed".to_owned());
                *python = Python::default();
                kernel.step(Event::LeaseLost { lease, why });
                assert!(
                    kernel.orders.iter().any(|it| matches!(it, ChildCommand::Kill)),
                    "work goes on without a lease"
                );
                self.met.insert("a GPU failed under work");
            }
            _ => {}
        }
    }

    fn progress(&mut self) {
        let (kernel, python) = (&mut self.kernel, &mut self.python);
        match (self.chance.below(8), kernel.queued.clone()) {
            (0, Some((_, gpus))) => {
                // The shell asks for the devices of the process where the core says that it is needed.
                let is_free_choice = !kernel.core.needs_its_process() && self.chance.one_in(4);
                if matches!(python.child, ChildUse::Stopped(..)) && python.cuda == Some(gpus) {
                    python.child = ChildUse::Working(String::new());
                    self.report_children();
                    self.met.insert("a stopped child went on");
                }
                if self.python.cuda.is_some_and(|cuda| cuda != gpus || is_free_choice) {
                    self.kernel.step(Event::ForeignGpus);
                }
                self.gpus = gpus;
                self.kernel.ledger_says(Ok(()));
            }
            (1 | 2, _) => kernel.commit(),
            (3, _) if python.work.is_some_and(|(_, lease)| lease.is_some()) => self.rest(),
            (4, _) if python.work.is_none() || !python.blocks_main_thread => {
                if let Some((id, lease)) = python.cell.take() {
                    if lease.is_some() {
                        python.is_looked_at = true;
                        kernel.step(Event::LookingForChildren);
                        kernel.child(ProcessEvent::Released(released(&id)));
                    }
                    kernel.ends(&id);
                    kernel.says_state(&id, "idle");
                }
            }
            (5, _) if matches!(python.child, ChildUse::Working(_)) => {
                python.child = ChildUse::None;
                self.report_children();
            }
            (6, _) if python.is_looked_at => self.report_children(),
            _ => {
                kernel.now += 100_000;
                kernel.step(Event::Tick);
            }
        }
    }

    fn rest(&mut self) {
        (self.python.work, self.python.is_looked_at) = (None, true);
        self.kernel.step(Event::LookingForChildren);
        self.kernel.rests();
    }

    fn report_children(&mut self) {
        self.python.is_looked_at = false;
        self.kernel.step(Event::Children(self.python.child.clone()));
    }

    /// The process does what it was told.
    fn obey(&mut self) {
        while !self.kernel.orders.is_empty() {
            let (kernel, python) = (&mut self.kernel, &mut self.python);
            match kernel.orders.remove(0) {
                ChildCommand::Start => kernel.python_starts(),
                ChildCommand::Kill => {
                    assert!(
                        python.work.is_none() && python.child == ChildUse::None,
                        "work was ended"
                    );
                    *python = Python::default();
                }
                ChildCommand::Apply(update) => kernel.child(ProcessEvent::Applied {
                    id: update.id,
                    failed: Vec::new(),
                }),
                ChildCommand::Touches { id, .. } => {
                    let gpu = GpuUse {
                        may: self.chance.one_in(2),
                        why: None,
                    };
                    kernel.child(ProcessEvent::Touched {
                        id,
                        names: Vec::new(),
                        gpu,
                    });
                }
                ChildCommand::Scrub { id } => kernel.child(ProcessEvent::Delta(Capture {
                    of: Captured::Scrub { order: Some(id) },
                    groups: Vec::new(),
                    deleted: Vec::new(),
                    pinned: Vec::new(),
                    execution_count: 2,
                })),
                ChildCommand::Run { message, lease, .. } => {
                    python.cell = Some((message.header_fields().unwrap().msg_id, lease));
                    self.met.extend(lease.and(python.work).map(|_| "a cell shared a lease"));
                    if lease.is_some() && python.cuda.is_none() {
                        python.cuda = Some(self.gpus);
                        kernel.child(ProcessEvent::Cuda {
                            shown: vec![String::new(); self.gpus as usize],
                        });
                    }
                }
                ChildCommand::Lend { need, lease } => {
                    assert!(python.unanswered.remove(&need), "a second answer");
                    self.met.insert(if lease.is_ok() {
                        "work was answered"
                    } else {
                        "work was refused"
                    });
                    if python.work.is_some_and(|(id, _)| id == need) {
                        python.work = lease.ok().flatten().map(|lease| (need, Some(lease)));
                    }
                }
                _ => {}
            }
        }
        self.check();
    }

    fn check(&mut self) {
        let (kernel, python) = (&mut self.kernel, &self.python);
        assert!(kernel.lent.len() <= 1, "two leases");
        let of_work = python.work.and_then(|(_, lease)| lease);
        for lease in [of_work, python.cell.as_ref().and_then(|(_, lease)| *lease)]
            .into_iter()
            .flatten()
        {
            assert_eq!(kernel.lent, [lease], "code runs without its lease");
        }
        assert!(
            of_work.is_none() || python.cuda.is_none_or(|cuda| cuda == self.gpus),
            "work has other GPUs than CUDA"
        );
        assert!(
            !matches!(python.child, ChildUse::Working(_)) || !kernel.lent.is_empty(),
            "a child runs without a lease"
        );
        let has_work = python.work.is_some() || python.child != ChildUse::None;
        assert!(
            kernel.lent.is_empty() || has_work || python.is_looked_at || kernel.core.cell().is_some(),
            "a lease has no holder"
        );
        let leaves = kernel
            .others
            .drain(..)
            .any(|it| matches!(it, Action::ReserveGpus { .. }));
        assert!(!(leaves && has_work), "a cell leaves its work");
    }
}
