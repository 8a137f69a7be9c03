//! GPUs of this host for this kernel's cells: asked of the host's ledger, renewed while they are held, and given back by the name of
//! their lease.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use nbos_accounts::Metered;
use nbos_gpu::internal::Standing;
use nbos_gpu::{Device, Gpus, LeaseId, LeaseRequest, Terms};
use nbos_protocol::internal::{Coded, CodedError, ErrorCode};
use nbos_protocol::users::Resource;
use nbos_protocol::{GpuWish, LentDevice, Place};
use nbos_supervision::{ScopedTask, SpawnTask};

use super::context::{Context, now};
use super::holders::{describe, name_of};
use super::message::Message;
use super::supply::ask_other_hosts;
use super::turns::{follow_recalls, watch_pause};
use super::usage::GpuUsage;
use super::waste::Waste;
use crate::core::{Core, Event, Micros, TurnNews};

/// Three times within the ledger's term of ten seconds.
const RENEW_EVERY: Micros = 3_000_000;

/// The ledger recalls no lease for a younger request.
const WON_AFTER: Micros = 500_000;

/// What this replica has asked of its host's ledger, and what the ledger has lent it.
#[derive(Default)]
pub(super) struct Leases {
    held: BTreeMap<LeaseId, Granted>,
    pub(super) usage: GpuUsage,
    /// The request that waits for its answer, with its number.
    waiting: Option<(u64, ScopedTask)>,
    /// Requests so far.
    asked: u64,
    /// The cell that asked last, and since when it waits.
    cell: Option<(String, Micros)>,
    /// The wish, the devices and the deadline of the last request, if that was firm.
    firm: Option<(GpuWish, BTreeSet<u32>, Micros)>,
}

/// A lease with its entry in the accounts. The lease ends when this is dropped, so also with a replica that is killed or panics.
pub(super) struct Granted {
    id: LeaseId,
    gpus: Gpus,
    /// Devices on which the process keeps copies of its memory after the lease.
    stays: Vec<u32>,
    metered: Metered,
    devices: Vec<Device>,
    renew_at: Micros,
    waste: Waste,
    is_offered: bool,
    _recalls: ScopedTask,
}

/// The GPUs that will do for a cell.
pub(super) struct Candidates {
    pub(super) wish: GpuWish,
    /// Devices by their index on this host.
    pub(super) among: BTreeSet<u32>,
    /// The devices that will do instead if one of those has failed.
    pub(super) after_failure: Option<BTreeSet<u32>>,
    /// The uuids of the GPUs that cost the process least.
    pub(super) prefers: Vec<String>,
}

async fn has_failed(gpus: &Gpus, devices: &BTreeSet<u32>) -> bool {
    let all = gpus.states().await.unwrap_or_default();
    all.iter()
        .any(|it| devices.contains(&it.index) && it.health != nbos_gpu::Health::Healthy)
}

impl Granted {
    fn renew(&mut self, cx: &Context) {
        self.renew_at = now() + RENEW_EVERY;
        let (gpus, lease, myself) = (self.gpus.clone(), self.id, cx.myself.clone());
        cx.myself.spawn_task(async move {
            if let Err(error @ nbos_gpu::Error::Refused(_)) = gpus.renew(lease).await {
                tracing::warn!(%error, %lease, "gpu lease lost");
                let _ = myself.cast(Message::LeaseLost(lease, error));
            }
        });
    }

    /// Work has no end at which the limits would be looked at again. It goes on while no control node answers.
    fn check_limits(&self, cx: &Context) {
        let (meter, person, kernel) = (cx.services.meter.clone(), cx.identity.spec.person(), cx.identity.kernel);
        let (count, myself) = (u32::try_from(self.devices.len()).unwrap_or(u32::MAX), cx.myself.clone());
        cx.myself.spawn_task(async move {
            let verdict = match meter.ask(person, kernel, count, Duration::ZERO).await {
                Err(refusal) if refusal.has_code(ErrorCode::LimitReached) => Err(refusal.into()),
                verdict => Ok(verdict.ok().and_then(|(_, warning)| warning)),
            };
            let _ = myself.cast(Event::Allowance(verdict).into());
        });
    }

