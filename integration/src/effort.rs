//! What processes have cost, as /proc counts it. Other work on the machine changes these figures far less than it changes times.

use std::fs;
use std::io::{Read, Write};
use std::ops::Sub;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Of the threads that live now.
#[derive(Clone, Copy, Debug, Default)]
pub struct Effort {
    pub processor: Duration,
    /// Switches of threads: because one waited, and because the system took the core away.
    pub voluntary: u64,
    pub forced: u64,
}

impl Effort {
    pub fn of(pids: &[u32]) -> Self {
        let mut effort = Self::default();
        for pid in pids {
            for thread in fs::read_dir(format!("/proc/{pid}/task"))
                .into_iter()
                .flatten()
                .flatten()
            {
                let times = fs::read_to_string(thread.path().join("schedstat")).unwrap_or_default();
                effort.processor += Duration::from_nanos(number(&times, ""));
                let status = fs::read_to_string(thread.path().join("status")).unwrap_or_default();
                effort.voluntary += number(&status, "voluntary_ctxt_switches:");
                effort.forced += number(&status, "nonvoluntary_ctxt_switches:");
            }
        }
        effort
    }
}

impl Sub for Effort {
    type Output = Self;

    fn sub(self, before: Self) -> Self {
        Self {
            processor: self.processor.saturating_sub(before.processor),
            voluntary: self.voluntary.saturating_sub(before.voluntary),
            forced: self.forced.saturating_sub(before.forced),
        }
    }
}

/// Counts a process's instructions with `perf`.
#[derive(Debug)]
pub struct Instructions(Child);

impl Instructions {
    /// None without `perf`, or without the right to use it.
    pub fn start(pid: u32) -> Option<Self> {
        // perf counts for as long as `cat` runs, whose echo shows that it has begun.
        let mut perf = Command::new("perf");
        perf.args(["stat", "-x", " ", "-e", "instructions", "-p", &pid.to_string(), "cat"]);
        let mut perf = perf
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .ok()?;
        perf.stdin.as_mut()?.write_all(b"\n").ok()?;
        perf.stdout.as_mut()?.read_exact(&mut [0]).ok()?;
        Some(Self(perf))
    }

    /// None where the machine has no counters, as most virtual ones.
    pub fn end(self) -> Option<u64> {
        let told = self.0.wait_with_output().ok()?.stderr;
        Some(number(&String::from_utf8_lossy(&told), "")).filter(|count| *count > 0)
    }
}

/// Memory that these processes have written and share with no other.
pub fn private_kib(pids: &[u32]) -> u64 {
    let maps = pids
        .iter()
        .flat_map(|pid| fs::read_to_string(format!("/proc/{pid}/smaps_rollup")));
    maps.map(|text| number(&text, "Private_Dirty:")).sum()
}

fn number(text: &str, name: &str) -> u64 {
    let found = text
        .lines()
        .find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok());
    found.unwrap_or_default()
}
