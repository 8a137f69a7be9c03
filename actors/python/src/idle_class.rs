//! Linux counts a core as free while only a thread of its idle class runs there.
//!
//! A nice value is not enough for that. Linux then wakes the threads of torch on one core, where they spin for each other, and a training
//! takes several times as long.

use std::fs;

use nix::libc::{SCHED_IDLE, SCHED_OTHER};

use crate::sys::change_policy;

/// The main thread of a process is in the idle class until this is dropped. Leaving it needs the right to lower a nice value.
pub struct IdleClass(i32);

impl IdleClass {
    pub fn enter(pid: u32) -> Option<Self> {
        let pid = pid.try_into().ok()?;
        change_policy(pid, SCHED_OTHER, SCHED_IDLE).then(|| Self(pid))
    }
}

impl Drop for IdleClass {
    /// The threads and processes that were started meanwhile have inherited the class.
    fn drop(&mut self) {
        let mut processes = vec![self.0];
        while let Some(pid) = processes.pop() {
            // The main thread comes first, so that it passes the class on to no further one.
            change_policy(pid, SCHED_IDLE, SCHED_OTHER);
            for task in fs::read_dir(format!("/proc/{pid}/task"))
                .into_iter()
                .flatten()
                .flatten()
            {
                if let Ok(thread) = task.file_name().to_string_lossy().parse() {
                    change_policy(thread, SCHED_IDLE, SCHED_OTHER);
                }
                let children = fs::read_to_string(task.path().join("children")).unwrap_or_default();
                processes.extend(children.split_whitespace().flat_map(str::parse::<i32>));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::process::{Command, Stdio};

    use super::*;

    fn is_idle(pid: i32) -> bool {
        change_policy(pid, SCHED_IDLE, SCHED_IDLE)
    }

    #[test]
    fn a_process_that_was_started_in_the_idle_class_leaves_it_too() {
        if !nix::unistd::geteuid().is_root() {
            return println!("skipped: only root can leave the idle class");
        }
        let mut shell = Command::new("sh");
        shell.args(["-c", "read go; sh -c 'echo $$; read end'; true"]);
        let mut shell = shell
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("starts");
        let class = IdleClass::enter(shell.id()).expect("any process may enter");
        writeln!(shell.stdin.as_ref().expect("is piped")).expect("it reads");
        let line = BufReader::new(shell.stdout.take().expect("is piped")).lines().next();
        let both = [class.0, line.expect("it tells").expect("text").parse().expect("a pid")];
        assert_eq!(both.map(is_idle), [true; 2]);
        drop(class);
        assert_eq!(both.map(is_idle), [false; 2]);
        shell.wait().expect("it ends with its input");
    }
}
