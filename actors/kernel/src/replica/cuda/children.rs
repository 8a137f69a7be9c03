//! Watches the processes that a session has started, and stops those that are on its GPUs without a lease.
//!
//! Such a process may be on any GPU that the session has had, also where the kernel's own process has never called CUDA.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::sync::Arc;
use std::time::Duration;

use nbos_gpu::Gpus;
use nbos_gpu::internal::{Family, Pace};
use nbos_supervision::{ScopedTask, SpawnTask};
use tokio::sync::{Mutex, watch};
use tokio::task::spawn_blocking;

use super::offspring::{Offspring, Sighting, TICK_US};
use crate::core::{ChildUse, Event};
use crate::replica::context::{Context, now};
use crate::replica::message::Message;
use crate::replica::process::Process;

/// A program such as `sleep` has started within this time, and a second look finds it idle.
const SETTLES_WITHIN: Duration = Duration::from_millis(50);

/// Different sets of devices that are remembered, and letters of a command that are shown.
const MAX_EARLIER: usize = 256;
const MAX_COMMAND: usize = 80;

pub(in crate::replica) type Sightings = BTreeMap<u32, Sighting>;

#[derive(Default)]
pub(in crate::replica) struct Children {
    /// The devices of the process's leases so far, the newest last.
    earlier: Vec<BTreeSet<u32>>,
    /// A fork of the process cannot use CUDA.
    pub(super) has_cuda: bool,
    offspring: Offspring,
    /// None while the core waits for the result of a look.
    told: Option<ChildUse>,
    /// The number of the newest look, and its task.
    looks: u64,
    look: Option<ScopedTask>,
    reader: Reader,
    brake: Option<(watch::Sender<BTreeSet<u32>>, ScopedTask)>,
}

impl Children {
    /// Code of the process is about to run on these devices.
    pub(in crate::replica) fn note_lease(&mut self, devices: BTreeSet<u32>) {
        if !devices.is_empty() {
            self.earlier.retain(|lease| *lease != devices);
            self.earlier.push(devices);
            self.earlier.drain(..self.earlier.len().saturating_sub(MAX_EARLIER));
        }
    }

    pub(super) fn lent_so_far(&self) -> BTreeSet<u32> {
        self.earlier.iter().flatten().copied().collect()
    }

    pub(super) fn exist(&self) -> bool {
        !self.offspring.seen.is_empty()
    }

    /// The devices that they wait for, if any.
    pub(super) fn needs(&self) -> Option<BTreeSet<u32>> {
        Some(self.offspring.needs(&self.earlier)).filter(|devices| !devices.is_empty())
    }

    /// The process lets go of its GPUs. The event keeps the lease until the look has a result.
    pub(in crate::replica) fn look_now(&mut self, cx: &Context, process: &Process) -> Option<Event> {
        self.earlier.last()?;
        self.look_after(cx, process, Duration::ZERO)?;
        self.told = None;
        Some(Event::LookingForChildren)
    }

    /// Takes the result of a look. `held` are the devices of the session's lease.
    pub(in crate::replica) fn seen(
        &mut self,
        cx: &Context,
        process: &Process,
        look: u64,
        seen: Sightings,
        held: &BTreeSet<u32>,
    ) -> Option<Event> {
        drop(self.look.take_if(|_| look == self.looks)?);
        self.offspring.note(seen, now());
        if let Some(pause) = self.offspring.next_look() {
            self.look_after(cx, process, pause);
        }
        self.judge(cx, process, held)
    }

    /// The session has got a lease on these devices.
    pub(in crate::replica) fn granted(
        &mut self,
        cx: &Context,
        process: &Process,
        held: &BTreeSet<u32>,
    ) -> Option<Event> {
        self.needs()?;
        self.judge(cx, process, held)
    }

    fn judge(&mut self, cx: &Context, process: &Process, held: &BTreeSet<u32>) -> Option<Event> {
        let unleased: BTreeSet<u32> = self.offspring.unleased(held).map(|(pid, _)| *pid).collect();
        if self.brake.is_none()
            && !unleased.is_empty()
            && let Some(family) = family(cx, process)
        {
            let (orders, inbox) = watch::channel(BTreeSet::new());
            self.brake = Some((orders, ScopedTask::new(cx.myself.spawn_task(brake(family, inbox)))));
        }
        // The guard or the user may have let a stopped process go on.
        let runs = self.offspring.unleased(held).any(|(_, it)| !it.is_stopped);
        if let Some((orders, _)) = self
            .brake
            .as_ref()
            .filter(|(orders, _)| runs || *orders.borrow() != unleased)
        {
            orders.send_replace(unleased);
        }
        let found = self.offspring.judge(held, &self.earlier);
        (self.told.replace(found.clone()).as_ref() != Some(&found)).then_some(Event::Children(found))
    }

    fn look_after(&mut self, cx: &Context, process: &Process, pause: Duration) -> Option<()> {
        let (id, family) = process.id().zip(family(cx, process))?;
        self.looks += 1;
        let number = self.looks;
        let look = Look {
            reader: self.reader.clone(),
            family,
            has_cuda: self.has_cuda,
            gpus: cx.services.gpus.clone(),
            devices: self.lent_so_far(),
            before: self.offspring.seen.clone(),
        };
        self.look = Some(ScopedTask::new(cx.pipe(async move {
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            Message::Children(id, number, look.take().await)
        })));
        Some(())
    }
}

fn family(cx: &Context, process: &Process) -> Option<Family> {
    let options = &cx.services.options;
    let helper = options.is_isolated().then(|| options.helper.clone());
    process.pid().map(|kernel| Family { kernel, helper })
}

