//! The shell around the policy: tells it what happens, and has done what it orders.
//!
//! Every control node runs one, so that the next leader knows as much as the one before; only the leader's orders are carried out.

mod keeper;
mod numbers;
mod observe;
mod orders;
mod recorder;
#[cfg(test)]
pub(crate) mod rehearsal;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use nbos_mesh::NodeName;
use nbos_policy::{
    Action, Bounds, Documented, DocumentedOptions, Event, HostId, KernelNo, Micros, Need, NotPlaced, Own, OwnOptions,
    Policy,
};
use nbos_protocol::{GpuOptions, KernelId, KernelSpec, Relocate};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use self::observe::{Observer, Seen};
use self::orders::Order;
use self::recorder::Recorder;
use crate::actor::{Arguments, unix_us};
use crate::learned::Learned;
use crate::load::HostLoad;
use crate::options::{self, Options, Provider};
use crate::state::ControlState;

pub use nbos_policy::JournalPage;

pub(crate) use self::keeper::keep;
pub(crate) use self::observe::Standing;
pub use self::recorder::JournalRequest;

/// GPUs of a host with real ones, before one has told: the original's `gpus_per_host`.
const GPUS_OF_A_MACHINE: u32 = 8;

/// A cell says every second or so that it waits; one that has not for so long does not wait any more.
const STILL_WAITS: Duration = Duration::from_secs(12);

/// A kernel that was asked for and is not there after so long never will be.
const STILL_WANTED: Duration = Duration::from_secs(60);

/// Cheap clone.
#[derive(Clone)]
pub struct Planner(Arc<Shared>);

struct Shared {
    options: Options,
    /// Hosts of the configuration.
    configured: Vec<NodeName>,
    replicas: usize,
    began: Instant,
    desk: Mutex<PlannerState>,
    wake: Notify,
}

/// What one policy is and knows.
struct PlannerState {
    policy: Box<dyn Policy>,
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

/// How the cluster scales, for people.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScalingInfo {
    pub provider: Provider,
    pub policy: options::Policy,
    pub min: u32,
    pub max: u32,
    /// The limit of subscription now, in thousandths.
    pub limit_millis: u64,
    /// What the hosts told last.
    pub loads: BTreeMap<NodeName, HostLoad>,
}

/// What a control node sees at the moment.
pub(crate) struct ClusterView<'a> {
    pub(crate) state: &'a ControlState,
    pub(crate) loads: &'a BTreeMap<NodeName, HostLoad>,
    pub(crate) around: &'a Arguments,
}

impl Planner {
    /// `configured` are the hosts of the configuration; a kernel has so many replicas.
    pub fn new(options: Options, configured: Vec<NodeName>, replicas: usize) -> Self {
        let desk = PlannerState::new(policy(&options, &configured, replicas));
        Self(Arc::new(Shared {
            options,
            configured,
            replicas,
            began: Instant::now(),
            desk: Mutex::new(desk),
            wake: Notify::new(),
        }))
    }

    /// Forgets everything: a policy that failed in the middle of a step is not to be trusted. What is written in the control state it learns again.
    pub(crate) fn begin(&self) {
        let Shared {
            options,
            configured,
            replicas,
            desk,
            ..
        } = &*self.0;
        *desk.lock() = PlannerState::new(policy(options, configured, *replicas));
    }

    pub(crate) fn info(&self, loads: BTreeMap<NodeName, HostLoad>) -> ScalingInfo {
        let hosts = &self.0.options.hosts;
        ScalingInfo {
            provider: hosts.provider,
            policy: self.0.options.policy,
            min: hosts.min,
            max: hosts.max,
            limit_millis: self.0.desk.lock().policy.limit().millis(),
            loads,
        }
    }

    /// Hosts beyond those of the configuration, at most.
    fn most_ordered(&self) -> u32 {
        let configured = u32::try_from(self.0.configured.len()).unwrap_or(u32::MAX);
        self.0.options.hosts.max.saturating_sub(configured)
    }

    /// Hosts for a new kernel's replicas, the preferred executor first.
    pub(crate) fn place(
        &self,
        sight: &ClusterView<'_>,
        kernel: KernelId,
        spec: &KernelSpec,
    ) -> Result<Vec<NodeName>, NotPlaced> {
        let mut desk = self.0.desk.lock();
        self.look_around(&mut desk, sight);
        desk.wanted.insert(kernel, Instant::now());
        let event = Event::KernelWanted {
            kernel: KernelNo(desk.observer.kernels.of(&kernel)),
            need: Need {
                gpus: spec.gpus,
                vram: spec.vram,
                memory: spec.memory,
            },
        };
        let answer = self.step(&mut desk, &event);
        if !desk.orders.is_empty() {
            self.0.wake.notify_one();
        }
        answer.unwrap_or_else(|| Ok(Vec::new()))
    }

    /// A cell waits for GPUs that none of its kernel's hosts has.
    pub(crate) fn hear(&self, sight: &ClusterView<'_>, relocate: &Relocate) {
        let mut desk = self.0.desk.lock();
        if !sight.state.kernels.contains_key(&relocate.kernel) {
            return;
        }
        self.look_around(&mut desk, sight);
        desk.waits.insert(relocate.kernel, Instant::now());
        let event = Event::CellWaits {
            kernel: KernelNo(desk.observer.kernels.of(&relocate.kernel)),
            gpus: relocate.gpus,
        };
        self.step(&mut desk, &event);
        self.0.wake.notify_one();
    }

