//! Looks for excesses while the processors are busy, and sets the weights that [`Restraints`] decides on.

use std::collections::BTreeMap;
use std::fs;
use std::num::NonZero;
use std::time::{Duration, Instant};

use super::jobs::{Entry, Jobs};
use super::restraint::{Change, Excess, RESTRAINED, Restraints, THREADS_A_PROCESSOR, WEIGHT};
use crate::cgroup::Cgroup;

const LOOK_EVERY: Duration = Duration::from_millis(250);

/// The names of a host and a user.
type User = (String, String);

pub(super) fn watch(jobs: &Jobs) -> ! {
    let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
    let (began, mut restraints, mut kills) = (Instant::now(), Restraints::new(), BTreeMap::new());
    loop {
        std::thread::sleep(LOOK_EVERY);
        let mut found: Vec<_> = jobs
            .take_floods()
            .into_iter()
            .map(|user| (user, Excess::Outputs))
            .collect();
        match runnable() {
            // Weights change nothing while a processor is free.
            runnable if runnable < processors => kills.clear(),
            runnable => found.extend(excesses(jobs, &mut kills, runnable, processors)),
        }
        // The cgroup goes with its user's last job, so a write may fail, and a new cgroup needs the weight again.
        let weigh = |(host, user): &User, weight| drop(jobs.cgroup_of(host, user).weigh(weight));
        for change in restraints.step(began.elapsed(), found) {
            match change {
                Change::Restrain((_, user), excess) => tracing::warn!(user, ?excess, "user restrained"),
                Change::Release(user) => {
                    weigh(&user, WEIGHT);
                    tracing::info!(user = user.1, "user released");
                }
            }
        }
        restraints.users().for_each(|user| weigh(user, RESTRAINED));
    }
}

/// `kills` has the processes that each job had lost for want of memory at the last look.
fn excesses(jobs: &Jobs, kills: &mut BTreeMap<u32, u64>, runnable: usize, processors: usize) -> Vec<(User, Excess)> {
    let (before, mut found) = (std::mem::take(kills), Vec::new());
    let mut users = BTreeMap::<User, Vec<Entry>>::new();
    for (job, entry) in jobs.all() {
        let user = (entry.tenant.host.clone(), entry.tenant.user.clone());
        let now = entry.cgroup.out_of_memory_kills();
        kills.insert(job, now);
        if before.get(&job).is_some_and(|before| now > *before) {
            found.push((user.clone(), Excess::Memory));
        }
        users.entry(user).or_default().push(entry);
    }
    let most = processors * THREADS_A_PROCESSOR;
    for (user, entries) in users {
        let threads = jobs.cgroup_of(&user.0, &user.1).thread_count();
        let is_near = |entry: &Entry| threads * 10 >= entry.tenant.limits.processes as usize * 9;
        let cgroups = entries.iter().map(|entry| &entry.cgroup);
        let mut busy = cgroups.flat_map(Cgroup::threads).filter(|thread| is_runnable(*thread));
        if entries.iter().any(is_near) {
            found.push((user, Excess::Processes));
        } else if threads.min(runnable) > most && busy.nth(most).is_some() {
            found.push((user, Excess::BusyThreads));
        }
    }
    found
}

/// The machine's threads that run or want to, other than this one: proc_loadavg(5).
fn runnable() -> usize {
    let load = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let count = load.split([' ', '/']).nth(3).and_then(|count| count.parse().ok());
    count.unwrap_or(usize::MAX).saturating_sub(1)
}

/// The state follows the name, in which a user may write anything: proc_pid_stat(5).
fn is_runnable(thread: u32) -> bool {
    let stat = fs::read(format!("/proc/{thread}/task/{thread}/stat")).unwrap_or_default();
    let after_name = stat.rsplit(|byte| *byte == b')').next();
    after_name.is_some_and(|rest| rest.starts_with(b" R"))
}
