//! Time slices: cells take turns on GPUs that are too few.

use std::collections::VecDeque;

use crate::calendar::Calendar;
use crate::costs::Costs;
use crate::first_fit::FirstFit;
use crate::fleet::Fleet;
use crate::run::{AT_ONCE_US, Ended, Run};
use crate::workload::Workload;

/// How long a turn lasts.
const SLICE_US: u64 = 60 * 1_000_000;

/// Cells may ask for so many times a host's GPUs.
const SHARED: u8 = 2;

/// A time slicer after Gandiva: cells of a host that ask for more GPUs than it has take turns of a minute, so that each computes at
/// `gpus of the host / gpus asked for there`, less a `restore` at every turn.
///
/// A cell goes where its session's cell before it ran if that host has free GPUs, else to the first that has; if none has, it shares the
/// first host on which no more than twice its GPUs are asked for, from that host's next turn on; else it waits for a host that is ordered.
/// A session's process sleeps in the memory of its host between cells: `delay = restore`, and `migration` more when it has to wake up elsewhere.
/// A notebook is opened before its first cell is asked for. Cells that compute are not moved to hosts that become free, as Gandiva would do;
/// turns are spread evenly over time and not played one by one.
pub(crate) fn gandiva(workload: &Workload, costs: &Costs, hosts_max: u32, seed: u64) -> Run {
    let numbers = 0..workload.sessions();
    let firsts = numbers
        .clone()
        .map(|session| (workload.of(session)[0].submit_us(), Event::Ready, session as u32));
    let mut shell = Shell {
        workload,
        costs,
        calendar: Calendar::new(firsts),
        sessions: numbers
            .map(|session| Session::new(workload.range(session).start))
            .collect(),
        queue: VecDeque::new(),
        fleet: Fleet::new(costs, hosts_max, seed),
        hosts: Vec::new(),
        fit: FirstFit::new(),
        run: Run::for_cells(workload.cells()),
    };
    while let Some((now, event, whom)) = shell.calendar.next() {
        match event {
            Event::Ended => shell.some_ended(now, whom),
            Event::EndedWithoutGpus => shell.ended(now, whom),
            Event::HostCame => shell.host_came(now, whom),
            Event::Turn => shell.turn(now, whom),
            Event::Ready => shell.ready(now, whom),
            Event::HostEmpty => shell.host_empty(now, whom),
        }
    }
    let mut run = shell.run;
    run.provisioned = shell.fleet.provisioned(run.ended_us);
    run
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    /// Concerns a host.
    Ended,
    EndedWithoutGpus,
    HostCame,
    /// A cell's first one.
    Turn,
    Ready,
    HostEmpty,
}

#[derive(Clone, Copy, Debug)]
struct Session {
    at: usize,
    ready_us: u64,
    began_us: u64,
    host: Option<u32>,
    gpus: u8,
}

#[derive(Debug, Default)]
struct Host {
    came_us: u64,
    is_here: bool,
    /// GPUs that cells ask for: those that compute, and those that are about to.
    asked: u8,
    /// Who computes, and how many microseconds of it are left.
    computing: Vec<(u32, u64)>,
    /// Since when that is so.
    since_us: u64,
    /// When the next one ends, or since when there is none.
    next_us: u64,
}

struct Shell<'a> {
    workload: &'a Workload,
    costs: &'a Costs,
    calendar: Calendar<Event>,
    sessions: Vec<Session>,
    queue: VecDeque<u32>,
    fleet: Fleet,
    hosts: Vec<Host>,
    /// By free GPUs, and by those that may be asked for as well.
    fit: FirstFit,
    run: Run,
}

const FREE: usize = 0;
const SHAREABLE: usize = 1;

impl Session {
    fn new(at: usize) -> Self {
        Self {
            at,
            ready_us: 0,
            began_us: 0,
            host: None,
            gpus: 0,
        }
    }
}

