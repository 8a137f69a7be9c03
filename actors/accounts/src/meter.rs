//! A host's side of the accounts: notes its leases, reports them, and asks before a user with a limit gets more.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use nbos_protocol::internal::{Coded, ErrorCode};
use nbos_protocol::time::now_us;
use nbos_protocol::users::{Limit, Person, Resource, Users};
use nbos_protocol::{KernelId, Refusal};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::book::{Booking, Report, Source, Use};
use crate::handle::Accounts;
use crate::sums::{Detail, Selection};

/// A host that is killed takes at most this much of its leases along unreported.
const REPORT_EVERY: Duration = Duration::from_secs(1);

/// Ended leases that wait for a control node, and those of one report.
const MAX_WAITING: usize = 100_000;
const MAX_REPORTED: usize = 2_000;

/// Cheap clone.
#[derive(Clone)]
pub struct Meter(Arc<Inner>);

struct Inner {
    accounts: Accounts,
    /// The groups and limits of the moment.
    users: Box<dyn Fn() -> Arc<Users> + Send + Sync>,
    notes: Mutex<Notes>,
    /// There is something to report.
    news: Notify,
    /// A limit has room again, and another cell may be waiting for it.
    urgent: Notify,
}

#[derive(Default)]
struct Notes {
    numbers: u64,
    /// Counts the reports.
    serial: u64,
    /// The report that no control node has confirmed yet. A loop that is restarted sends it again.
    unconfirmed: Option<Report>,
    open: BTreeMap<u64, Use>,
    ended: Vec<(u64, Use)>,
    stored: BTreeMap<KernelId, (Person, u64)>,
}

/// One request for GPUs, and then its lease. It ends in the accounts when it is dropped.
pub struct Metered {
    meter: Meter,
    number: u64,
    wanted: Use,
    /// The book may count it against a limit.
    is_claimed: bool,
}

impl Meter {
    pub fn new(accounts: Accounts, users: Arc<Users>) -> Self {
        Self::following(accounts, move || Arc::clone(&users))
    }

    /// As [`Self::new`], for groups and limits that change while the host runs.
    pub fn following(accounts: Accounts, users: impl Fn() -> Arc<Users> + Send + Sync + 'static) -> Self {
        Self(Arc::new(Inner {
            accounts,
            users: Box::new(users),
            notes: Mutex::default(),
            news: Notify::new(),
            urgent: Notify::new(),
        }))
    }

    /// Comes before a request to the host's ledger. Gives a warning for the user too, where a limit is near. `waited` is the time since
    /// the cell first asked.
    ///
    /// # Errors
    /// `NB0640` when no wait helps, `NB0641` while other cells hold what the limit allows, `NB0601`.
    pub async fn ask(
        &self,
        person: Person,
        kernel: KernelId,
        gpus: u32,
        waited: Duration,
    ) -> Result<(Metered, Option<String>), Refusal> {
        self.ask_within(&[Resource::Gpus, Resource::GpuSeconds], person, kernel, gpus, waited)
            .await
    }

    /// As [`Self::ask`], and only the limits on these resources count.
    #[doc(hidden)]
    pub async fn ask_within(
        &self,
        resources: &[Resource],
        person: Person,
        kernel: KernelId,
        gpus: u32,
        waited: Duration,
    ) -> Result<(Metered, Option<String>), Refusal> {
        let limits: Vec<Limit> = resources
            .iter()
            .flat_map(|it| (self.0.users)().limits_of(&person, *it))
            .collect();
        let asked_us = now_us().saturating_sub(waited.as_micros() as u64);
        let wanted = Use {
            person,
            kernel,
            gpus,
            devices: Vec::new(),
            asked_us,
            began_us: asked_us,
            until_us: asked_us,
            rested_us: 0,
        };
        let number = {
            let mut notes = self.0.notes.lock();
            notes.numbers += 1;
            notes.numbers
        };
        let mut metered = Metered {
            meter: self.clone(),
            number,
            wanted: wanted.clone(),
            is_claimed: !limits.is_empty(),
        };
        if limits.is_empty() {
            return Ok((metered, None));
        }
        let (accounts, source) = (self.0.accounts.clone(), self.source());
        // The task outlives a caller that gives up, so that the claim's end is reported after the claim.
        let claim = nbos_supervision::spawn(async move {
            let verdict = accounts
                .book(Booking::Gpus {
                    source,
                    number,
                    wanted,
                    limits,
                })
                .await;
            let warning =
                verdict.inspect_err(|refusal| metered.is_claimed = refusal.has_code(ErrorCode::NoControlNode))?;
            metered.note();
            Ok((metered, warning))
        });
        claim
            .await
            .map_err(|error| ErrorCode::NoControlNode.refusal(error.to_string()))?
    }

    #[doc(hidden)]
    pub fn groups_of(&self, person: &Person) -> Vec<String> {
        (self.0.users)().groups_of(person)
    }

