//! How others use the host's GPUs.

mod sessions;
pub(crate) mod turns;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use nbos_protocol::GpuKind;
use nbos_supervision::{ChildSpec, Restart, SupervisorHandle, Tree};
use parking_lot::Mutex;
use ractor::rpc::CallResult;
use ractor::{Actor, ActorRef, RpcReplyPort};
use tokio::sync::watch;

use crate::activity::Activity;
use crate::actor::{Arguments, LEDGER, LedgerActor, device_name};
use crate::demand::Demand;
use crate::device::{self, DeviceActor};
use crate::hardware::{GpuDevice, Reading};
use crate::ledger::{Bounds, Installed, Prices, Standing};
use crate::{
    Device, Error, Fault, GpuInfo, GpuOptions, Lease, LeaseId, LeaseInfo, LeaseRequest, Line, Options, Place, Release,
    message, nvml, process, simulated,
};

/// Longest wait for the ledger itself. It answers in microseconds; a restart with back-off takes about this long.
const ASK_DEADLINE: Duration = Duration::from_secs(1);
/// Longest wait for the readings of all devices together. They take milliseconds; a card that hangs must not make the
/// whole host look dead to those who list hosts, and give it 500 ms.
const LOOK_DEADLINE: Duration = Duration::from_millis(300);

/// The host's GPUs: cheap to clone, good for as long as its supervisor lives, restarts of single actors included.
#[derive(Debug, Clone)]
pub struct Gpus {
    supervisor: SupervisorHandle,
    hardware: Arc<[Arc<dyn GpuDevice>]>,
    /// The devices of `hardware` that NVML has found.
    cards: Arc<[Arc<nvml::Gpu>]>,
    activity: Arc<BTreeMap<u32, Arc<Mutex<Activity>>>>,
    release: Release,
    /// Bytes that a session's process may keep on a device for as long as it lives.
    context: u64,
    /// Devices that must come clear.
    wanted: Arc<watch::Sender<Demand>>,
    turns: Arc<turns::Turns>,
}

fn device(name: String, arguments: device::Arguments) -> ChildSpec {
    ChildSpec::actor(name, "gpu-device", Restart::Permanent, || DeviceActor, arguments)
}

fn ledger(
    devices: Vec<Installed>,
    bounds: Bounds,
    siblings: SupervisorHandle,
    wanted: Arc<watch::Sender<Demand>>,
    turns: Arc<turns::Turns>,
) -> ChildSpec {
    let generations = AtomicU32::new(0);
    ChildSpec::new(LEDGER, "gpu-ledger", Restart::Permanent, move |parent| {
        let arguments = Arguments {
            devices: devices.clone(),
            bounds,
            generation: generations.fetch_add(1, Ordering::Relaxed),
            supervisor: siblings.clone(),
            wanted: wanted.clone(),
            turns: turns.clone(),
        };
        async move {
            let (ledger, _) = Actor::spawn_linked(None, LedgerActor, arguments, parent).await?;
            Ok(ledger.get_cell())
        }
    })
}

impl Gpus {
    /// Finds the devices and starts one actor for each, then the ledger, under the supervisor. Simulated devices live in
    /// `dir`, a private directory of this node that later lives of it find again.
    ///
    /// # Errors
    /// With `nvml = true` [`Error::NoDriver`], and [`Error::Device`] when no device can be read; [`Error::Checkpoint`];
    /// [`Error::Supervision`].
    pub async fn start(
        gpus: GpuOptions,
        options: &Options,
        dir: &Path,
        tree: &Tree,
        supervisor: &SupervisorHandle,
    ) -> Result<Self, Error> {
        let (node, own, dir) = (tree.node().to_owned(), options.clone(), dir.to_owned());
        let find = move || {
            let release = Release::choose(&own)?;
            let (count, real) = match gpus {
                GpuOptions::Simulated(count) => (count, Vec::new()),
                GpuOptions::Nvml => (0, nvml::discover(release.residue(own.context))?),
            };
            let simulated = (0..count).map(|index| simulated::Gpu::new(&node, index, &dir));
            Ok::<_, Error>((release, simulated.collect::<Result<Vec<_>, _>>()?, real))
        };
        let found = tokio::task::spawn_blocking(find).await;
        let (release, simulated, real) = found.expect("invariant: discovery does not panic")?;
        let real: Vec<Arc<nvml::Gpu>> = real.into_iter().map(Arc::new).collect();
        let mut devices: Vec<Arc<dyn GpuDevice>> = real.iter().map(|gpu| Arc::clone(gpu) as _).collect();
        devices.extend(simulated.into_iter().map(|gpu| Arc::new(gpu) as _));
        let gpus = Self::lend(devices, release, options, supervisor).await?;
        let siblings = supervisor.clone();
        nvml::watch(&real, move |index| check(&siblings, index));
        Ok(Self {
            cards: real.into(),
            ..gpus
        })
    }

