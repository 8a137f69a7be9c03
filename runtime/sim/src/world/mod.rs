//! A cluster that exists in numbers alone: the shell around a scheduling policy that the live scheduler is too.
//!
//! Hosts lend GPUs with the real ledger, and kernels elect executors by the live rules; what takes time there takes its [`Costs`] here. Whatever
//! the live scheduler would hear of, the policy hears, and its orders are carried out.

mod agenda;
mod cells;
mod faults;
mod hosts;
mod moves;
mod processes;
mod search;

use std::collections::{BTreeSet, VecDeque};

use nbos_gpu::internal::Lender;
use nbos_policy::internal::Budget;
use nbos_policy::{Action, Event, HostId, Hosts, KernelNo, Need, Policy};
use nbos_trace::Random;

use crate::costs::Costs;
use crate::rates::{Rates, Tolls};
use crate::run::{Run, Traffic};
use crate::workload::{Task, Workload};

use self::agenda::{Agenda, Due, Kind};
pub use self::faults::Faults;
use self::processes::{Pipe, Process};

const SECOND_US: u64 = 1_000_000;

/// The longest pause between two looks around.
const QUIET_US: u64 = 16 * SECOND_US;

/// `nbos load` asks for a kernel this long before its first cell.
const LEAD_US: u64 = 2 * SECOND_US;

/// What differs between the systems that a policy belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// What a kernel says it needs when it is created.
    pub declares: Declares,
    /// Which replica runs a cell when the one that ran the last has no room.
    pub election: Election,
    /// Hosts that are always there.
    pub configured: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Declares {
    /// The GPUs of its first cell: what later cells want is not known yet.
    First,
    /// The most that any of its cells will want, as people have to where sessions reserve.
    Largest,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Election {
    /// All are asked at once and the first to grant wins: as good as any.
    First,
    /// The one whose host has the most idle GPUs.
    MostIdle,
}

struct Host {
    since_us: u64,
    /// Raised when the number is given out again, so that what concerns the one before it is void.
    life: u32,
    up: bool,
    idle: u32,
    lender: Lender,
    /// The time of the ledger's next tick.
    tick_us: u64,
    /// The process that was used least lately comes first.
    processes: Vec<Process>,
    disk: Pipe,
    /// The reads of spare processes.
    spares: Pipe,
    /// The link on which bytes come in.
    link: Pipe,
}

#[derive(Clone, Default)]
struct Session {
    /// Its next or current cell among all.
    task: usize,
    /// What that is: the list of all is too large to be looked at several times for each.
    cell: Task,
    /// What its kernel says that it needs.
    gpus: u32,
    hosts: Hosts,
    executor: Option<HostId>,
    /// Where the last cell ran.
    ran: Option<HostId>,
    state: State,
    moving: Option<(HostId, HostId, u32)>,
    /// The session as its last cell left it.
    tolls: Tolls,
    /// The beginning of the present search, and whether the cell has gone to another host before.
    asked_us: u64,
    was_routed: bool,
    /// The lease that the policy knows of.
    reported: Option<(HostId, u32)>,
    /// Each plan for the session's cell raises this number, which voids the plan before.
    attempt: u32,
    opened_us: u64,
}

impl Session {
    fn need(&self) -> Need {
        Need {
            gpus: self.gpus,
            ..Need::default()
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Rests,
    /// A cell is there since then, and has no GPUs yet.
    Waits {
        ready_us: u64,
        search: Search,
    },
    Runs {
        host: HostId,
        gpus: u32,
        ready_us: u64,
        began_us: u64,
    },
    Closed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Search {
    Unplaced,
    AtHome,
    Everywhere,
    /// The cell waits for its process, without a lease.
    Loads,
}

pub struct World<'a> {
    workload: &'a Workload,
    costs: Costs,
    rates: Rates,
    move_budget: Option<Budget>,
    seat_budget: Option<Budget>,
    traffic: Traffic,
    /// Hosts whose ledgers may have answers.
    touched: VecDeque<HostId>,
    rules: Rules,
    faults: Option<Faults>,
    policy: &'a mut dyn Policy,
    random: Random,
    now: u64,
    agenda: Agenda,
    hosts: Vec<Option<Host>>,
    free_numbers: BTreeSet<u32>,
    lives: u32,
    sessions: Vec<Session>,
    /// Sessions whose kernel found no place yet.
    unplaced: VecDeque<u32>,
    left: usize,
    /// Until the next look around but one, and which series of them is valid.
    quiet_us: u64,
    beat: u32,
    run: Run,
    actions: Vec<Action>,
    /// Called after every step, for tests.
    witness: Option<&'a mut dyn FnMut(&View<'_>)>,
}

/// What a test may look at after every event.
pub struct View<'a> {
    pub now_us: u64,
    /// Idle GPUs of each host that is there.
    pub idle: &'a [Option<u32>],
    /// Hosts of each open session's replicas, whether one is on its way, and where a cell of so many GPUs runs.
    pub sessions: &'a [SessionView<'a>],
}