impl Shell<'_> {
    fn ready(&mut self, now: u64, number: u32) {
        let session = &mut self.sessions[number as usize];
        let task = self.workload.tasks()[session.at];
        session.ready_us = now;
        session.gpus = self.costs.fitting(task.gpus);
        self.run.followers += u64::from(session.at > self.workload.range(number as usize).start);
        if session.gpus == 0 {
            session.began_us = now;
            self.run.at_once += 1;
            return self
                .calendar
                .add(now + task.duration_us(), Event::EndedWithoutGpus, number);
        }
        if !self.queue.is_empty() || !self.place(now, number) {
            self.queue.push_back(number);
            self.expect(now, number);
        }
    }

    fn place(&mut self, now: u64, number: u32) -> bool {
        let Session { gpus, host: last, .. } = self.sessions[number as usize];
        let capacity = self.costs.host_gpus();
        let has_room = |host: &u32| {
            let host = &self.hosts[*host as usize];
            host.is_here && host.asked + gpus <= capacity
        };
        let free = last
            .filter(has_room)
            .or_else(|| self.fit.first(FREE, gpus).map(|host| host as u32));
        let Some(place) = free.or_else(|| self.fit.first(SHAREABLE, gpus).map(|host| host as u32)) else {
            return false;
        };
        let host = &mut self.hosts[place as usize];
        host.asked += gpus;
        let turn = match free {
            Some(_) => now,
            None => now + SLICE_US - (now - host.came_us) % SLICE_US,
        };
        let moves = last.is_some_and(|last| last != place);
        let rates = &self.workload.habits.rates;
        let before = last.map(|_| &self.workload.tasks()[self.sessions[number as usize].at - 1]);
        let tolls = before.map(|cell| rates.tolls(self.costs, cell)).unwrap_or_default();
        let wakes = self.costs.restore_us
            + match moves {
                true => self.costs.migration_us + rates.revival_us(&tolls),
                false => tolls.upload_us,
            };
        self.run.migrations += u64::from(moves);
        self.run.reused += u64::from(last == Some(place));
        let session = &mut self.sessions[number as usize];
        session.host = Some(place);
        self.run.at_once += u64::from(free.is_some() && !moves && session.ready_us == now && wakes <= AT_ONCE_US);
        self.calendar.add(turn.max(now + wakes), Event::Turn, number);
        self.show_room(place);
        true
    }

    /// A cell begins to compute.
    fn turn(&mut self, now: u64, number: u32) {
        let session = &mut self.sessions[number as usize];
        session.began_us = now;
        let Some(place) = session.host else {
            return;
        };
        let left = self.workload.tasks()[session.at].duration_us();
        self.advance(now, place);
        self.hosts[place as usize].computing.push((number, left));
        self.foresee(now, place);
    }

    fn some_ended(&mut self, now: u64, place: u32) {
        if self.hosts[place as usize].next_us != now {
            return;
        }
        self.advance(now, place);
        let host = &mut self.hosts[place as usize];
        let ended: Vec<u32> = host
            .computing
            .extract_if(.., |cell| cell.1 == 0)
            .map(|cell| cell.0)
            .collect();
        for number in ended {
            self.hosts[place as usize].asked -= self.sessions[number as usize].gpus;
            self.ended(now, number);
        }
        self.foresee(now, place);
        self.show_room(place);
        self.serve(now);
        self.watch(now, place);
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
        self.run.held += u128::from(task.duration_us()) * u128::from(session.gpus);
        session.at += 1;
        if session.at < self.workload.range(number as usize).end {
            let next = self.workload.tasks()[session.at].submit_us().max(now);
            self.calendar.add(next, Event::Ready, number);
        }
    }

    /// How much a cell of this host computes in how much time.
    fn pace(&self, place: u32) -> (u128, u128) {
        let capacity = u64::from(self.costs.host_gpus());
        let computing = self.hosts[place as usize].computing.iter();
        let asked: u64 = computing
            .map(|cell| u64::from(self.sessions[cell.0 as usize].gpus))
            .sum();
        if asked <= capacity {
            return (1, 1);
        }
        let swaps = self.hosts[place as usize].computing.iter().map(|cell| {
            let task = &self.workload.tasks()[self.sessions[cell.0 as usize].at];
            let tolls = self.workload.habits.rates.tolls(self.costs, task);
            tolls.download_us + tolls.upload_us
        });
        let swap_us = swaps.sum::<u64>() / self.hosts[place as usize].computing.len() as u64;
        let useful = SLICE_US.saturating_sub(self.costs.restore_us + swap_us).max(1);
        (u128::from(capacity * useful), u128::from(asked * SLICE_US))
    }

    /// Notes what has been computed since the last time.
    fn advance(&mut self, now: u64, place: u32) {
        let (much, time) = self.pace(place);
        let host = &mut self.hosts[place as usize];
        let done = (u128::from(now - host.since_us) * much / time) as u64;
        for (_, left) in &mut host.computing {
            *left = left.saturating_sub(done);
        }
        host.since_us = now;
    }

    /// Works out when the next cell of a host ends.
    fn foresee(&mut self, now: u64, place: u32) {
        let (much, time) = self.pace(place);
        let host = &mut self.hosts[place as usize];
        if let Some(left) = host.computing.iter().map(|cell| cell.1).min() {
            host.next_us = now + (u128::from(left) * time).div_ceil(much) as u64;
            self.calendar.add(host.next_us, Event::Ended, place);
        }
    }

    fn serve(&mut self, now: u64) {
        while let Some(number) = self.queue.front().copied() {
            if !self.place(now, number) {
                break;
            }
            self.queue.pop_front();
        }
        if let (Some(number), false) = (self.queue.front().copied(), self.fleet.are_any_coming()) {
            self.expect(now, number);
        }
    }

    fn expect(&mut self, now: u64, number: u32) {
        if let Some(ordered) = self.fleet.expect(now, self.sessions[number as usize].gpus) {
            self.hosts.push(Host::default());
            self.fit.push([0; 4]);
            self.calendar.add(ordered.comes_us, Event::HostCame, ordered.host);
        }
    }

    fn host_came(&mut self, now: u64, place: u32) {
        self.fleet.came();
        let host = &mut self.hosts[place as usize];
        (host.is_here, host.came_us, host.since_us) = (true, now, now);
        self.show_room(place);
        self.serve(now);
        self.watch(now, place);
    }

    /// Looks at an empty host again when it has been so for long enough.
    fn watch(&mut self, now: u64, place: u32) {
        let host = &mut self.hosts[place as usize];
        if host.asked == 0 {
            host.next_us = now;
            self.calendar
                .add(now + self.costs.host_keep_us, Event::HostEmpty, place);
        }
    }

    fn host_empty(&mut self, now: u64, place: u32) {
        let host = &mut self.hosts[place as usize];
        if host.is_here && host.asked == 0 && host.next_us + self.costs.host_keep_us == now {
            host.is_here = false;
            self.fleet.give_back(now, place);
            self.show_room(place);
        }
    }

    fn show_room(&mut self, place: u32) {
        let capacity = self.costs.host_gpus();
        let host = &self.hosts[place as usize];
        let room = match host.is_here {
            true => [
                capacity.saturating_sub(host.asked),
                capacity * SHARED - host.asked,
                0,
                0,
            ],
            false => [0; 4],
        };
        self.fit.set(place as usize, room);
    }
}