    /// As [`Self::start`], with devices of one's own. Each needs an index of its own.
    ///
    /// # Errors
    /// [`Error::Checkpoint`]; [`Error::Supervision`], also when two devices have one index.
    pub async fn start_with(
        devices: Vec<Arc<dyn GpuDevice>>,
        options: &Options,
        supervisor: &SupervisorHandle,
    ) -> Result<Self, Error> {
        let own = options.clone();
        let chosen = tokio::task::spawn_blocking(move || Release::choose(&own)).await;
        let release = chosen.expect("invariant: the choice does not panic")?;
        Self::lend(devices, release, options, supervisor).await
    }

    async fn lend(
        mut hardware: Vec<Arc<dyn GpuDevice>>,
        release: Release,
        options: &Options,
        supervisor: &SupervisorHandle,
    ) -> Result<Self, Error> {
        hardware.sort_by_key(|it| it.description().device.index);
        let mut activity = BTreeMap::new();
        for hardware in hardware.iter().map(Arc::clone) {
            let index = hardware.description().device.index;
            let arguments = device::Arguments {
                hardware,
                activity: Arc::clone(activity.entry(index).or_default()),
                supervisor: supervisor.clone(),
            };
            supervisor.add(device(device_name(index), arguments)).await?;
        }

        let installed = |it: &Arc<dyn GpuDevice>| Installed {
            device: it.description().device.clone(),
            memory: it.description().memory_total,
        };
        let devices: Vec<Installed> = hardware.iter().map(installed).collect();
        let wanted = Arc::new(watch::Sender::default());
        let bounds = Bounds {
            total: options.max_waiting,
            per_user: options.max_waiting_per_user,
        };
        let turns = Arc::<turns::Turns>::default();
        let ledger = ledger(devices, bounds, supervisor.clone(), wanted.clone(), turns.clone());
        supervisor.add(ledger).await?;
        Ok(Self {
            supervisor: supervisor.clone(),
            hardware: hardware.into(),
            cards: Arc::default(),
            activity: Arc::new(activity),
            release,
            context: options.context,
            wanted,
            turns,
        })
    }

    /// How sessions of this host give their GPU memory back between cells.
    pub fn release_by(&self) -> &Release {
        &self.release
    }

    /// Asks for devices, and waits for them as long as the request says. Dropping the future withdraws the request, and gives back
    /// what was just granted. With `among`, only devices of these indices will do.
    ///
    /// # Errors
    /// [`Error::Refused`] with the reason, [`Error::Silent`].
    pub async fn lease_among(&self, request: LeaseRequest, among: Option<BTreeSet<u32>>) -> Result<Lease, Error> {
        self.lease_as(Standing::Outside, request, among, Prices::default())
            .await
    }

    /// The devices of a kind, by index.
    pub fn of_kind(&self, kind: &GpuKind) -> BTreeSet<u32> {
        let descriptions = self.hardware.iter().map(|it| it.description());
        let admitted = descriptions.filter(|it| kind.admits(&it.name, it.memory_total));
        admitted.map(|it| it.device.index).collect()
    }

    /// Whether a device has done no work since then. Devices are looked at every two seconds, so a shorter time may give false.
    pub fn has_rested_since(&self, device: &Device, since: Instant) -> bool {
        let activity = self.activity.get(&device.index);
        activity.is_some_and(|activity| activity.lock().has_rested_since(since))
    }

    /// The uuids of the devices that are not simulated.
    pub fn real_uuids(&self) -> impl Iterator<Item = &str> {
        let devices = self.hardware.iter().map(|it| &it.description().device);
        devices.filter(|it| it.path.is_none()).map(|it| it.uuid.as_str())
    }

    /// Gives a lease another term and tells the new deadline.
    ///
    /// # Errors
    /// [`Error::Refused`] when the lease is over: its holder must stop using the devices. [`Error::Silent`].
    pub async fn renew(&self, lease: LeaseId) -> Result<Instant, Error> {
        Ok(self
            .ask(ASK_DEADLINE, |reply| message::Ledger::Renew { lease, reply })
            .await??)
    }

