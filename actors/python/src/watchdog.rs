//! The guard: one small process a node that stops or ends the node's Python processes when the node cannot.
//!
//! A node that is killed or stands still leaves its Python processes running user code while another replica takes over. The guard prevents
//! that (invariant 3). It reads orders from a pipe. A process that runs a cell has a time until which it may run: then the guard stops it,
//! with all that it has started, and a later time lets it go on. End of file means that the node is gone: every process is killed, the
//! node's peers are told, and the directory of the sockets is removed.

use std::collections::BTreeMap;
use std::io::Read;
use std::os::fd::AsFd;
use std::path::Path;
use std::time::Duration;

use nbos_isolation::{Helper, lineage};
use nbos_mesh::Farewell;
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

use crate::process::kill_group;
use crate::sys::boot_time;

/// Attempts to remove the sockets, half a second in all: a killed process is gone long before.
const REMOVALS: u32 = 10;
const REMOVAL_PAUSE: Duration = Duration::from_millis(50);

/// The guard process itself: reads orders from `input` until its end. Blocking; returns when there is nothing left to guard.
pub fn run_guard<R: Read + AsFd>(mut input: R, sockets: &Path) -> std::io::Result<()> {
    let mut charges = Charges::default();
    let mut buffer = [0_u8; 4_096];
    let mut text = String::new();
    loop {
        let wait = charges.enforce().map_or(PollTimeout::NONE, |wait| {
            // The wait is rounded down to milliseconds.
            PollTimeout::try_from(wait + Duration::from_millis(1)).unwrap_or(PollTimeout::MAX)
        });
        match poll(&mut [PollFd::new(input.as_fd(), PollFlags::POLLIN)], wait) {
            Ok(0) | Err(Errno::EINTR) => continue,
            ready => ready?,
        };
        let read = input.read(&mut buffer)?;
        if read == 0 {
            charges.kill_all();
            charges.farewell.inspect(Farewell::send);
            remove(sockets);
            return Ok(());
        }
        text.push_str(&String::from_utf8_lossy(&buffer[..read]));
        while let Some(end) = text.find('\n') {
            let line: String = text.drain(..=end).collect();
            charges.obey(line.trim());
        }
    }
}

#[derive(Default)]
struct Charges {
    all: BTreeMap<u32, Charge>,
    farewell: Option<Farewell>,
}

/// A process that the guard watches.
#[derive(Default)]
struct Charge {
    /// Only the helper may signal an isolated process.
    helper: Option<Helper>,
    until: Option<Duration>,
    is_stopped: bool,
    /// The end of its time kills the process.
    is_fatal: bool,
}

impl Charges {
    fn obey(&mut self, line: &str) {
        let (order, rest) = line.split_once(' ').unwrap_or((line, ""));
        if order == "farewell" {
            self.farewell = rest.parse().ok();
            return;
        }
        let (pid, rest) = rest.split_once(' ').unwrap_or((rest, ""));
        let Some(pid) = pid.parse::<i32>().ok().filter(|pid| *pid > 1).map(i32::cast_unsigned) else {
            return;
        };
        match order {
            "watch" => {
                self.all.entry(pid).or_default().helper = (!rest.is_empty()).then(|| Helper { socket: rest.into() })
            }
            "forget" => drop(self.all.remove(&pid)),
            "until" | "free" => {
                if let Some(charge) = self.all.get_mut(&pid) {
                    charge.until = rest.parse().ok().map(Duration::from_millis);
                    charge.is_fatal &= charge.until.is_some();
                }
            }
            "fatal" => self
                .all
                .get_mut(&pid)
                .into_iter()
                .for_each(|charge| charge.is_fatal = true),
            _ => {}
        }
    }

    /// Stops the processes whose time is over, and lets those go on that have time again. Returns how long it is until the next one is over.
    fn enforce(&mut self) -> Option<Duration> {
        let now = boot_time();
        for (pid, charge) in &mut self.all {
            let is_over = charge.until.is_some_and(|until| until <= now);
            if std::mem::replace(&mut charge.is_stopped, is_over) != is_over {
                charge.signal(*pid);
            }
        }
        let running = self.all.values().filter(|charge| !charge.is_stopped);
        let next = running.filter_map(|charge| charge.until).min()?;
        Some(next.saturating_sub(boot_time()))
    }

    /// The helper sees the node's connections close, and ends the isolated processes by itself.
    fn kill_all(&self) {
        let own = self.all.iter().filter(|(_, charge)| charge.helper.is_none());
        let own: Vec<u32> = own.map(|(pid, _)| *pid).collect();
        own.iter().for_each(|pid| kill_group(pid.cast_signed()));
        lineage::kill(&own);
    }
}

impl Charge {
    /// Errors mean that the process has ended, or its helper has, whose service manager ends its jobs.
    fn signal(&self, pid: u32) {
        let group = Pid::from_raw(pid.cast_signed());
        match (&self.helper, self.is_stopped) {
            (Some(helper), true) if self.is_fatal => drop(helper.kill(pid)),
            (None, true) if self.is_fatal => {
                kill_group(group.as_raw());
                lineage::kill(&[pid]);
            }
            (Some(helper), true) => drop(helper.pause(pid)),
            (Some(helper), false) => drop(helper.resume(pid)),
            (None, true) => {
                let _ = killpg(group, Signal::SIGSTOP);
                lineage::pause(pid);
            }
            (None, false) => {
                lineage::resume(pid);
                let _ = killpg(group, Signal::SIGCONT);
            }
        }
    }
}

/// Tried again while a process that was just killed still writes there. What stays is removed at the node's next start.
fn remove(sockets: &Path) {
    for _ in 0..REMOVALS {
        match std::fs::remove_dir_all(sockets) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => std::thread::sleep(REMOVAL_PAUSE),
            Ok(()) | Err(_) => return,
        }
    }
}