    /// Books the time since the last call for each device that has done no work in it.
    fn note_rest(&mut self) {
        let rested = |device: &Device| self.gpus.has_rested_since(device, self.waste.noted());
        let rested: Vec<bool> = self.devices.iter().map(rested).collect();
        self.metered.rested(self.waste.note(&rested, Instant::now()));
    }
}

impl Drop for Granted {
    fn drop(&mut self) {
        self.gpus.give_back(self.id, std::mem::take(&mut self.stays));
    }
}

impl Leases {
    /// Asks the host's ledger for GPUs, in place of an earlier request that still waits.
    pub(super) fn ask(
        &mut self,
        cx: &Context,
        core: &Core,
        msg_id: String,
        candidates: Candidates,
        within: Micros,
        terms: Terms,
    ) {
        let gpus = cx.services.gpus.clone();
        let myself = cx.myself.clone();
        let Candidates {
            wish,
            among,
            after_failure,
            prefers,
        } = candidates;
        let (count, on_condition) = (wish.count, matches!(terms, Terms::Conditional));
        self.firm = (!on_condition).then(|| (wish.clone(), among.clone(), now().saturating_add(within)));
        // The executor alone decides whether its cell goes on waiting.
        let elsewhere = (!on_condition).then(|| ask_other_hosts(cx, &wish));
        let request = LeaseRequest {
            holder: cx.session(),
            user: cx.identity.spec.user().to_owned(),
            epoch: core.state().epoch().0,
            count,
            memory: cx.identity.spec.vram,
            prefers,
            within: Duration::from_micros(within),
            terms,
        };
        // A running cell goes on to its end when its user's hours are used up, also after it has yielded.
        let (standing, limited): (_, &[_]) = match core.awaits_turn() {
            true => (Standing::Returning, &[Resource::Gpus]),
            false => (Standing::Outside, &[Resource::Gpus, Resource::GpuSeconds]),
        };
        let standing = core.work_standing().unwrap_or(standing);
        let pause = (core.work_standing() == Some(Standing::Returning)).then(|| {
            watch_pause(
                myself.clone(),
                gpus.clone(),
                count as usize,
                among.clone(),
                gpus.of_kind(&wish.kind),
            )
        });
        if core.runs_cell() {
            self.usage.carry_over();
        }
        let prices = core.prices();
        self.usage.asked();
        self.asked += 1;
        let asked = self.asked;
        let again = self.cell.take().filter(|(before, _)| *before == msg_id);
        let is_first = again.is_none();
        let since = self.cell.insert(again.unwrap_or_else(|| (msg_id.clone(), now()))).1;
        let waited = Duration::from_micros(now() - since);
        let (meter, person, kernel) = (cx.services.meter.clone(), cx.identity.spec.person(), cx.identity.kernel);
        gpus.weigh(&request.user, || meter.groups_of(&person));
        let waiting = cx.pipe(async move {
            let lease = async {
                let (mut metered, warning) = meter.ask_within(limited, person, kernel, count, waited).await?;
                if let Some(warning) = warning.filter(|_| is_first) {
                    let _ = myself.cast(Message::Event(Event::Warning(warning)));
                }
                let among = match after_failure {
                    Some(others) if has_failed(&gpus, &among).await => others,
                    Some(_) | None => among,
                };
                let lease = match (gpus.lease_as(standing, request, Some(among), prices).await, elsewhere) {
                    (Ok(lease), _) => lease,
                    (Err(error), Some(elsewhere)) if error.has_code(ErrorCode::GpusImpossible) => {
                        return Err(elsewhere.await);
                    }
                    (Err(error), _) => return Err(error.coded()),
                };
                // A conditional lease counts once the cell has come to it.
                if !on_condition {
                    metered.lent(lease.devices.iter().map(|device| device.index));
                }
                Ok(Granted {
                    id: lease.id,
                    is_offered: false,
                    _recalls: follow_recalls(&myself, gpus.clone(), lease.id),
                    gpus,
                    stays: Vec::new(),
                    metered,
                    devices: lease.devices,
                    renew_at: now() + RENEW_EVERY,
                    waste: Waste::new(Instant::now()),
                })
            };
            let lease = match pause {
                Some(pause) => tokio::select! { lease = lease => lease, never = pause => match never {} },
                None => lease.await,
            };
            if let Ok(won) = &lease
                && now() >= since + WON_AFTER
                && won.gpus.is_won(won.id).await
            {
                let _ = myself.cast(Event::Turn(TurnNews::Won).into());
            }
            Message::Leased { asked, msg_id, lease }
        });
        self.waiting = Some((asked, ScopedTask::new(waiting)));
    }