    /// Gives the devices back. They are lent again once they are seen clear.
    ///
    /// # Errors
    /// [`Error::Refused`] when the lease was over before. [`Error::Silent`].
    pub async fn release(&self, lease: LeaseId) -> Result<(), Error> {
        self.release_keeping(lease, Vec::new()).await
    }

    /// Gives the devices back, and leaves copies of the holder's memory on some. The holder gets those back as they are. When
    /// [`Self::wanted`] names one, it has to take its copies away and say [`Self::vacated`].
    ///
    /// # Errors
    /// As [`Self::release`].
    pub async fn release_keeping(&self, lease: LeaseId, stays: Vec<u32>) -> Result<(), Error> {
        Ok(self
            .ask(ASK_DEADLINE, |reply| message::Ledger::Release { lease, stays, reply })
            .await??)
    }

    /// Returns when others need one of these devices, which the holder had last.
    pub async fn wanted(&self, holder: &str, of: &BTreeSet<u32>) {
        let mut watch = self.wanted.subscribe();
        let first = watch.borrow().version;
        let is_gone = watch
            .wait_for(|wanted| sessions::asked_of(&wanted.since(first), holder, of).next().is_some())
            .await
            .is_err();
        if is_gone {
            // The host's GPUs are gone, and nothing can need them.
            std::future::pending().await
        }
    }

    /// Nothing of a holder is left on these devices.
    pub fn vacated(&self, devices: Vec<u32>) {
        if let Ok(ledger) = self.child(LEDGER) {
            // A ledger that restarts looks by itself.
            let _ = ledger.cast(message::Ledger::Vacated { devices });
        }
    }

    /// Where a holder's request stands in the line; none when it does not wait here.
    ///
    /// # Errors
    /// [`Error::Silent`].
    pub async fn place(&self, holder: &str) -> Result<Option<Place>, Error> {
        let holder = holder.to_owned();
        self.ask(ASK_DEADLINE, |reply| message::Ledger::Place { holder, reply })
            .await
    }

    /// Makes something go wrong with a simulated device, until it is repaired.
    ///
    /// # Errors
    /// [`Error::NotSimulated`], [`Error::NoDevice`].
    pub fn inject(&self, index: u32, fault: Fault) -> Result<(), Error> {
        self.device(index)?.simulate(Some(fault))?;
        check(&self.supervisor, index);
        Ok(())
    }

    /// Ends every fault of a simulated device.
    ///
    /// # Errors
    /// [`Error::NotSimulated`], [`Error::NoDevice`].
    pub fn repair(&self, index: u32) -> Result<(), Error> {
        self.device(index)?.simulate(None)?;
        check(&self.supervisor, index);
        Ok(())
    }

    /// A process that this one has started and that uses one of these devices, too.
    pub async fn child_on(&self, pid: u32, devices: &BTreeSet<u32>) -> Option<u32> {
        for index in devices {
            let look = self.look(*index, LOOK_DEADLINE).await.ok();
            let processes = look.map(|it| it.processes).unwrap_or_default();
            if let Some(found) = processes.iter().find(|it| process::is_child(it.pid, pid)) {
                return Some(found.pid);
            }
        }
        None
    }

    /// The devices of these uuids that the host has.
    pub fn of_uuids(&self, uuids: &[String]) -> BTreeSet<u32> {
        let devices = self.hardware.iter().map(|it| &it.description().device);
        let named = devices.filter(|device| uuids.contains(&device.uuid));
        named.map(|device| device.index).collect()
    }

    /// Bytes that a process may keep on a device that is lent to others.
    pub fn context(&self) -> u64 {
        self.context
    }

    /// How many devices the host has.
    pub fn installed(&self) -> u32 {
        u32::try_from(self.hardware.len()).expect("invariant: a host has few devices")
    }

    /// Every device with what is on it and its lease, ordered by index. A failed device is listed so.
    ///
    /// # Errors
    /// [`Error::Silent`].
    pub async fn inventory(&self) -> Result<Vec<GpuInfo>, Error> {
        // First the devices, which tell the ledger what they find.
        let mut looks = Vec::with_capacity(self.hardware.len());
        let until = Instant::now() + LOOK_DEADLINE;
        for hardware in self.hardware.iter() {
            let within = until.saturating_duration_since(Instant::now());
            // Whether it works is the ledger's to say. A device that only takes its time, on a busy machine, is as good as before: a driver
            // that hangs is reported after two seconds.
            looks.push(self.look(hardware.description().device.index, within).await.ok());
        }
        self.inventory_with(looks).await
    }