    /// Tells the policy what is new and that time goes by; gives what is to be done.
    fn look(&self, sight: &ClusterView<'_>) -> Vec<Order> {
        let mut desk = self.0.desk.lock();
        self.look_around(&mut desk, sight);
        let silent = desk.waits.iter().filter(|(_, heard)| heard.elapsed() > STILL_WAITS);
        for kernel in silent.map(|(kernel, _)| *kernel).collect::<Vec<_>>() {
            desk.waits.remove(&kernel);
            if let Some(kernel) = desk.observer.kernels.known(&kernel) {
                self.step(
                    &mut desk,
                    &Event::CellGaveUp {
                        kernel: KernelNo(kernel),
                    },
                );
            }
        }
        let late = desk
            .wanted
            .iter()
            .filter(|(kernel, asked)| sight.state.kernels.contains_key(*kernel) || asked.elapsed() > STILL_WANTED);
        for kernel in late.map(|(kernel, _)| *kernel).collect::<Vec<_>>() {
            desk.wanted.remove(&kernel);
            if !sight.state.kernels.contains_key(&kernel) {
                let number = KernelNo(desk.observer.kernels.of(&kernel));
                self.step(&mut desk, &Event::KernelClosed { kernel: number });
                desk.observer.kernels.release(&kernel);
            }
        }
        self.step(&mut desk, &Event::Tick);
        std::mem::take(&mut desk.orders)
    }

    /// What the policy has learned.
    fn learned(&self) -> Option<Learned> {
        let mut desk = self.0.desk.lock();
        desk.recalled = true;
        let experience = desk.policy.experience()?;
        Some(Learned::new(experience, |kernel| {
            desk.observer.kernels.name(kernel.0).copied()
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
        let mut desk = self.0.desk.lock();
        desk.observer.forget(kernel);
        if let Some(kernel) = desk.observer.kernels.known(kernel) {
            self.step(
                &mut desk,
                &Event::MoveFailed {
                    kernel: KernelNo(kernel),
                },
            );
        }
    }

    /// Begins a journal, or goes on with one.
    pub(crate) fn journal(&self, request: &JournalRequest) -> JournalPage {
        let mut desk = self.0.desk.lock();
        if let JournalRequest::Begin = request
            && self.0.options.policy == options::Policy::Own
        {
            let own = own_options(&self.0.options);
            let bounds = bounds(&self.0.options, &self.0.configured, self.0.replicas);
            // A policy that knows nothing yet, so that another one can follow it from the first step.
            *desk = PlannerState::new(Box::new(Own::new(bounds, own)));
            desk.recorder = Some(Recorder::new(bounds, own, unix_us()));
        }
        recorder::page(desk.recorder.as_mut(), request)
    }

    fn look_around(&self, desk: &mut PlannerState, sight: &ClusterView<'_>) {
        let events = desk.observer.observe(&Seen {
            state: sight.state,
            loads: sight.loads,
            standing: &|host| sight.around.standing(host),
            configured: &self.0.configured,
        });
        for event in events {
            if let Event::CellStarted { kernel, .. } = event
                && let Some(kernel) = desk.observer.kernels.name(kernel.0).copied()
            {
                desk.waits.remove(&kernel);
            }
            self.step(desk, &event);
        }
        if let Some(learned) = sight.state.learned.as_ref().filter(|_| !desk.recalled) {
            desk.recalled = true;
            let experience = learned.experience(|kernel| desk.observer.kernels.known(kernel).map(KernelNo));
            let experience = Box::new(experience);
            self.step(desk, &Event::Recall { experience });
        }
    }

    /// One step; what it orders is put on the list. Gives the answer to a question for a kernel's place.
    fn step(&self, desk: &mut PlannerState, event: &Event) -> Option<Result<Vec<NodeName>, NotPlaced>> {
        let now = Micros::try_from(self.0.began.elapsed().as_micros()).unwrap_or(Micros::MAX);
        let mut actions = Vec::new();
        desk.policy.step(now, event, &mut actions);
        if let Some(recorder) = &mut desk.recorder {
            recorder.step(now, event, &actions);
        }
        let mut answer = None;
        for action in actions {
            match action {
                Action::Place { hosts, .. } => answer = Some(Ok(desk.names(&hosts))),
                Action::Refuse { refusal, .. } => answer = Some(Err(refusal)),
                other => {
                    // Orders are given again until they are seen to be carried out.
                    if let Some(order) = Order::of(other, &desk.observer).filter(|order| !desk.orders.contains(order)) {
                        desk.orders.push(order);
                    }
                }
            }
        }
        answer
    }
}

impl PlannerState {
    fn new(policy: Box<dyn Policy>) -> Self {
        Self {
            policy,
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

fn policy(options: &Options, configured: &[NodeName], replicas: usize) -> Box<dyn Policy> {
    let bounds = bounds(options, configured, replicas);
    match options.policy {
        options::Policy::Own => Box::new(Own::new(bounds, own_options(options))),
        options::Policy::Documented => Box::new(Documented::new(
            bounds,
            DocumentedOptions {
                max_subscription: options.max_subscription,
                ..DocumentedOptions::default()
            },
        )),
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
        Provider::None => (configured, configured),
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
