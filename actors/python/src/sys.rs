//! The calls that Rust cannot check.
#![allow(unsafe_code)]

use std::io;
use std::os::fd::OwnedFd;

use nix::libc;
use tokio::io::unix::AsyncFd;

/// Waits for a process by its descriptor, which becomes readable when the process ends.
pub(crate) fn watched(process: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: an `OwnedFd` is a valid descriptor that only its owner closes, and it stays inside the `AsyncFd` until that goes.
    Ok(unsafe { AsyncFd::register(process) }?)
}

/// The most bytes of memory that a child has had which has ended and is not reaped yet. Only the raw call tells that and leaves the child
/// to be reaped: waitid(2).
pub(crate) fn peak_of_ended(child: u32) -> Option<u64> {
    let flags = libc::WEXITED | libc::WNOWAIT | libc::WNOHANG;
    // SAFETY: zeros are valid for both structures, and the call writes to them alone.
    let usage = unsafe {
        let (mut info, mut usage): (libc::siginfo_t, libc::rusage) = std::mem::zeroed();
        libc::syscall(
            libc::SYS_waitid,
            libc::P_PID,
            child,
            &raw mut info,
            flags,
            &raw mut usage,
        );
        usage
    };
    u64::try_from(usage.ru_maxrss)
        .ok()
        .filter(|kib| *kib > 0)
        .map(|kib| kib << 10)
}

/// Moves a thread from one policy of sched(7) to another. False if it has a third one, has ended, or may not change.
pub(crate) fn change_policy(thread: i32, from: libc::c_int, to: libc::c_int) -> bool {
    let priority: libc::c_int = 0;
    // SAFETY: Linux reads one `int` behind the pointer. The calls are raw because musl refuses to make them for a thread.
    unsafe {
        libc::syscall(libc::SYS_sched_getscheduler, thread) == libc::c_long::from(from)
            && libc::syscall(libc::SYS_sched_setscheduler, thread, to, &raw const priority) == 0
    }
}

/// The time since the machine started, with the time for which it was suspended. All its processes read the same.
pub(crate) fn boot_time() -> std::time::Duration {
    let mut time = nix::sys::time::TimeSpec::new(0, 0);
    // SAFETY: the pointer is to a `timespec` that lives for the call. Linux has had this clock since 2.6.39, so the call cannot fail.
    unsafe { nix::libc::clock_gettime(nix::libc::CLOCK_BOOTTIME, time.as_mut()) };
    time.into()
}