    /// As [`Gpus::inventory`], without what only the driver knows: processes, used memory and utilisation.
    ///
    /// # Errors
    /// [`Error::Silent`].
    pub async fn states(&self) -> Result<Vec<GpuInfo>, Error> {
        self.inventory_with(self.hardware.iter().map(|_| None).collect()).await
    }

    async fn inventory_with(&self, looks: Vec<Option<Reading>>) -> Result<Vec<GpuInfo>, Error> {
        let views = self.ask(ASK_DEADLINE, |reply| message::Ledger::View { reply }).await?;
        let mut inventory = Vec::with_capacity(views.len());
        for ((seen, look), hardware) in views.into_iter().zip(looks).zip(self.hardware.iter()) {
            let description = hardware.description();
            let is_used = seen.view.lease.is_some() || seen.view.kept_by.is_some();
            let processes = look.as_ref().map_or(&[][..], |it| &it.processes);
            let strangers = process::strangers(processes, is_used, self.context);
            inventory.push(GpuInfo {
                index: description.device.index,
                uuid: description.device.uuid.clone(),
                name: description.name.clone(),
                memory_total: description.memory_total,
                memory_used: look.as_ref().map_or(0, |it| it.memory_used),
                utilisation: look.as_ref().and_then(|it| it.utilisation),
                processes: look.map_or_else(Vec::new, |it| it.processes),
                health: seen.view.health,
                state: seen.view.state,
                kept_by: seen.view.kept_by,
                vacated: seen.view.vacated,
                strangers,
                lease: seen.view.lease.map(|it| LeaseInfo {
                    holder: it.holder,
                    epoch: it.epoch,
                    since: seen.since_ms,
                }),
            });
        }
        Ok(inventory)
    }

    /// The lease of each device that is lent. The devices themselves are not asked.
    ///
    /// # Errors
    /// [`Error::Silent`].
    pub async fn leases(&self) -> Result<Vec<LeaseInfo>, Error> {
        let views = self.ask(ASK_DEADLINE, |reply| message::Ledger::View { reply }).await?;
        let leases = views.into_iter().filter_map(|seen| {
            let lease = seen.view.lease?;
            Some(LeaseInfo {
                holder: lease.holder,
                epoch: lease.epoch,
                since: seen.since_ms,
            })
        });
        Ok(leases.collect())
    }

    /// How many wait here.
    ///
    /// # Errors
    /// [`Error::Silent`].
    pub async fn line(&self) -> Result<Line, Error> {
        self.ask(ASK_DEADLINE, |reply| message::Ledger::Line { reply }).await
    }

    fn device(&self, index: u32) -> Result<&dyn GpuDevice, Error> {
        let found = self.hardware.iter().find(|it| it.description().device.index == index);
        found.map(|it| &**it).ok_or_else(|| Error::NoDevice {
            index,
            installed: self.installed(),
        })
    }

    async fn look(&self, index: u32, within: Duration) -> Result<Reading, Error> {
        let device = self.child::<message::Device>(&device_name(index))?;
        ask(&device, within, |reply| message::Device::Look { reply }).await?
    }

    async fn ask<T: Send + 'static>(
        &self,
        within: Duration,
        message: impl FnOnce(RpcReplyPort<T>) -> message::Ledger,
    ) -> Result<T, Error> {
        ask(&self.child(LEDGER)?, within, message).await
    }

    fn child<M: ractor::Message>(&self, name: &str) -> Result<ActorRef<M>, Error> {
        self.supervisor.child(name).map(ActorRef::from).ok_or(Error::Silent)
    }
}

/// Has a device looked at soon; one that restarts is looked at anyway.
fn check(supervisor: &SupervisorHandle, index: u32) {
    if let Some(cell) = supervisor.child(&device_name(index)) {
        let _ = ActorRef::<message::Device>::from(cell).cast(message::Device::Check);
    }
}

async fn ask<M: ractor::Message, T: Send + 'static>(
    actor: &ActorRef<M>,
    within: Duration,
    message: impl FnOnce(RpcReplyPort<T>) -> M,
) -> Result<T, Error> {
    match actor.call(message, Some(within)).await {
        Ok(CallResult::Success(answer)) => Ok(answer),
        Ok(CallResult::Timeout | CallResult::SenderError) | Err(_) => Err(Error::Silent),
    }
}
