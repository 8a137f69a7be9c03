//! A run in figures.

use nbos_trace::Distribution;
use serde::Serialize;

use crate::costs::Costs;
use crate::price::{Bill, Prices};
use crate::run::{Run, gpu_hours};

/// One policy with one seed, as JSON. Percentages are numbers from 0 to 100, percentiles are by nearest rank.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Report {
    pub policy: String,
    pub seed: u64,
    /// Where the window begins in the trace, in minutes, and how long it is. Cells that have to wait may end after it.
    pub window_start_min: f64,
    pub hours: f64,
    /// Sessions that ask for something in the window, and for how many cells.
    pub sessions: usize,
    pub cells: usize,
    pub gpu_hours: GpuHours,
    /// GPU-hours of hosts that a reservation would have paid for and this policy did not.
    pub saved_vs_reservation: f64,
    /// The same in percent of what `oracle-host` saves; none when that saves nothing.
    pub saved_pct_of_oracle: Option<f64>,
    /// Percentage of the cells that got their GPUs at once: nothing had to be started, moved or waited for, and their code ran
    /// within a second.
    pub immediate_commit: Option<f64>,
    /// Percentage of the cells that ran where their session's cell before did, of those that had one.
    pub executor_reuse: Option<f64>,
    /// Replicas or processes that moved while a cell waited for it, and ahead of need.
    pub migrations: u64,
    pub background_migrations: u64,
    /// From when a cell was ready (asked for, and the session's cell before it ended) until its code ran on its GPUs; seconds.
    pub delay_s: Distribution,
    /// The same until its reply: task completion time.
    pub tct_s: Distribution,
    /// What cells spent waiting for cold starts of processes, all together; seconds.
    pub cold_s: f64,
    pub bill: Bill,
    pub prices: Prices,
    pub costs: Costs,
    /// The most hosts that were allowed.
    pub hosts_max: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct GpuHours {
    /// In which cells computed.
    pub active: f64,
    /// Held by cells or reservations: what somebody would pay for who rents single GPUs.
    pub provisioned_gpu: f64,
    /// Of whole hosts until the last cell ended: 8 times the host-hours when hosts have 8 GPUs. `oracle-gpu` has no hosts, and the same
    /// here as above.
    pub provisioned_host: f64,
}

/// What a run is measured by, and what it was done with.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Setting {
    pub window_start_min: f64,
    pub hours: f64,
    pub hosts_max: u32,
    pub costs: Costs,
    pub prices: Prices,
}

/// GPU-hours of hosts that the two ends of the scale take for the same cells.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Scale {
    pub reservation: f64,
    pub oracle_host: f64,
}

impl Report {
    /// Sorts the run's times.
    pub fn new(policy: &str, seed: u64, sessions: usize, run: &mut Run, setting: &Setting, scale: Scale) -> Self {
        let cells = run.delays_us.len();
        let provisioned_host = run.provisioned_gpu_hours();
        let saved = scale.reservation - provisioned_host;
        let possible = scale.reservation - scale.oracle_host;
        Self {
            policy: policy.to_owned(),
            seed,
            window_start_min: setting.window_start_min,
            hours: setting.hours,
            sessions,
            cells,
            gpu_hours: GpuHours {
                active: run.active_gpu_hours(),
                provisioned_gpu: gpu_hours(run.held),
                provisioned_host,
            },
            saved_vs_reservation: saved,
            saved_pct_of_oracle: (possible > 0.0).then(|| saved / possible * 100.0),
            immediate_commit: percent(run.at_once, cells as u64),
            executor_reuse: percent(run.reused, run.followers),
            migrations: run.migrations,
            background_migrations: run.background_migrations,
            delay_s: seconds(&mut run.delays_us),
            tct_s: seconds(&mut run.completions_us),
            cold_s: run.cold_us as f64 / 1e6,
            bill: setting.prices.bill(run),
            prices: setting.prices,
            costs: setting.costs,
            hosts_max: setting.hosts_max,
        }
    }
}

fn percent(part: u64, whole: u64) -> Option<f64> {
    (whole > 0).then(|| part as f64 * 100.0 / whole as f64)
}

/// Sorts times. In whole microseconds until the end: a sum of millions of fractions would depend on their order.
fn seconds(times_us: &mut [u64]) -> Distribution {
    times_us.sort_unstable();
    let seconds = |us: u64| us as f64 / 1e6;
    let count = times_us.len();
    let rank = |mille: usize| {
        let rank = (mille * count).div_ceil(1_000).max(1);
        times_us.get(rank - 1).copied().map(seconds)
    };
    let total: u128 = times_us.iter().map(|time| u128::from(*time)).sum();
    Distribution {
        p50: rank(500),
        p90: rank(900),
        p95: rank(950),
        p99: rank(990),
        p99_9: rank(999),
        mean: (count > 0).then(|| total as f64 / 1e6 / count as f64),
        max: times_us.last().copied().map(seconds),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::Provisioned;

    const HOUR: u64 = 3_600_000_000;

    fn report(run: &mut Run) -> Report {
        let setting = Setting {
            window_start_min: 0.0,
            hours: 1.0,
            hosts_max: 1,
            costs: Costs::default(),
            prices: Prices::default(),
        };
        let scale = Scale {
            reservation: 100.0,
            oracle_host: 20.0,
        };
        Report::new("some", 7, 1, run, &setting, scale)
    }

    #[test]
    fn shares_are_percentages_and_savings_hours() {
        let mut run = Run {
            delays_us: vec![3_000_000, 1_000_000, 2_000_000, 0],
            completions_us: vec![4_000_000; 4],
            at_once: 1,
            reused: 2,
            followers: 3,
            active: u128::from(HOUR),
            provisioned: vec![Provisioned {
                from_us: 0,
                to_us: 9 * HOUR,
                gpus: 8,
            }],
            ended_us: 5 * HOUR,
            ..Run::default()
        };
        let report = report(&mut run);
        assert_eq!(report.gpu_hours.provisioned_host, 40.0);
        assert_eq!(
            (report.saved_vs_reservation, report.saved_pct_of_oracle),
            (60.0, Some(75.0))
        );
        assert_eq!(
            (report.immediate_commit, report.executor_reuse),
            (Some(25.0), Some(200.0 / 3.0))
        );
        assert_eq!(
            (report.delay_s.p50, report.delay_s.p99_9, report.delay_s.mean),
            (Some(1.0), Some(3.0), Some(1.5))
        );
    }

    #[test]
    fn the_record_has_the_fields_that_others_read() {
        let json = serde_json::to_value(report(&mut Run::default())).unwrap();
        for name in [
            "policy",
            "seed",
            "window_start_min",
            "hours",
            "sessions",
            "cells",
            "saved_vs_reservation",
            "saved_pct_of_oracle",
            "immediate_commit",
            "executor_reuse",
            "migrations",
            "background_migrations",
            "cold_s",
        ] {
            assert!(json.get(name).is_some(), "{name}");
        }
        let fields = |name: &str| json[name].as_object().unwrap().keys().cloned().collect::<Vec<_>>();
        assert_eq!(fields("gpu_hours"), ["active", "provisioned_gpu", "provisioned_host"]);
        for name in ["delay_s", "tct_s"] {
            assert_eq!(fields(name), ["max", "mean", "p50", "p90", "p95", "p99", "p99.9"]);
        }
    }
}
