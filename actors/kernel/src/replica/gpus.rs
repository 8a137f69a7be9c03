//! GPUs of this host for this kernel's cells: asked of the host's ledger, renewed while they are held, and given back by the name of
//! their lease.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use nbos_accounts::Metered;
use nbos_gpu::{Device, Gpus, LeaseId, LeaseRequest, Terms};
use nbos_protocol::internal::{Coded, ErrorCode};
use nbos_protocol::{GpuWish, LentDevice, Place, Refusal};
use nbos_supervision::{ScopedTask, SpawnTask};

use super::actor::{State, now};
use super::cuda::Place as ProcessPlace;
use super::holders::describe;
use super::message::Message;
use super::waste::Waste;
use crate::core::{Event, Micros};

/// Three times within the ledger's term of ten seconds.
const RENEW_EVERY: Duration = Duration::from_secs(3);

/// What this replica has asked of its host's ledger, and what the ledger has lent it.
#[derive(Default)]
pub(super) struct Leases {
    held: BTreeMap<LeaseId, Granted>,
    /// A lease for the cell of this `msg_id`, which does not begin before the process is on its GPUs.
    pub(super) held_back: Option<(String, LeaseId)>,
    /// The request that waits for its answer, with its number.
    waiting: Option<(u64, ScopedTask)>,
    /// Requests so far.
    asked: u64,
    /// The cell that asked last, and since when it waits.
    cell: Option<(String, Micros)>,
}

/// A lease with its entry in the accounts. The lease ends when this is dropped, so also with a replica that is killed or panics.
pub(super) struct Granted {
    id: LeaseId,
    gpus: Gpus,
    /// Devices on which the process keeps copies of its memory after the lease.
    stays: Vec<u32>,
    metered: Metered,
    devices: Vec<Device>,
    /// When the lease was granted or last renewed.
    renewed: Instant,
    waste: Waste,
}

impl Granted {
    /// Books the time since the last call for each device that has done no work in it.
    fn note_rest(&mut self) {
        let rested = |device: &Device| self.gpus.has_rested_since(device, self.waste.noted());
        let rested: Vec<bool> = self.devices.iter().map(rested).collect();
        self.metered.rested(self.waste.note(&rested, Instant::now()));
    }
}

impl Drop for Granted {
    fn drop(&mut self) {
        let (gpus, id, stays) = (self.gpus.clone(), self.id, std::mem::take(&mut self.stays));
        // Without a runtime the ledger is gone too.
        if tokio::runtime::Handle::try_current().is_ok() {
            nbos_supervision::spawn(async move { gpus.release_keeping(id, stays).await });
        }
    }
}

impl State {
    /// Asks the host's ledger for GPUs, in place of an earlier request that still waits.
    pub(super) fn lease(&mut self, msg_id: String, wish: &GpuWish, within: Micros, on_condition: bool) {
        let gpus = self.services.gpus.clone();
        let myself = self.myself.clone();
        let (count, among) = (wish.count, self.devices_for(wish));
        // The executor alone decides whether its cell goes on waiting.
        let elsewhere = (!on_condition).then(|| self.ask_other_hosts(wish));
        let request = LeaseRequest {
            holder: self.identity.kernel.to_string(),
            user: self.identity.spec.user().to_owned(),
            epoch: self.core.state().epoch().0,
            count,
            memory: self.identity.spec.vram,
            prefers: self.preferred_gpus(),
            within: Duration::from_micros(within),
            terms: if on_condition { Terms::Conditional } else { Terms::Firm },
        };
        self.usage.asked();
        self.leases.asked += 1;
        let asked = self.leases.asked;
        let again = self.leases.cell.take().filter(|(before, _)| *before == msg_id);
        let is_first = again.is_none();
        let since = self
            .leases
            .cell
            .insert(again.unwrap_or_else(|| (msg_id.clone(), now())))
            .1;
        let waited = Duration::from_micros(now() - since);
        let (meter, person, kernel) = (
            self.services.meter.clone(),
            self.identity.spec.person(),
            self.identity.kernel,
        );
        let waiting = self.pipe(async move {
            let lease = async {
                let (mut metered, warning) = meter.ask(person, kernel, count, waited).await?;
                if let Some(warning) = warning.filter(|_| is_first) {
                    let _ = myself.cast(Message::Event(Event::Warning(warning)));
                }
                let lease = match (gpus.lease_among(request, Some(among)).await, elsewhere) {
                    (Ok(lease), _) => lease,
                    (Err(error), Some(elsewhere)) if error.has_code(ErrorCode::GpusImpossible) => {
                        return Err(elsewhere.await);
                    }
                    (Err(error), _) => return Err(error.refusal()),
                };
                // A conditional lease counts once the cell has come to it.
                if !on_condition {
                    metered.lent(lease.devices.iter().map(|device| device.index));
                }
                Ok(Granted {
                    id: lease.id,
                    gpus,
                    stays: Vec::new(),
                    metered,
                    devices: lease.devices,
                    renewed: Instant::now(),
                    waste: Waste::new(Instant::now()),
                })
            };
            let lease = lease.await;
            Message::Leased { asked, msg_id, lease }
        });
        self.leases.waiting = Some((asked, ScopedTask::new(waiting)));
    }

