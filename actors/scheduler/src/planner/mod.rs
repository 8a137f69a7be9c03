//! The shell around the policy: tells it what happens, and has done what it orders.
//!
//! Every control node runs one, so that the next leader knows as much as the one before; only the leader's orders are carried out.

mod dispatch;
mod numbers;
mod observe;
mod orders;
mod recorder;
#[cfg(test)]
pub(crate) mod rehearsal;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use nbos_control::{ControlState, HostLoad, JournalPage, JournalRequest, Learned, LiveRules, Provider, ScalingInfo};
use nbos_mesh::{Mesh, NodeName};
use nbos_policy::internal::Budget;
use nbos_policy::{
    Action, Bounds, Documented, DocumentedOptions, Event, HostId, KernelNo, Micros, NotPlaced, Own, OwnOptions, Policy,
};
use nbos_protocol::internal::{RelocationRequest, Specification};
use nbos_protocol::rules::{Prices, Rules};
use nbos_protocol::time::now_us;
use nbos_protocol::{GpuOptions, KernelId};
use parking_lot::Mutex;
use tokio::sync::Notify;

use self::observe::{Observer, Seen};
use self::orders::Order;
use self::recorder::Recorder;
use crate::actor::Arguments;
use crate::choice::{need, need_in};
use crate::options::Options;
use crate::scaling::{self, HostProvider};

pub(crate) use self::dispatch::dispatch;
pub(crate) use self::observe::Standing;

/// GPUs of a host with real ones, before one has told: the original's `gpus_per_host`.
const GPUS_OF_A_MACHINE: u32 = 8;

/// A cell says every second or so that it waits; one that has not for so long does not wait any more.
const STILL_WAITS: Duration = Duration::from_secs(12);

/// A kernel that was asked for and is not there after so long never will be.
const STILL_WANTED: Duration = Duration::from_secs(60);

/// A week: the time for which an ordered host may wait in its provider's queue.
const LONGEST_QUEUE: Micros = 7 * 86_400_000_000;

/// Makes a scheduling policy for a cluster with these limits.
///
/// Each control node calls it when its scheduler starts, and again after the policy has panicked. All control nodes need the same one.
pub type PolicyFactory = Arc<dyn Fn(Bounds) -> Box<dyn Policy> + Send + Sync>;

/// Cheap clone.
#[derive(Clone)]
pub struct Planner(Arc<Shared>);

struct Shared {
    options: Options,
    /// Hosts of the configuration.
    configured: Vec<NodeName>,
    /// The bounds at the start. The number of replicas follows the rules.
    bounds: Bounds,
    rules: OnceLock<LiveRules>,
    policy: PolicyFactory,
    /// Only the policy `"own"` has a journal, and budgets for its moves ahead of need and its seats.
    is_own: bool,
    move_budget: Mutex<Budget>,
    seat_budget: Mutex<Budget>,
    /// This provider replaces that of the options.
    provider: Option<Arc<dyn HostProvider>>,
    began: Instant,
    state: Mutex<PlannerState>,
    wake: Notify,
}

/// What one policy is and knows.
struct PlannerState {
    policy: Box<dyn Policy>,
    bounds: Bounds,
    observer: Observer,
    /// Cells that wait, and when they said so last.
    waits: BTreeMap<KernelId, Instant>,
    /// Kernels that were asked for and are not there yet.
    wanted: BTreeMap<KernelId, Instant>,
    recorder: Option<Recorder>,
    /// Carried out at the next look.
    orders: Vec<Order>,
    /// Whether the policy knows what was learned before it began.
    recalled: bool,
}

impl Planner {
    /// `configured` are the hosts of the configuration; a kernel has so many replicas.
    pub fn new(options: Options, configured: Vec<NodeName>, replicas: usize) -> Self {
        Self::with_plugins(options, configured, replicas, None, None)
    }