    /// Asks again for a waiting cell, if other devices will do for it by now.
    pub(super) fn reconsider(&mut self, cx: &Context, core: &Core, candidates: impl FnOnce(GpuWish) -> Candidates) {
        let (Some(_), Some((msg_id, _)), Some((wish, among, until))) = (&self.waiting, &self.cell, &self.firm) else {
            return;
        };
        let (candidates, within) = (candidates(wish.clone()), until.saturating_sub(now()));
        if candidates.among != *among {
            self.ask(cx, core, msg_id.clone(), candidates, within, Terms::Firm);
        }
    }

    /// Takes the ledger's answer. None if the request was withdrawn while the answer was on its way.
    pub(super) fn answered(
        &mut self,
        asked: u64,
        lease: Result<Granted, CodedError>,
    ) -> Option<Result<LeaseId, CodedError>> {
        drop(self.waiting.take_if(|(current, _)| *current == asked)?);
        Some(lease.map(|lease| {
            let id = lease.id;
            self.usage.lent(lease.devices.len());
            self.held.insert(id, lease);
            id
        }))
    }

    /// The GPUs of a lease that lives, by uuid.
    pub(super) fn lent(&self, lease: LeaseId) -> Option<Vec<String>> {
        let devices = self.held.get(&lease)?.devices.iter();
        Some(devices.map(|device| device.uuid.clone()).collect())
    }

    /// Whether the lease has no simulated GPU.
    pub(super) fn is_real(&self, lease: LeaseId) -> bool {
        let mut devices = self.held.get(&lease).into_iter().flat_map(|held| &held.devices);
        devices.all(|device| device.path.is_none())
    }

    /// The GPUs of a lease, by index.
    pub(super) fn indices(&self, lease: LeaseId) -> BTreeSet<u32> {
        let devices = self.held.get(&lease).into_iter().flat_map(|held| &held.devices);
        devices.map(|it| it.index).collect()
    }

    pub(super) fn all_indices(&self) -> BTreeSet<u32> {
        self.held.keys().flat_map(|lease| self.indices(*lease)).collect()
    }

    /// Tells the ledger when the lease that the running cell would yield has changed.
    pub(super) fn offer(&mut self, lease: Option<LeaseId>) {
        for held in self
            .held
            .values_mut()
            .filter(|held| held.is_offered != (lease == Some(held.id)))
        {
            held.is_offered = !held.is_offered;
            held.gpus.offer(held.id, held.is_offered);
        }
    }

    pub(super) fn leave_queue(&mut self) {
        self.waiting = None;
    }

    /// The first renewal makes a conditional lease firm.
    pub(super) fn confirm(&mut self, cx: &Context, lease: LeaseId) {
        if let Some(held) = self.held.get_mut(&lease) {
            held.metered.lent(held.devices.iter().map(|device| device.index));
            held.renew(cx);
        }
    }

