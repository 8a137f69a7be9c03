//! How fast the live scheduling policy decides, and how long months of a large cluster take to simulate: `just bench-policy`. Writes
//! `docs/internals/results/policy.md`. No cluster runs.

use std::fmt::Write;
use std::fs;
use std::time::{Duration, Instant};

use nbos_integration::{facts, write_results};
use nbos_policy::{Action, Bounds, Event, Micros, Own, OwnOptions, Policy, Ratio};
use nbos_sim::{Costs, Declares, Election, Preset, Rules, Run, Workload, find, simulate};
use nbos_trace::{Options, Profile, Window, synth};

const INTRODUCTION: &str = "\
# How fast the scheduling policy decides

The live policy runs simulated clusters on one thread. No real cluster runs. The sessions are
[synthetic](../simulator.md#traces), with the profile `adobe-coarse`.

";

/// No limit: the policy orders as many hosts as it wants.
const HOSTS_MAX: u32 = 1_000_000;

fn main() {
    // Cargo passes `--bench`; nothing else is understood.
    let mut text = String::from(INTRODUCTION);
    text.push_str(&facts("just bench-policy"));
    text.push_str(&decisions());
    text.push_str(
        "\n## Months at once\n\n\
         | sessions | days | cells | GPUs of hosts, on average | simulated in | cells a second | most memory | at once |\n\
         |---|---|---|---|---|---|---|---|\n",
    );
    text.push_str(&months(50_000));
    text.push_str(&months(100_000));
    write_results("policy.md", &text);
}

/// Times every step of the policy on some 1250 hosts.
fn decisions() -> String {
    let workload = workload(14_000, 10);
    let rules = Rules {
        declares: Declares::First,
        election: Election::First,
        configured: 3,
    };
    let bounds = Bounds {
        min: 3,
        max: HOSTS_MAX,
        replicas: 3,
        gpus: 8,
        start_within: 360_000_000,
    };
    let mut timed = Timed {
        policy: Own::new(bounds, OwnOptions::default()),
        steps: Vec::new(),
    };
    let run = simulate(&workload, Costs::new(Preset::Measured), rules, &mut timed, 0);
    let mut steps = timed.steps;
    steps.sort_unstable();
    let micros = |share: f64| {
        let rank = (share * steps.len() as f64).ceil() as usize;
        f64::from(steps[rank.saturating_sub(1)]) / 1e3
    };
    let total = Duration::from_nanos(steps.iter().map(|step| u64::from(*step)).sum());
    let mut text = format!(
        "\n## One decision\n\n\
         {} events on {:.0} hosts of 8 GPUs on average, {:.2} million a second.\n\
         The table gives the time from an event to the policy's orders, in µs:\n\n\
         | p50 | p90 | p99 | p99.9 | longest |\n|---|---|---|---|---|\n",
        steps.len(),
        hosts(&run),
        steps.len() as f64 / total.as_secs_f64() / 1e6,
    );
    let shares = [0.5, 0.9, 0.99, 0.999, 1.0].map(|share| format!("{:.1}", micros(share)));
    let _ = writeln!(text, "| {} |", shares.join(" | "));
    text
}

fn months(sessions: u32) -> String {
    let days = 90;
    let workload = workload(sessions, days);
    let policy = find(&["nbos".to_owned()]).expect("the live policy")[0];
    forget_peak();
    let began = Instant::now();
    let run = (policy.simulate)(&workload, &Costs::new(Preset::Measured), HOSTS_MAX, 0);
    let took = began.elapsed().as_secs_f64();
    let cells = workload.cells() as f64;
    format!(
        "| {sessions} | {days} | {:.1} million | {:.0} | {took:.1} s | {:.0} | {} MB | {:.1} % |\n",
        cells / 1e6,
        hosts(&run) * 8.0,
        cells / took,
        peak_mb(),
        run.at_once as f64 / cells * 100.0,
    )
}

fn workload(sessions: u32, days: u32) -> Workload {
    let made = synth(Options {
        profile: Profile::AdobeCoarse,
        sessions,
        days,
        seed: 1,
    });
    let all = Window {
        start: Duration::ZERO,
        end: Duration::MAX,
    };
    Workload::cut(made.sessions(), all)
}

/// That were up, on average.
fn hosts(run: &Run) -> f64 {
    run.provisioned_gpu_hours() / 8.0 / (run.ended_us as f64 / 3.6e9)
}

struct Timed {
    policy: Own,
    /// Nanoseconds.
    steps: Vec<u32>,
}

impl Policy for Timed {
    fn step(&mut self, now: Micros, event: &Event, actions: &mut Vec<Action>) {
        let began = Instant::now();
        self.policy.step(now, event, actions);
        self.steps
            .push(u32::try_from(began.elapsed().as_nanos()).unwrap_or(u32::MAX));
    }

    fn limit(&self) -> Ratio {
        self.policy.limit()
    }
}

/// Peak memory counts from now on.
fn forget_peak() {
    fs::write("/proc/self/clear_refs", "5").expect("to reset the peak of memory");
}

fn peak_mb() -> u64 {
    let status = fs::read_to_string("/proc/self/status").expect("this process's status");
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib = peak.and_then(|peak| peak.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    kib.expect("VmHWM in kB") * 1_024 / 1_000_000
}