    /// As [`Self::new`], with a policy or a provider in the place of the one that the options name. The admin API then still names the
    /// policy of the options, and calls the provider `command`.
    pub fn with_plugins(
        mut options: Options,
        configured: Vec<NodeName>,
        replicas: usize,
        policy: Option<PolicyFactory>,
        provider: Option<Arc<dyn HostProvider>>,
    ) -> Self {
        if provider.is_some() {
            options.hosts.provider = Provider::Command;
        }
        let is_own = policy.is_none() && options.policy == nbos_control::Policy::Own;
        let policy = policy.unwrap_or_else(|| configured_policy(&options));
        let mut bounds = bounds(&options, &configured, replicas);
        if provider.as_ref().is_some_and(|provider| provider.has_queue()) {
            bounds.start_within = LONGEST_QUEUE;
        }
        let state = PlannerState::new(&policy, bounds);
        Self(Arc::new(Shared {
            options,
            configured,
            bounds,
            rules: OnceLock::new(),
            policy,
            is_own,
            move_budget: Mutex::default(),
            seat_budget: Mutex::default(),
            provider,
            began: Instant::now(),
            state: Mutex::new(state),
            wake: Notify::new(),
        }))
    }

    /// Follows these rules, in place of the replicas and users that the planner and its scheduler were made with.
    #[must_use]
    pub fn following(self, rules: LiveRules) -> Self {
        self.0.rules.get_or_init(|| rules);
        self
    }

    pub(crate) fn rules(&self, scheduler: &Arguments) -> Rules {
        let fixed = || {
            let file = Rules::new(self.0.bounds.replicas as usize, &scheduler.users, Prices::default());
            LiveRules::with_fixed_file(scheduler.view.clone(), file)
        };
        self.0.rules.get_or_init(fixed).get()
    }

    /// Forgets everything: a policy that failed in the middle of a step is not to be trusted. What is written in the control state it learns again.
    pub(crate) fn begin(&self) {
        *self.0.state.lock() = PlannerState::new(&self.0.policy, self.0.bounds);
    }

    fn provider(&self, mesh: &Mesh) -> Option<Arc<dyn HostProvider>> {
        let configured = || scaling::configured_provider(&self.0.options.hosts, mesh);
        self.0.provider.clone().or_else(configured)
    }

    pub(crate) fn info(&self, loads: BTreeMap<NodeName, HostLoad>) -> ScalingInfo {
        let hosts = &self.0.options.hosts;
        ScalingInfo {
            provider: hosts.provider,
            policy: self.0.options.policy,
            min: hosts.min,
            max: hosts.max,
            limit_millis: self.0.state.lock().policy.limit().millis(),
            loads,
        }
    }

    /// Notes that a kernel is being placed. False while another one is on its way into the control state.
    pub(crate) fn comes_alone(&self, control: &ControlState, kernel: KernelId) -> bool {
        const COMMIT_WITHIN: Duration = Duration::from_secs(2);
        let mut state = self.0.state.lock();
        state.wanted.insert(kernel, Instant::now());
        let mut others = state.wanted.iter().filter(|(other, _)| **other != kernel);
        others.all(|(other, asked)| control.kernels.contains_key(other) || asked.elapsed() > COMMIT_WITHIN)
    }

    pub(crate) fn max_subscription(&self) -> nbos_policy::Ratio {
        self.0.options.max_subscription
    }

    /// Whether a host with so many GPUs can be ordered.
    pub(crate) fn may_add(&self, gpus: u32) -> bool {
        self.0.bounds.max as usize > self.0.configured.len() && gpus <= self.0.bounds.gpus
    }

    /// Hosts beyond those of the configuration, at most.
    fn most_ordered(&self) -> u32 {
        let configured = u32::try_from(self.0.configured.len()).unwrap_or(u32::MAX);
        self.0.options.hosts.max.saturating_sub(configured)
    }

    /// Hosts for a new kernel's replicas, the preferred executor first.
    pub(crate) fn place(
        &self,
        scheduler: &Arguments,
        control: &ControlState,
        kernel: KernelId,
        spec: &Specification,
    ) -> Result<Vec<NodeName>, NotPlaced> {
        let mut state = self.0.state.lock();
        self.observe(&mut state, scheduler, control);
        state.wanted.insert(kernel, Instant::now());
        let event = Event::KernelWanted {
            kernel: KernelNo(state.observer.kernels.of(&kernel)),
            need: if self.may_add(spec.gpus) {
                need_in(control, spec)
            } else {
                need(spec)
            },
        };
        let answer = self.step(&mut state, &event);
        if !state.orders.is_empty() {
            self.0.wake.notify_one();
        }
        answer.unwrap_or_else(|| Ok(Vec::new()))
    }