    /// The ledger has answered a request.
    pub(super) fn leased(&mut self, asked: u64, msg_id: String, lease: Result<Granted, Refusal>) {
        if self.leases.waiting.take_if(|(current, _)| *current == asked).is_none() {
            // The request was withdrawn while its answer was on the way.
            return;
        }
        let result = match lease {
            Ok(lease) => {
                self.usage.lent(lease.devices.len());
                let is_elsewhere = self.cuda().is_some_and(|cuda| cuda.place != ProcessPlace::There);
                if !is_elsewhere && !self.can_use(&lease.devices) {
                    self.step(Event::ForeignGpus);
                }
                let id = lease.id;
                self.leases.held.insert(id, lease);
                if is_elsewhere {
                    // The core has not heard of the lease of a cell that was interrupted meanwhile, so it would never end it.
                    if let Some((_, unused)) = self.leases.held_back.replace((msg_id, id)) {
                        self.leases.held.remove(&unused);
                    }
                    return self.bring_process();
                }
                Ok(id)
            }
            Err(refusal) => Err(refusal),
        };
        self.step(Event::Leased { msg_id, result });
    }

    /// The GPUs of a lease that lives, by uuid.
    pub(super) fn lent(&self, lease: LeaseId) -> Option<Vec<String>> {
        let devices = self.leases.held.get(&lease)?.devices.iter();
        Some(devices.map(|device| device.uuid.clone()).collect())
    }

    /// Withdraws the request that waits, if one does.
    pub(super) fn leave_line(&mut self) {
        self.leases.waiting = None;
    }

    /// The first renewal makes a conditional lease firm.
    pub(super) fn confirm_lease(&mut self, lease: LeaseId) {
        if let Some(held) = self.leases.held.get_mut(&lease) {
            held.metered.lent(held.devices.iter().map(|device| device.index));
            held.renewed = Instant::now();
            self.renew(lease);
        }
    }

    /// Renews each lease that is due.
    pub(super) fn renew_leases(&mut self) {
        let (mut due, mut notice) = (Vec::new(), None);
        for (lease, held) in &mut self.leases.held {
            if held.renewed.elapsed() >= RENEW_EVERY {
                held.renewed = Instant::now();
                held.note_rest();
                notice = notice.or_else(|| held.waste.notice(self.core.runs_cell()));
                due.push(*lease);
            }
        }
        for lease in due {
            self.renew(lease);
        }
        if let Some(notice) = notice {
            self.step(Event::Warning(notice));
        }
    }

    fn renew(&self, lease: LeaseId) {
        let gpus = self.services.gpus.clone();
        let myself = self.myself.clone();
        self.myself.spawn_task(async move {
            if let Err(error @ nbos_gpu::Error::Refused(_)) = gpus.renew(lease).await {
                tracing::warn!(%error, %lease, "gpu lease lost");
                let _ = myself.cast(Message::LeaseLost(lease, error));
            }
        });
    }

    /// The ledger refused to renew a lease. When it was given back meanwhile, the core has nothing to hear.
    pub(super) fn lease_lost(&mut self, lease: LeaseId, error: &nbos_gpu::Error) {
        if self.leases.held.remove(&lease).is_some() {
            let why = format!("{}: {error}", error.error_code());
            self.step(Event::LeaseLost { lease, why });
        }
    }

    pub(super) fn release_lease(&mut self, lease: LeaseId) {
        if let Some(mut held) = self.leases.held.remove(&lease) {
            held.note_rest();
            self.usage.given_back();
            held.stays = self.stays_on(&held.devices);
        }
    }

    /// The GPUs of a lease, as its cell is told them.
    pub(super) fn devices(&self, lease: LeaseId) -> Vec<LentDevice> {
        let devices = self.leases.held.get(&lease).into_iter().flat_map(|held| &held.devices);
        devices
            .map(|it| LentDevice::new(it.index, it.uuid.clone(), it.path.clone()))
            .collect()
    }

    /// Where a cell of this kernel stands in this host's line.
    pub(super) fn place(&self) -> impl Future<Output = Option<Place>> + use<> {
        let (gpus, holder) = (self.services.gpus.clone(), self.identity.kernel.to_string());
        let (holders, user) = (self.services.holders.clone(), self.identity.spec.user().to_owned());
        async move {
            let place = gpus.place(&holder).await.ok()??;
            let mut reason = reason(&place);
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
}

/// Why devices of this host do not serve a request, for people.
fn reason(place: &nbos_gpu::Place) -> String {
    let kinds = [
        (place.lent, "lent"),
        (place.clearing, "being cleared"),
        (place.broken, "out of order"),
        (place.free, "free"),
    ];
    let parts: Vec<(u32, &str)> = kinds.into_iter().filter(|(count, _)| *count > 0).collect();
    match parts.as_slice() {
        [(1, what)] => format!("its only GPU is {what}"),
        [(count, what)] => format!("all {count} GPUs {what}"),
        parts => {
            let each: Vec<String> = parts.iter().map(|(count, what)| format!("{count} {what}")).collect();
            format!("of its GPUs {}", each.join(", "))
        }
    }
}
