//! What happens next. Each seed has its own kinds of faults and its own pace, so that no kind hides another.

use super::chance::Chance;
use super::disks::Disk;
use super::node::Node;
use super::{CELLS, Counts, HOSTS, View, World};
use crate::core::{Event, GpuResiduePolicy};

const FAULTY_STEPS: usize = 400;
/// So many ordinary steps are enough for a take-over and the start of a cell.
const RUSH_STEPS: u32 = 400;
const CALM_STEPS: usize = 60_000;

/// The kinds of trouble in one schedule.
#[derive(Clone, Copy, Debug)]
pub(super) struct Faults {
    crashes: bool,
    cuts: bool,
    /// Proposals are lost, living hosts are suspected, and leases end.
    losses: bool,
    pub(super) disks: bool,
    moves: bool,
    /// Hosts are drained, and nodes are asked to stop.
    stops: bool,
    pub(super) deaths: bool,
    pub(super) slowness: bool,
    /// Processes are replaced because of their GPUs.
    pub(super) pressure: bool,
    /// Ordinary steps between two chances of a fault.
    pace: usize,
}

impl Faults {
    pub(super) fn new(chance: &mut Chance) -> Self {
        Self {
            crashes: chance.one_in(2),
            cuts: chance.one_in(2),
            losses: chance.one_in(2),
            disks: chance.one_in(2),
            moves: chance.one_in(2),
            deaths: chance.one_in(2),
            slowness: chance.one_in(2),
            pressure: chance.one_in(2),
            stops: chance.one_in(2),
            pace: [2, 6, 12][chance.below(3)],
        }
    }
}

impl World {
    /// Runs one schedule; returns what it met.
    pub(in crate::core::tests) fn run(mut self) -> Counts {
        for _ in 0..FAULTY_STEPS {
            self.fault();
            for _ in 0..self.faults.pace {
                self.ordinary_step();
            }
            while self.rush > 0 {
                self.ordinary_step();
            }
        }
        self.calm_down();
        self.finish(|_| {});
        std::mem::take(&mut self.counts)
    }

    /// No faults, only hand-overs and moves: then not even what only a full pass finds may be lost. Returns how much of that there was.
    pub(in crate::core::tests) fn run_gently(mut self) -> u64 {
        (self.calm, self.gentle) = (true, true);
        // A process that keeps GPUs from others is replaced when its pass takes too long.
        self.faults.slowness &= !self.faults.pressure && self.settings.residue == GpuResiduePolicy::OnDemand;
        self.finish(|world| match world.chance.below(2_000) {
            _ if world.replies.len() == CELLS => {}
            node @ 0..20 => world.ask_handover(node % HOSTS.len()),
            node @ 20..24 => world.begin_move(node % HOSTS.len()),
            _ => {}
        });
        let is_missed = |id: &&String| self.codes[*id].contains("miss") && self.replies[*id] == "ok";
        let beside = &self.oracle.beside;
        let in_turn = self.order.iter().filter(|id| !beside.contains_key(*id));
        let missed: Vec<&String> = in_turn.filter(is_missed).collect();
        let mut hidden = View::of(&self.oracle.session, &self.contents).hidden;
        for id in beside.keys().filter(|id| self.replies[*id] == "ok") {
            assert!(hidden.contains(id), "a hand-over lost the change of {id}");
        }
        hidden.retain(|id| !(beside.contains_key(id) || self.undecided.contains(id) && self.replies[id] != "ok"));
        assert_eq!(hidden.iter().collect::<Vec<_>>(), missed, "a hand-over lost a change");
        missed.len() as u64
    }

    /// Every cell gets its reply and the move ends, whatever `also` does meanwhile.
    fn finish(&mut self, also: fn(&mut Self)) {
        let mut steps = 0;
        while self.replies.len() < CELLS || self.control.record().moving.is_some() {
            self.ordinary_step();
            also(self);
            steps += 1;
            if steps % 100 == 0 && self.next_done().is_some() {
                self.settle_round();
            }
            if steps % 100 == 0 && self.nodes.iter().any(|node| node.runs() && node.core.awaits_executor()) {
                self.wait(20);
            }
            assert!(
                steps < CALM_STEPS,
                "no progress after faults stopped; pending {:?}\n{}",
                self.pending,
                self.describe()
            );
        }
        self.settle();
        self.check();
        (0..HOSTS.len()).for_each(|node| self.check_witness(node));
    }

