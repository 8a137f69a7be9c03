//! `docs/internals/results/main-job.md`.

use std::fmt::Write;
use std::time::Duration;

use nbos_integration::{Sample, facts, millis, write_results};

use crate::CELLS;
use crate::jupyter::version;
use crate::work::{AtOnce, Trips};

const INTRODUCTION: &str = "\
# Running cells, beside a plain Jupyter server

This benchmark compares three nbos nodes on one machine with one jupyter_server. nbos copies every cell to three Python
processes and three logs on disk before it replies. jupyter_server does neither. The same client uses both in turns.

Most rows use an ordinary WebSocket client. jupyter_server leaves Nagle's algorithm on, so such a client waits about
40 ms for a delayed TCP acknowledgement in most cells. The rows marked \"quick ACK\" use a client that avoids this wait,
and are the fair comparison. \"Idle\" means that the kernel has also reported that it is idle again. \"CPU ms\" is processor
time for each cell. A row with four such values lists the executor's node and Python, then a standby's node and Python.

";

#[derive(Debug)]
pub(crate) struct Report {
    text: String,
}

impl Report {
    pub(crate) fn new() -> Self {
        let mut text = String::from(INTRODUCTION);
        text.push_str(&facts("just bench"));
        text.push_str(&format!("- beside: {}\n", version()));
        text.push_str("\n| what | runs | nbos | jupyter_server |\n|---|---|---|---|\n");
        Self { text }
    }

    /// Medians, ms.
    pub(crate) fn row(&mut self, name: &str, what: &str, ours: &Sample, theirs: &Sample) {
        let runs = ours.count();
        self.line(&format!(
            "| {name}: {what}, median ms | {runs} | {} | {} |",
            millis(ours.median()),
            millis(theirs.median())
        ));
    }

    pub(crate) fn trips(&mut self, code: &str, framing: &str, trips: &[Trips; 2]) {
        let both = |sample: &Sample| format!("{} / {}", millis(sample.median()), millis(sample.percentile(0.99)));
        let [ours, theirs] = trips;
        let runs = ours.reply.count();
        self.line(&format!(
            "| `{code}`, {framing} framing: → reply, p50 / p99 ms | {runs} | {} | {} |",
            both(&ours.reply),
            both(&theirs.reply)
        ));
        self.line(&format!(
            "| `{code}`, {framing} framing: → idle, p50 / p99 ms | {runs} | {} | {} |",
            both(&ours.idle),
            both(&theirs.idle)
        ));
    }

    pub(crate) fn at_once(&mut self, kernels: usize, seen: &[AtOnce]) {
        let [ours, theirs] = seen else { return };
        let rate = |seen: &AtOnce| format!("{:.0}", seen.trips.count() as f64 / seen.took.as_secs_f64());
        let both = |seen: &AtOnce| {
            format!(
                "{} / {}",
                millis(seen.trips.median()),
                millis(seen.trips.percentile(0.99))
            )
        };
        let runs = ours.trips.count();
        self.line(&format!(
            "| {kernels} kernels at once, `pass`: cells a second | {runs} | {} | {} |",
            rate(ours),
            rate(theirs)
        ));
        self.line(&format!(
            "| {kernels} kernels at once, `pass`: → reply, p50 / p99 ms | {runs} | {} | {} |",
            both(ours),
            both(theirs)
        ));
        let mib = |kib: u64| format!("{:.1}", kib as f64 / 1_024.0);
        self.line(&format!(
            "| memory without a kernel, all server processes, RSS MiB | 1 | {} | {} |",
            mib(ours.idle.servers + ours.idle.kernels),
            mib(theirs.idle.servers + theirs.idle.kernels)
        ));
        self.line(&format!(
            "| memory of one kernel in the servers, RSS MiB | {kernels} | {} | {} |",
            mib(ours.per_kernel.servers),
            mib(theirs.per_kernel.servers)
        ));
        self.line(&format!(
            "| memory of one kernel in its Python processes (three, one), RSS MiB | {kernels} | {} | {} |",
            mib(ours.per_kernel.kernels),
            mib(theirs.per_kernel.kernels)
        ));
    }

    pub(crate) fn handed_over(&mut self, before: &Sample, after: &Sample) {
        for (sample, when) in [(before, "before"), (after, "after")] {
            self.line(&format!(
                "| `pass` at the executor, {when} a hand-over: → reply, p50 / p99 ms | {} | {} / {} | stays on its host |",
                sample.count(),
                millis(sample.median()),
                millis(sample.percentile(0.99))
            ));
        }
    }

    pub(crate) fn failover(&mut self, answered: &Sample, carried_on: &Sample) {
        let both = |sample: &Sample| format!("{} / {}", millis(sample.median()), millis(sample.longest()));
        let runs = answered.count();
        let what = format!("`kill -9` of the executor within {CELLS} cells");
        self.line(&format!(
            "| {what}: → next reply, p50 / max ms | {runs} | {} | session lost |",
            both(answered)
        ));
        self.line(&format!(
            "| {what}: → next good cell, p50 / max ms | {runs} | {} | session lost |",
            both(carried_on)
        ));
    }

    pub(crate) fn write(mut self, took: Duration) {
        self.text
            .push_str(&format!("\nThe run took {:.0} s.\n", took.as_secs_f64()));
        write_results("main-job.md", &self.text);
    }

    pub(crate) fn line(&mut self, line: &str) {
        eprintln!("{line}");
        let _ = writeln!(self.text, "{line}");
    }
}