    pub(super) fn deadline(&self) -> Option<Micros> {
        self.held.values().map(|held| held.renew_at).min()
    }

    /// Renews each lease that is due, and warns of GPUs that do no work.
    pub(super) fn tick(&mut self, cx: &Context, core: &Core) -> Option<Event> {
        let mut notice = None;
        for held in self.held.values_mut().filter(|held| held.renew_at <= now()) {
            held.note_rest();
            notice = notice.or_else(|| held.waste.notice(core.may_waste_gpus()));
            if core.work_lease() == Some(held.id) {
                held.check_limits(cx);
            }
            held.renew(cx);
        }
        notice.map(Event::Warning)
    }

    /// The ledger refused to renew a lease. When it was given back meanwhile, the core has nothing to hear.
    pub(super) fn lost(&mut self, lease: LeaseId, error: &nbos_gpu::Error) -> Option<Event> {
        let why = format!("{}: {error}", error.error_code());
        self.held.remove(&lease).map(|_| Event::LeaseLost { lease, why })
    }

    /// Ends a lease that no cell has used.
    pub(super) fn discard(&mut self, lease: LeaseId) {
        self.held.remove(&lease);
    }

    pub(super) fn release(&mut self, lease: LeaseId, stays_on: impl FnOnce(&[Device]) -> Vec<u32>) {
        if let Some(mut held) = self.held.remove(&lease) {
            held.note_rest();
            self.usage.given_back();
            held.stays = stays_on(&held.devices);
        }
    }

    /// The GPUs of a lease, as its cell is told them.
    pub(super) fn devices(&self, lease: LeaseId) -> Vec<LentDevice> {
        let devices = self.held.get(&lease).into_iter().flat_map(|held| &held.devices);
        devices
            .map(|it| LentDevice::new(it.index, it.uuid.clone(), it.path.clone()))
            .collect()
    }
}

/// Where a cell of this kernel stands in this host's queue.
pub(super) fn place(cx: &Context) -> impl Future<Output = Option<Place>> + use<> {
    let (gpus, holder) = (cx.services.gpus.clone(), cx.session());
    let (holders, user) = (cx.services.holders.clone(), cx.identity.spec.user().to_owned());
    async move {
        let place = gpus.place(&holder).await.ok()??;
        let mut reason = reason(&place, gpus.installed());
        if let Some((other, count)) = gpus.kept_for(holder).await {
            reason = format!(
                "{reason}; kept for {}, who needs {count} at once",
                name_of(&other, &holders, &user)
            );
        }
        let leases = gpus.leases().await.unwrap_or_default();
        if !leases.is_empty() {
            let now_ms = nbos_protocol::time::now_ms();
            reason = format!("{reason}; held by {}", describe(&leases, &holders, &user, now_ms));
        }
        Some(Place {
            position: place.position,
            waiting: place.waiting,
            reason,
        })
    }
}

/// Why devices of this host do not serve a request, for people.
fn reason(place: &nbos_gpu::Place, installed: u32) -> String {
    let kinds = [
        (place.lent, "lent"),
        (place.clearing, "being cleared"),
        (place.broken, "out of order"),
        (place.free, "free"),
    ];
    let parts: Vec<(u32, &str)> = kinds.into_iter().filter(|(count, _)| *count > 0).collect();
    match parts.as_slice() {
        [(1, what)] if installed > 1 => format!("the only GPU that it can use there is {what}"),
        [(count, what)] if installed > *count => format!("all {count} GPUs that it can use there are {what}"),
        [(1, what)] => format!("its only GPU is {what}"),
        [(count, what)] => format!("all {count} GPUs {what}"),
        parts => {
            let each: Vec<String> = parts.iter().map(|(count, what)| format!("{count} {what}")).collect();
            format!("of its GPUs {}", each.join(", "))
        }
    }
}