    fn ordinary_step(&mut self) {
        // What takes a hundred steps here takes a moment in real life.
        let time = match self.rush {
            1.. => 100,
            0 if self.gentle => 2_000,
            0 => 1_000 + self.chance.next() % 10_000,
        };
        self.rush = self.rush.saturating_sub(1);
        self.pass(time);
        let node = self.chance.below(HOSTS.len());
        // A process is suspended only at the second request.
        let suspends = self.settings.residue == GpuResiduePolicy::Suspends;
        match self.chance.below(20) {
            0 => self.submit_something(),
            1 | 2 => drop(self.commit_one()),
            3..=6 => drop(self.apply_one(node)),
            7..=11 => {
                self.spare_step(node);
                self.child_step(node);
            }
            12 => {
                self.tell_witness(node);
                self.tick(node);
            }
            13 | 14 => drop(self.run_errand()),
            15 => self.scrub(node),
            16 | 17 => {
                self.console_step(node);
                self.driver_step(node);
                self.serve_gpus(node);
            }
            18 => self.move_on(),
            _ if self.faults.pressure && (suspends || self.chance.one_in(4)) => self.want_gpus(node),
            _ if self.chance.one_in(8) => drop(self.step(node, Event::Unload)),
            _ => self.others_come_and_go(node),
        }
    }

    fn fault(&mut self) {
        let (node, faults) = (self.chance.below(HOSTS.len()), self.faults);
        // Two executors can only meet while a long cell runs.
        let runner = self
            .nodes
            .iter()
            .position(Node::runs_code)
            .filter(|_| faults.cuts && self.cut.is_none());
        if let Some(runner) = runner.filter(|_| self.chance.one_in(20)) {
            if let Some(python) = &mut self.nodes[runner].child {
                python.busy_until = Some(self.now + 10_000_000);
            }
            if self.chance.one_in(2) {
                self.cut_off(runner);
            } else {
                self.suspect(runner);
            }
        }
        match self.chance.below(200) {
            139..141 => self.hurry(),
            141..147 if faults.cuts => self.interrupt_wait(),
            147..150 if faults.stops => self.plan_stop(node),
            150..180 => self.follow_stop(node),
            0..5 if faults.crashes && self.nodes[node].up => self.crash(node),
            5..30 => self.restart(node),
            30..40 => self.majority_stays_away(),
            40..50 if faults.cuts => self.cut_off(node),
            50..53 => self.heal(),
            53..73 if faults.losses => self.lose_one(),
            73..78 if faults.losses => self.suspect(node),
            78..80 if faults.losses => self.revoke_lease(node),
            80..82 if faults.losses => self.send_snapshot(node),
            82..100 => self.tell_liveness(),
            100..104 if faults.disks => self.nodes[node].disk = [Disk::Full, Disk::Stalled][self.chance.below(2)],
            180..190 if self.nodes[node].disk == Disk::Full => drop(self.step(node, Event::ShortOfRoom)),
            104..110 => self.nodes[node].disk = Disk::Fine,
            110..114 if faults.moves => self.begin_move(node),
            114..124 => self.ask_handover(node),
            124..134 => self.collect_garbage(node),
            134..139 if self.has_quorum() => {
                let seconds = [1, 1, 2, 2, 5, 15, 40, 40, 140, 700][self.chance.below(10)];
                self.wait(seconds);
            }
            _ => {}
        }
    }

    /// For a while all is quick, and the clock nearly stands still.
    pub(super) fn hurry(&mut self) {
        self.rush = RUSH_STEPS;
    }

    fn calm_down(&mut self) {
        self.heal();
        for node in 0..HOSTS.len() {
            self.end_stop(node);
            self.restart(node);
            self.nodes[node].disk = Disk::Fine;
        }
        self.calm = true;
        self.tell_liveness();
    }

    /// Everything under way arrives.
    fn settle(&mut self) {
        let (mut rounds, mut quiet) = (0, 0);
        // Ten quiet rounds are longer than any pause of a replica.
        while quiet < 10 {
            quiet = if self.settle_round() { 0 } else { quiet + 1 };
            rounds += 1;
            assert!(rounds < 2_000, "it never comes to rest\n{}", self.describe());
        }
    }

    /// All does a step; when nothing can, time passes. False when nothing is under way.
    fn settle_round(&mut self) -> bool {
        let mut has_moved = self.commit_one() | self.run_errand();
        for node in 0..HOSTS.len() {
            has_moved |=
                self.apply_one(node) | self.child_step(node) | self.console_step(node) | self.driver_step(node);
            self.scrub(node);
            self.serve_gpus(node);
        }
        let left = self.next_done().map(|at| at.saturating_sub(self.now) / 1_000_000);
        if !has_moved {
            self.wait(left.unwrap_or(1).clamp(1, 200));
        }
        has_moved || left.is_some() || !self.errands.is_empty()
    }
}
