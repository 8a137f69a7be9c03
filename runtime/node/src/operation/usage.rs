//! Measures a kernel's process with all that it has started, for JupyterLab's display of resources.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use nbos_protocol::health::ProcessUsage;

/// The processor's load is that of this time.
const SAMPLE: Duration = Duration::from_millis(250);

/// `/proc` counts time in hundredths of a second: proc_pid_stat(5).
const TICKS_PER_SECOND: f64 = 100.0;

/// The search for descendants ends after so many.
const MAX_PROCESSES: usize = 1_024;

pub(super) async fn of(pid: u32) -> ProcessUsage {
    let measured = tokio::task::spawn_blocking(move || {
        let family = family(pid);
        let before: BTreeMap<u32, u64> = family.iter().filter_map(|&pid| Some((pid, ticks(pid)?))).collect();
        let began = Instant::now();
        std::thread::sleep(SAMPLE);
        let used = before
            .iter()
            .filter_map(|(&pid, &before)| ticks(pid)?.checked_sub(before));
        let seconds = used.sum::<u64>() as f64 / TICKS_PER_SECOND;
        ProcessUsage {
            cpu_percent: (100.0 * seconds / began.elapsed().as_secs_f64()).round(),
            rss: family.into_iter().filter_map(rss).sum(),
        }
    });
    measured.await.unwrap_or_default()
}

fn family(pid: u32) -> Vec<u32> {
    let (mut found, mut next) = (vec![pid], 0);
    while next < found.len() && found.len() < MAX_PROCESSES {
        let threads = fs::read_dir(format!("/proc/{}/task", found[next]));
        for thread in threads.into_iter().flatten().flatten() {
            let children = fs::read_to_string(thread.path().join("children")).unwrap_or_default();
            found.extend(children.split_whitespace().filter_map(|pid| pid.parse::<u32>().ok()));
        }
        next += 1;
    }
    found
}

/// The sum of `utime` and `stime`. They follow the program's name, which may have any characters.
fn ticks(pid: u32) -> Option<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let times = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(2);
    times.map(|time| time.parse::<u64>().ok()).sum()
}

fn rss(pid: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    Some(line.split_whitespace().next()?.parse::<u64>().ok()? << 10)
}