    /// The GPU time of each user on the other hosts, within this time before now.
    #[doc(hidden)]
    pub async fn used_elsewhere(&self, within: Duration) -> Result<BTreeMap<String, Duration>, Refusal> {
        let selection = Selection {
            since_us: now_us().saturating_sub(within.as_micros() as u64),
            until_us: u64::MAX,
            user: None,
        };
        let (here, mut times) = (self.source().0, BTreeMap::new());
        for (key, total) in self.0.accounts.totals(selection, Detail::Nothing).await? {
            if key.host != here {
                *times.entry(key.person.name).or_default() += Duration::from_micros(total.sum.gpu_us);
            }
        }
        Ok(times)
    }

    /// The lowest limit on what this person's kernels store.
    pub fn storage_limit(&self, person: &Person) -> Option<Limit> {
        (self.0.users)().tightest(person, Resource::StoredBytes)
    }

    /// Asks whether a kernel may store so many bytes in all. Gives a warning where a limit is near.
    ///
    /// # Errors
    /// `NB0640`. Without a control node the answer is yes: the cell has run, and its work is worth more than the limit.
    pub async fn may_store(&self, person: Person, kernel: KernelId, bytes: u64) -> Result<Option<String>, Refusal> {
        let limits = (self.0.users)().limits_of(&person, Resource::StoredBytes);
        match self
            .0
            .accounts
            .book(Booking::Store {
                kernel,
                person,
                bytes,
                limits,
            })
            .await
        {
            Err(refusal) if refusal.has_code(ErrorCode::NoControlNode) => Ok(None),
            verdict => verdict,
        }
    }

    /// Notes what a kernel stores by its log.
    pub fn stores(&self, person: Person, kernel: KernelId, bytes: u64) {
        self.0.notes.lock().stored.insert(kernel, (person, bytes));
        self.0.urgent.notify_one();
        self.0.news.notify_one();
    }

    /// Runs as long as the host does, and can be restarted at any moment. The first report ends the leases of the host's last process.
    pub async fn keep_reporting(self) {
        loop {
            let report = self.report();
            while let Err(refusal) = self.0.accounts.book(Booking::Report(report.clone())).await {
                tracing::debug!(%refusal, "leases not reported yet");
                tokio::time::sleep(REPORT_EVERY).await;
            }
            self.0.notes.lock().unconfirmed = None;
            let _ = tokio::time::timeout(REPORT_EVERY, self.0.urgent.notified()).await;
            while self.has_nothing() {
                self.0.news.notified().await;
            }
        }
    }

    /// Whether the control nodes know every lease of this host, so that none would be lost with it.
    pub fn has_reported_all(&self) -> bool {
        self.has_nothing() && self.0.notes.lock().unconfirmed.is_none()
    }

    fn has_nothing(&self) -> bool {
        let notes = self.0.notes.lock();
        notes.open.is_empty() && notes.ended.is_empty() && notes.stored.is_empty()
    }

    fn report(&self) -> Report {
        let mut notes = self.0.notes.lock();
        if let Some(report) = &notes.unconfirmed {
            return report.clone();
        }
        notes.serial += 1;
        let (until_us, count) = (now_us(), notes.ended.len().min(MAX_REPORTED));
        let report = Report {
            source: self.source(),
            serial: notes.serial,
            open: notes
                .open
                .iter()
                .map(|(number, open)| {
                    (
                        *number,
                        Use {
                            until_us,
                            ..open.clone()
                        },
                    )
                })
                .collect(),
            ended: notes.ended.drain(..count).collect(),
            stored: std::mem::take(&mut notes.stored),
        };
        notes.unconfirmed.insert(report).clone()
    }

    fn source(&self) -> Source {
        let mesh = self.0.accounts.0.mesh();
        (mesh.local().clone(), mesh.incarnation().0)
    }
}

impl Metered {
    /// The kernel has these devices from now on, by their indices.
    pub fn lent(&mut self, devices: impl Iterator<Item = u32>) {
        if self.wanted.devices.is_empty() {
            (self.wanted.devices, self.wanted.began_us) = (devices.collect(), now_us());
            self.note();
        }
    }

    /// Its GPUs have done no work for this long, summed over them.
    pub fn rested(&mut self, time: Duration) {
        if !time.is_zero() && !self.wanted.devices.is_empty() {
            self.wanted.rested_us += time.as_micros() as u64;
            self.note();
        }
    }

    fn note(&self) {
        self.meter.0.notes.lock().open.insert(self.number, self.wanted.clone());
        self.meter.0.news.notify_one();
    }
}

impl Drop for Metered {
    fn drop(&mut self) {
        let meter = &self.meter.0;
        let mut notes = meter.notes.lock();
        if notes.open.remove(&self.number).is_none() && !self.is_claimed {
            return;
        }
        if notes.ended.len() >= MAX_WAITING {
            return tracing::warn!(kernel = %self.wanted.kernel, "a lease is missing in the accounts, no control node takes reports");
        }
        notes.ended.push((
            self.number,
            Use {
                until_us: now_us(),
                ..self.wanted.clone()
            },
        ));
        if self.is_claimed {
            meter.urgent.notify_one();
        }
        meter.news.notify_one();
    }
}