    /// A cell waits for GPUs that none of its kernel's hosts has.
    pub(crate) fn hear(&self, scheduler: &Arguments, control: &ControlState, relocate: &RelocationRequest) {
        let mut state = self.0.state.lock();
        if !control.kernels.contains_key(&relocate.kernel) {
            return;
        }
        self.observe(&mut state, scheduler, control);
        state.waits.insert(relocate.kernel, Instant::now());
        let event = Event::CellWaits {
            kernel: KernelNo(state.observer.kernels.of(&relocate.kernel)),
            gpus: relocate.wish.count,
        };
        self.step(&mut state, &event);
        self.0.wake.notify_one();
    }

    /// Tells the policy what is new and that time goes by; gives what is to be done.
    fn look(&self, scheduler: &Arguments, control: &ControlState) -> Vec<Order> {
        let mut state = self.0.state.lock();
        self.observe(&mut state, scheduler, control);
        let silent = state.waits.iter().filter(|(_, heard)| heard.elapsed() > STILL_WAITS);
        for kernel in silent.map(|(kernel, _)| *kernel).collect::<Vec<_>>() {
            state.waits.remove(&kernel);
            if let Some(kernel) = state.observer.kernels.known(&kernel) {
                self.step(
                    &mut state,
                    &Event::CellGaveUp {
                        kernel: KernelNo(kernel),
                    },
                );
            }
        }
        let late = state
            .wanted
            .iter()
            .filter(|(kernel, asked)| control.kernels.contains_key(*kernel) || asked.elapsed() > STILL_WANTED);
        for kernel in late.map(|(kernel, _)| *kernel).collect::<Vec<_>>() {
            state.wanted.remove(&kernel);
            if !control.kernels.contains_key(&kernel) {
                let number = KernelNo(state.observer.kernels.of(&kernel));
                self.step(&mut state, &Event::KernelClosed { kernel: number });
                state.observer.kernels.release(&kernel);
            }
        }
        self.step(&mut state, &Event::Tick);
        std::mem::take(&mut state.orders)
    }

    /// What the policy has learned.
    fn learned(&self) -> Option<Learned> {
        let mut state = self.0.state.lock();
        state.recalled = true;
        let experience = state.policy.experience()?;
        Some(Learned::new(experience, |kernel| {
            state.observer.kernels.name(kernel.0).copied()
        }))
    }

    /// Orders of a policy whose node does not lead: they are not carried out.
    fn drop_moves(&self, orders: &[Order]) {
        for order in orders {
            if let Order::Move { kernel, .. } = order {
                self.failed(kernel);
            }
        }
    }

    /// A move did not begin.
    fn failed(&self, kernel: &KernelId) {
        let mut state = self.0.state.lock();
        state.observer.forget(kernel);
        if let Some(kernel) = state.observer.kernels.known(kernel) {
            self.step(
                &mut state,
                &Event::MoveFailed {
                    kernel: KernelNo(kernel),
                },
            );
        }
    }

    /// Begins a journal, or goes on with one.
    pub(crate) fn journal(&self, request: &JournalRequest) -> JournalPage {
        let mut state = self.0.state.lock();
        if *request == JournalRequest::Begin && self.0.is_own {
            // A policy that knows nothing yet, so that another one can follow it from the first step.
            *state = PlannerState::new(&self.0.policy, state.bounds);
            state.recorder = Some(Recorder::new(state.bounds, own_options(&self.0.options), now_us()));
        }
        recorder::page(state.recorder.as_mut(), request)
    }

    fn observe(&self, state: &mut PlannerState, scheduler: &Arguments, control: &ControlState) {
        let replicas = u32::try_from(self.rules(scheduler).replicas).unwrap_or(u32::MAX);
        if replicas != state.bounds.replicas {
            // A policy has its bounds for life.
            let bounds = Bounds {
                replicas,
                ..state.bounds
            };
            *state = PlannerState::new(&self.0.policy, bounds);
        }
        let events = state.observer.observe(&Seen {
            state: control,
            loads: &scheduler.loads.newest(),
            standing: &|host| scheduler.standing(host),
            configured: &self.0.configured,
        });
        for event in events {
            if let Event::CellStarted { kernel, .. } = event
                && let Some(kernel) = state.observer.kernels.name(kernel.0).copied()
            {
                state.waits.remove(&kernel);
            }
            self.step(state, &event);
        }
        if let Some(learned) = control.learned.as_ref().filter(|_| !state.recalled) {
            state.recalled = true;
            let experience = learned.experience(|kernel| state.observer.kernels.known(kernel).map(KernelNo));
            let experience = Box::new(experience);
            self.step(state, &Event::Recall { experience });
        }
    }