pub struct SessionView<'a> {
    pub hosts: &'a [HostId],
    pub moving: bool,
    pub runs: Option<(HostId, u32)>,
}

/// Runs a workload to its end.
pub fn simulate(workload: &Workload, costs: Costs, rules: Rules, policy: &mut dyn Policy, seed: u64) -> Run {
    World::new(workload, costs, rules, policy, seed).run()
}

impl<'a> World<'a> {
    pub fn new(workload: &'a Workload, costs: Costs, rules: Rules, policy: &'a mut dyn Policy, seed: u64) -> Self {
        Self {
            workload,
            costs,
            rates: workload.habits.rates,
            move_budget: None,
            seat_budget: None,
            traffic: Traffic::default(),
            touched: VecDeque::new(),
            rules,
            faults: None,
            policy,
            random: Random::new(seed),
            now: 0,
            agenda: Agenda::default(),
            hosts: Vec::new(),
            free_numbers: BTreeSet::new(),
            lives: 0,
            sessions: vec![Session::default(); workload.sessions()],
            unplaced: VecDeque::new(),
            left: workload.cells(),
            quiet_us: SECOND_US,
            beat: 0,
            run: Run::for_cells(workload.cells()),
            actions: Vec::new(),
            witness: None,
        }
    }

    /// Hosts fail now and then.
    pub fn with_faults(mut self, faults: Faults) -> Self {
        self.faults = Some(faults);
        self
    }