/// Keeps exactly these processes stopped. One task sends all signals, so that they keep their order.
async fn brake(family: Family, mut orders: watch::Receiver<BTreeSet<u32>>) {
    let mut stopped = BTreeSet::new();
    while orders.changed().await.is_ok() {
        let before = std::mem::replace(&mut stopped, orders.borrow_and_update().clone());
        let goes_on = before.difference(&stopped).map(|pid| (*pid, Pace::Running));
        let paces: Vec<_> = stopped.iter().map(|pid| (*pid, Pace::Stopped)).chain(goes_on).collect();
        let family = family.clone();
        let signal = move || {
            for (pid, pace) in paces {
                if let Err(error) = family.set_pace(pid, pace) {
                    tracing::debug!(pid, ?pace, %error, "child process not signalled");
                }
            }
        };
        let _ = spawn_blocking(signal).await;
    }
}

/// Reads on one thread at a time. Each look at a process that hangs would otherwise block another thread of the node.
#[derive(Clone, Default)]
struct Reader(Arc<Mutex<()>>);

impl Reader {
    async fn read<T: Send + 'static>(&self, within: Duration, read: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let in_turn = async {
            let turn = Arc::clone(&self.0).lock_owned().await;
            spawn_blocking(move || {
                let _turn = turn;
                read()
            })
            .await
        };
        tokio::time::timeout(within, in_turn).await.ok()?.ok()
    }
}

struct Look {
    reader: Reader,
    family: Family,
    has_cuda: bool,
    gpus: Gpus,
    devices: BTreeSet<u32>,
    before: Sightings,
}

impl Look {
    async fn take(self) -> Sightings {
        let mut seen = self.read().await;
        if seen
            .iter()
            .any(|(pid, it)| it.is_active && it.may_be_starting() && !self.before.contains_key(pid))
        {
            tokio::time::sleep(SETTLES_WITHIN).await;
            seen = self.read().await;
        }
        if seen.is_empty() {
            return seen;
        }
        let listed = self.gpus.processes_on(&self.devices).await;
        for (pid, it) in &mut seen {
            let is_on = |device: &u32| match listed.get(device) {
                Some(pids) => pids.contains(pid),
                None => self
                    .before
                    .get(pid)
                    .is_some_and(|before| before.devices.contains(device)),
            };
            it.devices = self.devices.iter().copied().filter(is_on).collect();
        }
        seen
    }

    /// A process that hangs in a driver can block the reader of its files. The last look stands in then.
    async fn read(&self) -> Sightings {
        const WITHIN: Duration = Duration::from_secs(5);
        let (family, has_cuda) = (self.family.clone(), self.has_cuda);
        let is_simulated = self.gpus.real_uuids().next().is_none();
        let read = self.reader.read(WITHIN, move || {
            let mut children = family.children();
            if children.is_empty() {
                return Sightings::new();
            }
            // A sandbox's own process is in the family too.
            let parent = stat(family.kernel).and_then(|fields| fields.get(1)?.parse::<u32>().ok());
            children.retain(|pid| Some(*pid) != parent);
            let own = file(family.kernel, "cmdline");
            let uptime = fs::read_to_string("/proc/uptime").unwrap_or_default();
            let uptime = Duration::from_secs(uptime.split('.').next().and_then(|it| it.parse().ok()).unwrap_or(0));
            let sight = |pid| {
                let (fields, command) = (stat(pid)?, file(pid, "cmdline"));
                let number = |at: usize| fields.get(at)?.parse::<u64>().ok();
                let state = fields.first().filter(|state| *state != "Z")?;
                let sighting = Sighting {
                    age: uptime.saturating_sub(Duration::from_micros(number(19)? * TICK_US)),
                    ticks: number(11)? + number(12)?,
                    is_active: state == "R" || state == "D",
                    is_stopped: state == "T",
                    // The variables that Linux shows of a fork are those with which the kernel began.
                    is_blind: match command == own {
                        _ if is_simulated => true,
                        true => has_cuda,
                        false => file(pid, "environ").split('\0').any(|it| it == "CUDA_VISIBLE_DEVICES="),
                    },
                    command: shown(&command),
                    devices: BTreeSet::new(),
                };
                Some((pid, sighting))
            };
            children.into_iter().filter_map(sight).collect()
        });
        read.await.unwrap_or_else(|| self.before.clone())
    }
}

/// The fields from the third on (man 5 proc_pid_stat).
fn stat(pid: u32) -> Option<Vec<String>> {
    let stat = file(pid, "stat");
    Some(
        stat.rsplit_once(')')?
            .1
            .split_ascii_whitespace()
            .map(str::to_owned)
            .collect(),
    )
}

fn file(pid: u32, name: &str) -> String {
    String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/{name}")).unwrap_or_default()).into_owned()
}

/// `python train.py` for `/usr/bin/python\0train.py\0`.
fn shown(command: &str) -> String {
    let folder = command.split('\0').next().and_then(|program| program.rfind('/'));
    let letters = command[folder.map_or(0, |at| at + 1)..].trim_end_matches('\0').chars();
    letters
        .map(|it| if it.is_control() { ' ' } else { it })
        .take(MAX_COMMAND)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn no_second_thread_reads_while_the_first_one_hangs() {
        let (reader, moment) = (Reader::default(), Duration::from_millis(50));
        let (wake, hangs) = std::sync::mpsc::sync_channel::<()>(1);
        assert_eq!(reader.read(moment, move || hangs.recv()).await, None);
        assert_eq!(reader.read(moment, || 1).await, None);
        drop(wake);
        assert_eq!(reader.read(Duration::from_secs(60), || 2).await, Some(2));
    }
}
