//! Many runs of one workload: every policy with every seed.

use std::borrow::Cow;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::bounds::{oracle_gpu, oracle_host, reservation};
use crate::curves::Curves;
use crate::jitter::jitter;
use crate::live::{documented, own};
use crate::policies::Policy;
use crate::report::{Report, Scale, Setting};
use crate::run::{Run, Traffic};
use crate::workload::Workload;

/// Cells of which two runs at once take more than a GB.
const MANY_CELLS: usize = 5_000_000;

type Runner<'a> = dyn Fn(&Policy, &Workload, u64) -> (Run, Option<Traffic>) + Sync + 'a;

/// What is to be run.
#[derive(Clone, Debug)]
pub struct Sweep<'a> {
    pub workload: &'a Workload,
    pub policies: &'a [Policy],
    pub seeds: &'a [u64],
    pub times: Times,
    pub setting: Setting,
}

/// When cells are asked for and end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Times {
    AsRecorded,
    /// Each seed moves them inside their minutes.
    Jittered,
}

/// What came of one run.
#[derive(Clone, Debug, PartialEq)]
pub struct Outcome {
    pub report: Report,
    pub curves: Curves,
}

impl Sweep<'_> {
    /// Runs everything on so many threads. The results are in the order of the policies and then of the seeds, however long each took.
    /// `done` is told of every run that has ended.
    pub fn run(&self, threads: usize, done: &(dyn Fn() + Sync)) -> Vec<Outcome> {
        let Setting { costs, hosts_max, .. } = &self.setting;
        let runs = self.run_by(threads, done, &|policy, workload, seed| {
            ((policy.simulate)(workload, costs, *hosts_max, seed), None)
        });
        runs.into_iter().map(|(outcome, _)| outcome).collect()
    }

    /// As [`Self::run`] for policies of [`crate::POLICIES`], with the traffic of those that have replicas.
    #[doc(hidden)]
    pub fn run_with_traffic(&self, threads: usize, done: &(dyn Fn() + Sync)) -> Vec<(Outcome, Option<Traffic>)> {
        let Setting { costs, hosts_max, .. } = &self.setting;
        self.run_by(threads, done, &|policy, workload, seed| {
            let (run, traffic) = match policy.name {
                "nbos" => own(workload, costs, *hosts_max, seed),
                "notebookos" => documented(workload, costs, *hosts_max, seed),
                _ => return ((policy.simulate)(workload, costs, *hosts_max, seed), None),
            };
            (run, Some(traffic))
        })
    }

    fn run_by(
        &self,
        threads: usize,
        done: &(dyn Fn() + Sync),
        simulate: &Runner<'_>,
    ) -> Vec<(Outcome, Option<Traffic>)> {
        let threads = if self.workload.cells() > MANY_CELLS { 1 } else { threads };
        let scales = match self.times {
            Times::AsRecorded => vec![self.scale(0)],
            Times::Jittered => each(self.seeds.len(), threads, &|seed| self.scale(self.seeds[seed])),
        };
        each(self.policies.len() * self.seeds.len(), threads, &|job| {
            let (policy, seed) = (&self.policies[job / self.seeds.len()], job % self.seeds.len());
            let scale = scales.get(seed).unwrap_or(&scales[0]);
            let seed = self.seeds[seed];
            let (mut run, traffic) = simulate(policy, &self.workload(seed), seed);
            let report = Report::new(
                policy.name,
                seed,
                self.workload.sessions(),
                &mut run,
                &self.setting,
                *scale,
            );
            let curves = Curves::new(&run);
            done();
            (Outcome { report, curves }, traffic)
        })
    }

    /// How many GPUs compute when, with the first seed: hours and GPUs.
    pub fn active(&self) -> Vec<(f64, f64)> {
        let seed = self.seeds.first().copied().unwrap_or_default();
        let Setting { costs, hosts_max, .. } = &self.setting;
        Curves::new(&oracle_gpu(&self.workload(seed), costs, *hosts_max, seed)).provisioned
    }

    fn scale(&self, seed: u64) -> Scale {
        let workload = self.workload(seed);
        let hours = |simulate: crate::policies::Simulate| {
            simulate(&workload, &self.setting.costs, self.setting.hosts_max, seed).provisioned_gpu_hours()
        };
        Scale {
            reservation: hours(reservation),
            oracle_host: hours(oracle_host),
        }
    }

    fn workload(&self, seed: u64) -> Cow<'_, Workload> {
        match self.times {
            Times::AsRecorded => Cow::Borrowed(self.workload),
            Times::Jittered => Cow::Owned(jitter(self.workload, seed)),
        }
    }
}

/// Does jobs on so many threads, and has their results in the order of their numbers.
fn each<T: Send>(jobs: usize, threads: usize, work: &(dyn Fn(usize) -> T + Sync)) -> Vec<T> {
    let (next, results) = (AtomicUsize::new(0), Mutex::new(Vec::with_capacity(jobs)));
    std::thread::scope(|scope| {
        for _ in 0..threads.clamp(1, jobs.max(1)) {
            scope.spawn(|| {
                loop {
                    let job = next.fetch_add(1, Ordering::Relaxed);
                    if job >= jobs {
                        break;
                    }
                    let result = work(job);
                    // A panic elsewhere does not spoil what is in there; the scope passes it on.
                    let mut results = results.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
                    results.push((job, result));
                }
            });
        }
    });
    let mut results = results.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner);
    results.sort_unstable_by_key(|result| result.0);
    results.into_iter().map(|result| result.1).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::costs::Costs;
    use crate::policies::find;
    use crate::price::Prices;
    use crate::workload::Task;

    #[test]
    fn results_do_not_depend_on_who_is_done_first() {
        let mut workload = Workload::default();
        for session in 0..20 {
            workload.push((0..30).map(|cell| Task {
                submit_ms: (session * 7 + cell * 11) * 60_000,
                duration_ms: 300_000,
                gpus: 1 << (session % 4),
                utilisation: 40,
                vram_gib: 1,
            }));
        }
        let policies = find(&["batch", "gandiva", "oracle-host"].map(str::to_owned)).unwrap();
        let sweep = |times, threads| {
            let sweep = Sweep {
                workload: &workload,
                policies: &policies,
                seeds: &[5, 3, 4],
                times,
                setting: Setting {
                    window_start_min: 0.0,
                    hours: 1.0,
                    hosts_max: 10,
                    costs: Costs::default(),
                    prices: Prices::default(),
                },
            };
            let count = AtomicUsize::new(0);
            let outcomes = sweep.run(threads, &|| {
                count.fetch_add(1, Ordering::Relaxed);
            });
            assert_eq!(count.into_inner(), outcomes.len());
            outcomes
        };
        let recorded = sweep(Times::AsRecorded, 1);
        let names: Vec<_> = recorded
            .iter()
            .map(|outcome| (outcome.report.policy.as_str(), outcome.report.seed))
            .collect();
        assert_eq!(names[..4], [("batch", 5), ("batch", 3), ("batch", 4), ("gandiva", 5)]);
        assert_eq!(recorded, sweep(Times::AsRecorded, 4));
        let jittered = sweep(Times::Jittered, 3);
        assert_eq!(jittered, sweep(Times::Jittered, 1));
        let saved: Vec<_> = jittered[6..]
            .iter()
            .map(|outcome| outcome.report.saved_pct_of_oracle)
            .collect();
        assert_eq!(
            saved,
            [Some(100.0); 3],
            "an oracle is measured by the times that it saw"
        );
        assert_ne!(jittered[6].report.gpu_hours, jittered[7].report.gpu_hours);
    }
}
