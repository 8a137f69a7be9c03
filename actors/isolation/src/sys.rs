//! The calls that Rust cannot check.
#![allow(unsafe_code)]

use std::ffi::{CStr, CString};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::ptr::null;

use nix::errno::Errno;
use nix::libc;

/// The soft `RLIMIT_LOCKS` of a process of this account.
pub(crate) fn limit_of_locks(pid: u32) -> Option<u64> {
    let mut limit = libc::rlimit64 {
        rlim_cur: 0,
        rlim_max: 0,
    };
    // SAFETY: the call writes one `rlimit64`, and a null pointer asks for no change.
    let result = unsafe { libc::prlimit64(pid.cast_signed(), libc::RLIMIT_LOCKS, null(), &raw mut limit) };
    (result == 0).then_some(limit.rlim_cur)
}

/// A shell ignores these signals in what it starts in the background, and programs inherit that.
pub(crate) fn hear_signals() {
    for signal in [libc::SIGINT, libc::SIGQUIT, libc::SIGHUP] {
        // SAFETY: the default action runs no code of this process.
        unsafe { libc::signal(signal, libc::SIG_DFL) };
    }
}

/// Adds a filter of system calls to this thread: seccomp(2). Without the flag, Linux before 5.16 would also slow the thread down.
pub(crate) fn filter_calls(filter: &mut [libc::sock_filter]) -> io::Result<()> {
    let program = libc::sock_fprog {
        len: filter.len().try_into().map_err(io::Error::other)?,
        filter: filter.as_mut_ptr(),
    };
    let (mode, flag) = (libc::SECCOMP_SET_MODE_FILTER, libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW);
    // SAFETY: the call copies `program` and its `len` instructions, which outlive it.
    Errno::result(unsafe { libc::syscall(libc::SYS_seccomp, mode, flag, &raw const program) })?;
    Ok(())
}

pub(crate) fn in_new_user_namespace(command: &mut Command) -> &mut Command {
    // SAFETY: the closure makes one system call and allocates nothing.
    unsafe { command.pre_exec(|| Ok(Errno::result(libc::unshare(libc::CLONE_NEWUSER)).map(drop)?)) }
}

/// From now on no mount of this process shows on the machine.
pub(crate) fn unshare_mounts() -> io::Result<()> {
    // SAFETY: the call takes no pointer.
    Errno::result(unsafe { libc::unshare(libc::CLONE_NEWNS) })?;
    // SAFETY: a change of propagation reads the target alone, which is a C string.
    Errno::result(unsafe { libc::mount(null(), c"/".as_ptr(), null(), libc::MS_REC | libc::MS_SLAVE, null()) })?;
    Ok(())
}

/// Mounts a new file system that has no device.
pub(crate) fn mount(kind: &CStr, target: &Path, options: &str) -> io::Result<()> {
    let (target, options) = (CString::new(target.as_os_str().as_bytes())?, CString::new(options)?);
    let (kind, flags) = (kind.as_ptr(), libc::MS_NOSUID | libc::MS_NODEV);
    // SAFETY: all pointers are to C strings that outlive the call.
    Errno::result(unsafe { libc::mount(kind, target.as_ptr(), kind, flags, options.as_ptr().cast()) })?;
    Ok(())
}

/// A copy of the mounts at and below an open path, which is attached nowhere yet: open_tree(2).
pub(crate) fn clone_tree(source: &OwnedFd) -> io::Result<OwnedFd> {
    let flags =
        libc::OPEN_TREE_CLONE | libc::OPEN_TREE_CLOEXEC | (libc::AT_EMPTY_PATH | libc::AT_RECURSIVE).cast_unsigned();
    // SAFETY: the only pointer is to a C string.
    let tree = Errno::result(unsafe { libc::syscall(libc::SYS_open_tree, source.as_raw_fd(), c"".as_ptr(), flags) })?;
    // SAFETY: the call has returned a new descriptor, which nothing else owns.
    Ok(unsafe { OwnedFd::from_raw_fd(tree as i32) })
}

/// Sets `MOUNT_ATTR_…` on a tree, and shows its owners as a user namespace maps them: mount_setattr(2).
pub(crate) fn restrict(tree: &OwnedFd, attributes: u64, owners: Option<&OwnedFd>) -> io::Result<()> {
    let wanted = libc::mount_attr {
        attr_set: attributes | owners.map_or(0, |_| libc::MOUNT_ATTR_IDMAP),
        attr_clr: 0,
        propagation: 0,
        userns_fd: owners.map_or(0, |owners| owners.as_raw_fd() as u64),
    };
    let (tree, flags, size) = (
        tree.as_raw_fd(),
        libc::AT_EMPTY_PATH | libc::AT_RECURSIVE,
        size_of_val(&wanted),
    );
    // SAFETY: the call reads a C string and `size` bytes of `wanted`.
    Errno::result(unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            tree,
            c"".as_ptr(),
            flags,
            &raw const wanted,
            size,
        )
    })?;
    Ok(())
}

/// Puts a tree over an open path: move_mount(2).
pub(crate) fn attach(tree: &OwnedFd, target: &OwnedFd) -> io::Result<()> {
    let (empty, flags) = (
        c"".as_ptr(),
        libc::MOVE_MOUNT_F_EMPTY_PATH | libc::MOVE_MOUNT_T_EMPTY_PATH,
    );
    // SAFETY: both pointers are to a C string.
    Errno::result(unsafe {
        libc::syscall(
            libc::SYS_move_mount,
            tree.as_raw_fd(),
            empty,
            target.as_raw_fd(),
            empty,
            flags,
        )
    })?;
    Ok(())
}
