//! The simulator: the real cores of one kernel share a log under seeded schedules of faults.
//!
//! Hosts crash, are cut off, are suspected, sleep and get snapshots. Proposals and leases are lost. Cells are paused,
//! waited for and interrupted, and hosts are drained and stopped. Processes die, are slow or get stuck.
//! Disks are full or stand still, and garbage is collected. The executor's role is handed over, and replicas move by the real control state.
//! Cells change small and large variables, make changes that only a full pass finds, pin a variable or touch it. They
//! make save points, and go on from them. They are undone, and points are marked, trimmed and forgotten.
//! The cells of consoles run beside them, processes are suspended for their GPUs, and a host may be a witness.
//!
//! After every step the log, each replica and each process that counts as current have the values of a plain dictionary (`world/oracle.rs`).
//! A tick before the deadline that the core has named does nothing (`invariants.rs`).
//! No code runs twice, in two places at once or without its GPUs. No move ends without its chunks. Once faults stop, every cell gets its
//! reply, a refused cell has left no trace, every host has all chunks, and no GPU stays lent.
//!
//! `NBOS_SEEDS=n` runs so many schedules, and `NBOS_SEED=n` one, or those from this seed on. A failure prints the command that repeats it.

mod background;
mod copies;
mod forks;
mod gpu_work;
mod gpus;
pub(super) mod invariants;
mod leadership;
mod leases;
mod loading;
mod passes;
mod python;
mod sleep;
mod solo;
mod stopping;
mod superseded;
mod timing;
mod told;
mod training;
mod unreachable;
mod values;
mod view;
mod world;

use std::ops::Range;

use world::{Bug, CASES, Counts, World};

const SEEDS: u64 = 300;

/// The seeds that the environment asks for, or the first so many.
fn seeds(usual: u64) -> Range<u64> {
    let number = |name| {
        std::env::var(name)
            .ok()
            .map(|text| text.parse::<u64>().expect("a number"))
    };
    match (number("NBOS_SEED"), number("NBOS_SEEDS")) {
        (Some(first), many) => first..first + many.unwrap_or(1),
        (None, many) => 0..many.unwrap_or(usual),
    }
}

#[test]
fn schedules() {
    let mut met = Counts::default();
    for seed in seeds(SEEDS) {
        met += World::new(seed).run();
    }
    println!("{met:#?}");
    if seeds(SEEDS).count() as u64 >= SEEDS {
        // A schedule without progress proves nothing, nor do schedules that never meet what they are for.
        assert!(met.of("a cell was acknowledged") > SEEDS * 3, "too few cells");
        for &case in CASES {
            assert!(met.of(case) > SEEDS / 100, "too seldom: {case}");
        }
    }
}

#[test]
fn planned_hand_overs_lose_nothing() {
    let found: u64 = seeds(SEEDS / 4).map(|seed| World::new(seed).run_gently()).sum();
    assert!(
        found >= seeds(SEEDS / 4).count() as u64 / 2,
        "only {found} changes were there to be lost"
    );
}

#[test]
fn planted_bugs_are_caught() {
    let bugs = [
        (Bug::TrimsByOwnSetting, "invariant 13"),
        (Bug::UndoTwice, "invariant 14"),
        (Bug::SummaryForgetsHistory, "invariant 15"),
        (Bug::SweepsAhead, "a copy that a commit has counted"),
    ];
    for (bug, invariant) in bugs {
        let is_caught = |seed| {
            let failure = std::panic::catch_unwind(|| World::new(seed).with(bug).run()).err();
            failure.is_some_and(|it| it.downcast_ref::<String>().is_some_and(|text| text.contains(invariant)))
        };
        assert!((0..SEEDS).any(is_caught), "no schedule catches {bug:?}");
    }
}

pub(super) fn step_at(now: super::Micros) -> super::Step {
    let mut step = super::Step::default();
    step.begin(now);
    step
}
