//! What schedules meet.

use std::collections::BTreeMap;

/// The cases that schedules are for. The test fails when they no longer reach one of them.
pub(in crate::core::tests) const CASES: &[&str] = &[
    "a cell was acknowledged",
    "a cell could not start in time",
    "no replica took a cell",
    "a pass found a change",
    "a large value changed",
    "a change was not stored",
    "a cell had its reply before its change was safe",
    "the changes of several cells became one",
    "a session went back to its last safe cell",
    "a save point was committed",
    "a save point failed",
    "a cut cell stayed at its save point",
    "a cell went on from its save point",
    "a cell was stopped at a save point",
    "a cell waited for a variable",
    "a cell touched a pinned variable",
    "a cell went to its pinned variable",
    "a cell went to its GPUs",
    "a cell ran without a GPU",
    "a lease was taken away",
    "a process was replaced for GPUs",
    "a spare took over with the session",
    "a spare took over while it was loading",
    "a suspended process came back",
    "a suspension failed",
    "a cell ran in a suspended process",
    "a console's cell ran beside another",
    "a console's cell was cut",
    "a witness ran a cell",
    "a witness gave its process up",
    "a process stood by",
    "a process was ended as hung",
    "a hand-over timed out",
    "a sleeping replica started again",
    "a replica offered to hibernate",
    "a running cell was cut off",
    "a paused cell went on",
    "the patience for a cell ran out",
    "a user ended the wait for a host",
    "a node stopped on purpose",
    "a replica got a snapshot",
    "a chunk waited for a disk",
    "a chunk was collected",
    "a chunk was swept",
    "a replica moved",
    "a move was undone",
    "points made room",
    "a cell was undone",
    "a checkout brought chunks",
    "a checkout needed new processes",
];

/// How often each case was met.
#[derive(Clone, Debug, Default)]
pub(in crate::core::tests) struct Counts(BTreeMap<&'static str, u64>);

impl Counts {
    pub(super) fn note(&mut self, case: &'static str, is_met: bool) {
        if is_met {
            assert!(CASES.contains(&case), "`{case}` is not a case");
            *self.0.entry(case).or_default() += 1;
        }
    }

    pub(in crate::core::tests) fn of(&self, case: &str) -> u64 {
        self.0.get(case).copied().unwrap_or_default()
    }
}

impl std::ops::AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        for (case, times) in other.0 {
            *self.0.entry(case).or_default() += times;
        }
    }
}