    /// Looks at everything after every event.
    pub fn with_witness(mut self, witness: &'a mut dyn FnMut(&View<'_>)) -> Self {
        self.witness = Some(witness);
        self
    }

    /// Moves ahead of need and seats have the budgets that the live scheduler gives to its own policy.
    pub(crate) fn with_budget(mut self) -> Self {
        [self.move_budget, self.seat_budget] = [Some(Budget::default()); 2];
        self
    }

    pub fn run(self) -> Run {
        self.run_with_traffic().0
    }

    pub(crate) fn run_with_traffic(mut self) -> (Run, Traffic) {
        let is_load = self.workload.habits.is_load;
        for _ in 0..self.rules.configured {
            self.add_configured();
        }
        for session in 0..self.workload.sessions() {
            let tasks = self.workload.of(session);
            let gpus = match self.rules.declares {
                Declares::First if !is_load => tasks[0].gpus,
                Declares::First | Declares::Largest => tasks.iter().map(|task| task.gpus).max().unwrap_or_default(),
            };
            self.sessions[session].task = self.workload.range(session).start;
            self.sessions[session].cell = tasks[0];
            self.sessions[session].gpus = u32::from(gpus).min(self.costs.gpus_per_host);
            if is_load {
                self.at(
                    tasks[0].submit_us().saturating_sub(LEAD_US),
                    Kind::Open,
                    session as u32,
                    0,
                );
            }
            self.at(tasks[0].submit_us(), Kind::Ready, session as u32, 0);
        }
        self.at(SECOND_US, Kind::Tick, 0, 0);
        self.plan_fault();
        while self.left > 0
            && let Some(Due {
                time_us,
                kind,
                id,
                life,
                ..
            }) = self.agenda.next()
        {
            self.now = time_us;
            if !matches!(kind, Kind::Tick | Kind::Search | Kind::Ledger) && self.quiet_us > SECOND_US {
                self.quiet_us = SECOND_US;
                self.beat += 1;
                self.at(time_us + SECOND_US, Kind::Tick, 0, self.beat);
            }
            match kind {
                Kind::Ready => self.ready(id),
                Kind::Open => self.want_kernel(id),
                Kind::End | Kind::Search if life != self.sessions[id as usize].attempt => continue,
                Kind::End => self.end(id),
                Kind::Search => self.go_on(id),
                Kind::Report => self.report(id),
                Kind::Ledger => self.lender(HostId(id), |lender| lender.tick(time_us)),
                Kind::Arrive => self.arrive(id),
                Kind::HostStarts => self.host_starts(HostId(id), life),
                Kind::Tick if life == self.beat => self.tick(),
                Kind::Tick => continue,
                Kind::Fault => self.fail(),
                Kind::HostReturns => self.host_returns(HostId(id), life),
            }
            self.settle();
            self.show();
        }
        self.now = self.now.max(self.run.ended_us);
        for number in 0..self.hosts.len() {
            self.end_host(HostId(number as u32));
        }
        (self.run, self.traffic)
    }

    /// The live scheduler looks around once a second. Here it does so less often the longer nothing has happened.
    fn tick(&mut self) {
        self.at(self.now + self.quiet_us, Kind::Tick, 0, self.beat);
        self.quiet_us = (self.quiet_us * 2).min(QUIET_US);
        self.place_the_unplaced();
        self.tell(Event::Tick);
    }

    fn at(&mut self, time_us: u64, kind: Kind, id: u32, life: u32) {
        self.agenda.add(time_us, kind, id, life);
    }

    /// Plans the next step of a session's cell.
    fn plan(&mut self, id: u32, time_us: u64, kind: Kind) {
        self.sessions[id as usize].attempt += 1;
        self.at(time_us, kind, id, self.sessions[id as usize].attempt);
    }

    /// Tells the policy, and carries out what it orders.
    fn tell(&mut self, event: Event) {
        let mut actions = std::mem::take(&mut self.actions);
        self.policy.step(self.now, &event, &mut actions);
        for action in actions.drain(..) {
            match action {
                Action::Place { kernel, hosts } => self.placed(kernel.0, hosts),
                Action::Refuse { kernel, .. } => self.unplaced.push_back(kernel.0),
                Action::Move { kernel, from, to, why } => self.move_replica(kernel.0, from, to, why),
                Action::Seat { kernel, host } => self.seat(kernel.0, host),
                Action::AddHosts { count } => (0..count).for_each(|_| self.order_host()),
                Action::KeepHost { host } => self.keep_host(host),
                Action::DrainHost { host } => self.later(Event::HostDraining { host }),
                Action::RemoveHost { host } => self.remove_host(host),
            }
        }
        // Whatever was told meanwhile used a list of its own.
        if self.actions.capacity() < actions.capacity() {
            self.actions = actions;
        }
    }

    /// News that an order itself makes.
    fn later(&mut self, event: Event) {
        self.tell(event);
    }

    fn show(&mut self) {
        let Some(witness) = self.witness.as_mut() else { return };
        let idle: Vec<Option<u32>> = self.hosts.iter().map(|host| Some(host.as_ref()?.idle)).collect();
        let open = self
            .sessions
            .iter()
            .filter(|session| session.state != State::Closed && !session.hosts.is_empty());
        let sessions: Vec<SessionView<'_>> = open
            .map(|session| SessionView {
                hosts: &session.hosts,
                moving: session.moving.is_some(),
                runs: match session.state {
                    State::Runs { host, gpus, .. } => Some((host, gpus)),
                    _ => None,
                },
            })
            .collect();
        witness(&View {
            now_us: self.now,
            idle: &idle,
            sessions: &sessions,
        });
    }

    fn is_up(&self, host: HostId) -> bool {
        self.host(host).is_some_and(|host| host.up)
    }

    fn host(&self, host: HostId) -> Option<&Host> {
        self.hosts.get(host.0 as usize)?.as_ref()
    }

    fn host_mut(&mut self, host: HostId) -> Option<&mut Host> {
        self.hosts.get_mut(host.0 as usize)?.as_mut()
    }
}

fn kernel(session: u32) -> KernelNo {
    KernelNo(session)
}

#[cfg(test)]
mod guard;
#[cfg(test)]
mod prices_tests;
#[cfg(test)]
mod tests;
