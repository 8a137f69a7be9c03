//! `docs/internals/results/start.md`.

use std::fmt::Write;
use std::time::Duration;

use nbos_integration::{Sample, facts, millis, write_results};

use crate::jupyter::version;
use crate::way::Way;

const INTRODUCTION: &str = "\
# How fast a kernel starts

This benchmark compares three nbos nodes on one machine with one jupyter_server. An nbos kernel is three Python
processes, and its first cell is committed to three logs. A kernel of jupyter_server is one process.

Times are p50 / p95 in ms, from the moment when the client sends `POST /api/kernels`. The columns are the answer 201,
the open WebSocket, the reply to `kernel_info` and the reply to the first cell. Each start finds the machine idle.
\"Memory\" is the private memory of an idle standby's Python process, median / largest, in MiB.

The rows with an isolation level need root. These clusters are limited to one core, and their user has had a kernel
before. The last column is the time in ms for that user's very first kernel.

";

#[derive(Debug)]
pub(crate) struct Report {
    text: String,
}

impl Report {
    pub(crate) fn new() -> Self {
        let mut text = String::from(INTRODUCTION);
        text.push_str(&facts("just bench-start"));
        let _ = write!(text, "- beside: {}\n\n", version());
        text.push_str(
            "| way | runs | 201 | WebSocket | kernel_info | first cell | memory | first kernel |\n\
             |---|---|---|---|---|---|---|---|\n",
        );
        Self { text }
    }

    pub(crate) fn way(&mut self, way: &Way) {
        let both = |sample: &Sample| format!("{} / {}", millis(sample.median()), millis(sample.percentile(0.95)));
        let mib = |kib: &u64| format!("{:.1}", *kib as f64 / 1_024.0);
        let memory = match (way.private.get(way.private.len() / 2), way.private.last()) {
            (Some(median), Some(largest)) => format!("{} / {}", mib(median), mib(largest)),
            (None, _) | (_, None) => "no standby".to_owned(),
        };
        let line = format!(
            "| {} | {} | {} | {} | {} | **{}** | {memory} | {} |\n",
            way.name,
            way.executed.count(),
            both(&way.created),
            both(&way.opened),
            both(&way.info),
            both(&way.executed),
            way.first.map(millis).unwrap_or_default(),
        );
        self.text.push_str(&line);
    }

    pub(crate) fn write(mut self, took: Duration) {
        let _ = write!(self.text, "\nThe run took {:.0} s.\n", took.as_secs_f64());
        write_results("start.md", &self.text);
    }
}
