//! What the policies without standing replicas have in common: cells queue for containers on hosts that come and go.
//!
//! Cells are served in the order in which they were ready, and none overtakes the first in the queue. Each takes the first host with room
//! (one with a warm container before others, where there is a pool). When there is none, a host is ordered, unless one that is coming has
//! room for the cell as well. There are no hosts in the beginning. Cells without GPUs need no GPU host.

use std::collections::VecDeque;

use crate::calendar::Calendar;
use crate::costs::Costs;
use crate::first_fit::FirstFit;
use crate::fleet::Fleet;
use crate::gpus::{Gpus, PARTS, Taken};
use crate::run::{AT_ONCE_US, Ended, Run};
use crate::workload::{Task, Workload};

/// In what such policies differ.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    pub(crate) life: Life,
    /// Containers that wait on each host for a session; each that is used is replaced after a cold start.
    pub(crate) warm_per_host: u32,
    /// Parts of each of its GPUs that a cell needs.
    pub(crate) parts: fn(&Task) -> u8,
}

/// How long a container lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Life {
    /// For one cell, which waits for the session's state at its start and keeps its user waiting for the state to be saved at its end.
    Cell,
    /// Until the session has asked for nothing for so long; it holds the GPUs of its largest cell all the time. A cell that comes after the
    /// container has gone waits for a new one.
    Idle { after_us: u64 },
}

/// Needs whole GPUs, whatever it makes of them.
pub(crate) fn whole(_: &Task) -> u8 {
    PARTS
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Ended,
    Idle,
    HostCame,
    Refilled,
    Ready,
    HostEmpty,
}

#[derive(Clone, Copy, Debug)]
struct Session {
    /// Its cell's place among the tasks.
    at: usize,
    ready_us: u64,
    began_us: u64,
    ended_us: u64,
    /// Where its last container was or is.
    host: Option<u32>,
    /// What it holds, and since when.
    holds: Option<(Taken, u64)>,
    gpus: u8,
    parts: u8,
}

#[derive(Clone, Copy, Debug)]
struct Host {
    gpus: Gpus,
    warm: u32,
    empty_since_us: u64,
}

struct Shell<'a> {
    workload: &'a Workload,
    costs: &'a Costs,
    rules: Rules,
    calendar: Calendar<Event>,
    sessions: Vec<Session>,
    queue: VecDeque<u32>,
    fleet: Fleet,
    hosts: Vec<Host>,
    /// All hosts, and as far as they have a warm container.
    any: FirstFit,
    warm: FirstFit,
    run: Run,
}

/// Runs a workload by such rules.
pub(crate) fn simulate(workload: &Workload, costs: &Costs, hosts_max: u32, seed: u64, rules: Rules) -> Run {
    let numbers = 0..workload.sessions();
    let firsts = numbers
        .clone()
        .map(|session| (workload.of(session)[0].submit_us(), Event::Ready, session as u32));
    let mut shell = Shell {
        workload,
        costs,
        rules,
        calendar: Calendar::new(firsts),
        sessions: numbers
            .map(|session| Session::new(workload.range(session).start))
            .collect(),
        queue: VecDeque::new(),
        fleet: Fleet::new(costs, hosts_max, seed),
        hosts: Vec::new(),
        any: FirstFit::new(),
        warm: FirstFit::new(),
        run: Run::for_cells(workload.cells()),
    };
    while let Some((now, event, whom)) = shell.calendar.next() {
        match event {
            Event::Ended => shell.ended(now, whom),
            Event::Idle => shell.idle(now, whom),
            Event::HostCame => shell.host_came(now, whom),
            Event::Refilled => shell.refilled(whom),
            Event::Ready => shell.ready(now, whom),
            Event::HostEmpty => shell.host_empty(now, whom),
        }
    }
    let mut run = shell.run;
    run.provisioned = shell.fleet.provisioned(run.ended_us);
    run
}

impl Session {
    fn new(at: usize) -> Self {
        Self {
            at,
            ready_us: 0,
            began_us: 0,
            ended_us: 0,
            host: None,
            holds: None,
            gpus: 0,
            parts: 0,
        }
    }
}