    fn now(&self) -> Micros {
        Micros::try_from(self.0.began.elapsed().as_micros()).unwrap_or(Micros::MAX)
    }

    /// One step; what it orders is put on the list. Gives the answer to a question for a kernel's place.
    fn step(&self, state: &mut PlannerState, event: &Event) -> Option<Result<Vec<NodeName>, NotPlaced>> {
        let now = self.now();
        let mut actions = Vec::new();
        state.policy.step(now, event, &mut actions);
        if let Some(recorder) = &mut state.recorder {
            recorder.step(now, event, &actions);
        }
        let mut answer = None;
        for action in actions {
            match action {
                Action::Place { hosts, .. } => answer = Some(Ok(state.names(&hosts))),
                Action::Refuse { refusal, .. } => answer = Some(Err(refusal)),
                other => {
                    // Orders are given again until they are seen to be carried out.
                    if let Some(order) = Order::of(other, &state.observer).filter(|order| !state.orders.contains(order))
                    {
                        state.orders.push(order);
                    }
                }
            }
        }
        answer
    }
}

impl PlannerState {
    fn new(make: &PolicyFactory, bounds: Bounds) -> Self {
        Self {
            policy: make(bounds),
            bounds,
            observer: Observer::default(),
            waits: BTreeMap::new(),
            wanted: BTreeMap::new(),
            recorder: None,
            orders: Vec::new(),
            recalled: false,
        }
    }

    fn names(&self, hosts: &[HostId]) -> Vec<NodeName> {
        hosts
            .iter()
            .filter_map(|host| self.observer.hosts.name(host.0).cloned())
            .collect()
    }
}

fn configured_policy(options: &Options) -> PolicyFactory {
    let own = own_options(options);
    let documented = DocumentedOptions {
        max_subscription: options.max_subscription,
        ..DocumentedOptions::default()
    };
    match options.policy {
        nbos_control::Policy::Own => Arc::new(move |bounds| Box::new(Own::new(bounds, own))),
        nbos_control::Policy::Documented => Arc::new(move |bounds| Box::new(Documented::new(bounds, documented))),
    }
}

fn own_options(options: &Options) -> OwnOptions {
    OwnOptions {
        cool_down: options.cool_down.saturating_mul(1_000_000),
        max_subscription: options.max_subscription,
        ..OwnOptions::default()
    }
}

/// Without a provider of hosts there are only those of the configuration.
fn bounds(options: &Options, configured: &[NodeName], replicas: usize) -> Bounds {
    let hosts = &options.hosts;
    let configured = u32::try_from(configured.len()).unwrap_or(u32::MAX);
    let (min, max) = match hosts.provider {
        // No host can be ordered, not even in place of a member that was removed.
        Provider::None => (0, 0),
        Provider::Process | Provider::Command => (hosts.min, hosts.max.max(configured)),
    };
    Bounds {
        min,
        max,
        replicas: u32::try_from(replicas).unwrap_or(u32::MAX),
        gpus: match hosts.gpus {
            GpuOptions::Simulated(gpus) => gpus,
            GpuOptions::Nvml => GPUS_OF_A_MACHINE,
        },
        start_within: hosts.within.saturating_mul(1_000_000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Eager;

    impl Policy for Eager {
        fn step(&mut self, _: Micros, _: &Event, actions: &mut Vec<Action>) {
            actions.push(Action::AddHosts { count: 7 });
        }
    }

    #[test]
    fn a_plugged_in_policy_decides_also_after_a_restart_and_a_request_for_a_journal() {
        let eager: PolicyFactory = Arc::new(|_| Box::new(Eager));
        let planner = Planner::with_plugins(Options::default(), Vec::new(), 3, Some(eager), None);
        planner.begin();
        assert_eq!(planner.journal(&JournalRequest::Begin).journal, None);
        let mut state = planner.0.state.lock();
        planner.step(&mut state, &Event::Tick);
        assert_eq!(state.orders, [Order::AddHosts(7)]);
    }
}