impl Shell<'_> {
    fn ready(&mut self, now: u64, number: u32) {
        let range = self.workload.range(number as usize);
        let session = &mut self.sessions[number as usize];
        let (task, is_first) = (self.workload.tasks()[session.at], session.at == range.start);
        session.ready_us = now;
        if session.holds.is_some() {
            return self.begin(now, number, Start::Kept);
        }
        let (gpus, parts) = match self.rules.life {
            Life::Cell => (task.gpus, (self.rules.parts)(&task)),
            Life::Idle { .. } if is_first => {
                let all = self.workload.tasks()[range].iter();
                (all.map(|task| task.gpus).max().unwrap_or_default(), PARTS)
            }
            Life::Idle { .. } => (u16::from(session.gpus), PARTS),
        };
        session.gpus = self.costs.fitting(gpus);
        session.parts = parts.clamp(1, PARTS);
        if !self.queue.is_empty() || !self.place(now, number) {
            self.queue.push_back(number);
            self.expect(now, number);
        }
    }

    /// Finds a session a host and begins its cell there.
    fn place(&mut self, now: u64, number: u32) -> bool {
        let Session { gpus, parts, .. } = self.sessions[number as usize];
        if gpus == 0 {
            self.sessions[number as usize].holds = Some((Taken::default(), now));
            let start = if self.rules.warm_per_host > 0 {
                Start::Warm
            } else {
                Start::Cold
            };
            self.begin(now, number, start);
            return true;
        }
        let kind = usize::from(parts) - 1;
        let warm = self.warm.first(kind, gpus);
        let found = warm.or_else(|| self.any.first(kind, gpus));
        let Some(place) = found else {
            return false;
        };
        let host = &mut self.hosts[place];
        let taken = host.gpus.take(gpus, parts);
        if warm.is_some() {
            host.warm -= 1;
            self.calendar
                .add(now + self.costs.cold_start_us, Event::Refilled, place as u32);
        }
        self.show_room(place);
        let session = &mut self.sessions[number as usize];
        if session.at > self.workload.range(number as usize).start {
            self.run.reused += u64::from(session.host == Some(place as u32));
        }
        session.host = Some(place as u32);
        session.holds = Some((taken, now));
        let start = if warm.is_some() { Start::Warm } else { Start::Cold };
        self.begin(now, number, start);
        true
    }

    fn begin(&mut self, now: u64, number: u32, start: Start) {
        let costs = self.costs;
        let session = &mut self.sessions[number as usize];
        let is_first = session.at == self.workload.range(number as usize).start;
        self.run.followers += u64::from(!is_first);
        let (rates, tasks) = (&self.workload.habits.rates, self.workload.tasks());
        // A first cell has nothing to load, and imports in its own time.
        let revival_us = match is_first {
            true => 0,
            false => rates.revival_us(&rates.tolls(costs, &tasks[session.at - 1])),
        };
        let tolls = rates.tolls(costs, &tasks[session.at]);
        // A notebook service starts its kernels from a pool, as nbos does.
        let start = match (start, self.rules.life) {
            (Start::Cold, Life::Idle { .. }) if is_first => Start::Warm,
            _ => start,
        };
        let takes = match start {
            Start::Kept => {
                self.run.reused += u64::from(!is_first);
                0
            }
            Start::Warm => costs.warm_start_us + revival_us,
            Start::Cold => {
                self.run.cold_us += costs.cold_start_us;
                costs.cold_start_us + revival_us
            }
        };
        self.run.at_once += u64::from(start != Start::Cold && session.ready_us == now && takes <= AT_ONCE_US);
        let saves = match self.rules.life {
            Life::Cell => costs.save_us + tolls.download_us + tolls.replicate_us,
            Life::Idle { .. } => 0,
        };
        session.began_us = now + takes;
        session.ended_us = session.began_us + self.workload.tasks()[session.at].duration_us() + saves;
        self.calendar.add(session.ended_us, Event::Ended, number);
    }

    fn ended(&mut self, now: u64, number: u32) {
        let session = &mut self.sessions[number as usize];
        let task = self.workload.tasks()[session.at];
        self.run.ended(Ended {
            ready_us: session.ready_us,
            began_us: session.began_us,
            replied_us: now,
            computed_us: task.duration_us(),
            gpus: task.gpus,
        });
        session.at += 1;
        let is_last = session.at == self.workload.range(number as usize).end;
        if !is_last {
            let next = self.workload.tasks()[session.at].submit_us().max(now);
            self.calendar.add(next, Event::Ready, number);
        }
        match self.rules.life {
            Life::Idle { after_us } if !is_last => self.calendar.add(now + after_us, Event::Idle, number),
            Life::Idle { .. } | Life::Cell => self.leave(now, number),
        }
    }

    /// Looks whether a session has asked for nothing since this was put into the calendar.
    fn idle(&mut self, now: u64, number: u32) {
        let Life::Idle { after_us } = self.rules.life else {
            return;
        };
        let session = &self.sessions[number as usize];
        if session.ended_us + after_us == now {
            self.leave(now, number);
        }
    }

    /// Gives back what a session holds.
    fn leave(&mut self, now: u64, number: u32) {
        let session = &mut self.sessions[number as usize];
        let (Some(host), Some((taken, since))) = (session.host, session.holds.take()) else {
            return;
        };
        let parts = u128::from(session.gpus) * u128::from(session.parts);
        self.run.held += u128::from(now - since) * parts / u128::from(PARTS);
        self.hosts[host as usize].gpus.give_back(taken);
        self.show_room(host as usize);
        self.serve(now);
        self.watch(now, host);
    }

    fn serve(&mut self, now: u64) {
        while let Some(number) = self.queue.front().copied() {
            if !self.place(now, number) {
                break;
            }
            self.queue.pop_front();
        }
        // Whoever is left may have counted on a host that others have filled.
        if let (Some(number), false) = (self.queue.front().copied(), self.fleet.are_any_coming()) {
            self.expect(now, number);
        }
    }

    fn expect(&mut self, now: u64, number: u32) {
        let Session { gpus, parts, .. } = self.sessions[number as usize];
        let whole = (u32::from(gpus) * u32::from(parts)).div_ceil(u32::from(PARTS));
        if let Some(ordered) = self.fleet.expect(now, whole as u8) {
            self.add_host(ordered.host);
            self.calendar.add(ordered.comes_us, Event::HostCame, ordered.host);
        }
    }

    /// Adds a host that is not there yet: it has no GPUs.
    fn add_host(&mut self, number: u32) {
        debug_assert_eq!(number as usize, self.hosts.len());
        self.hosts.push(Host {
            gpus: Gpus::new(0),
            warm: 0,
            empty_since_us: 0,
        });
        self.any.push([0; 4]);
        self.warm.push([0; 4]);
    }

    fn host_came(&mut self, now: u64, number: u32) {
        self.fleet.came();
        self.hosts[number as usize].gpus = Gpus::new(self.costs.host_gpus());
        self.show_room(number as usize);
        for _ in 0..self.rules.warm_per_host {
            self.calendar
                .add(now + self.costs.cold_start_us, Event::Refilled, number);
        }
        self.serve(now);
        self.watch(now, number);
    }

    fn refilled(&mut self, number: u32) {
        if self.fleet.has(number) {
            self.hosts[number as usize].warm += 1;
            self.show_room(number as usize);
        }
    }

    /// Looks at an empty host again when it has been so for long enough.
    fn watch(&mut self, now: u64, number: u32) {
        let host = &mut self.hosts[number as usize];
        if host.gpus.are_free() {
            host.empty_since_us = now;
            self.calendar
                .add(now + self.costs.host_keep_us, Event::HostEmpty, number);
        }
    }

    fn host_empty(&mut self, now: u64, number: u32) {
        let host = &mut self.hosts[number as usize];
        if host.gpus.are_free() && host.empty_since_us + self.costs.host_keep_us == now && self.fleet.has(number) {
            host.gpus = Gpus::new(0);
            self.fleet.give_back(now, number);
            self.show_room(number as usize);
        }
    }

    fn show_room(&mut self, place: usize) {
        let Host { gpus, warm, .. } = self.hosts[place];
        self.any.set(place, gpus.room());
        if self.rules.warm_per_host > 0 {
            self.warm.set(place, if warm > 0 { gpus.room() } else { [0; 4] });
        }
    }
}

/// What a cell's code starts in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    /// The session's own container.
    Kept,
    Warm,
    Cold,
}
