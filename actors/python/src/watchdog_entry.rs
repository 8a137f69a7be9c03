//! The start of a guard process, in any program that contains this crate.
//!
//! A node starts its own program again as its guard. That may be an embedder's program, whose `main` knows nothing of guards. So the
//! loader calls [`enter_if_marked`] before `main`, and a process that carries the mark never reaches `main`.
#![allow(unsafe_code, reason = "a function that runs before `main` needs a link section")]

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;

use nix::libc;
use tokio::process::Command;

use crate::watchdog::run_guard;

/// The variable that marks a guard process. Its value is the directory of the node's sockets.
const MARK: &str = "NBOS_GUARD_OF";

// SAFETY: the section holds pointers to C functions, and this one needs nothing that `main` or another initialiser sets up. 101 is the
// first priority that programs may use, so the guard also skips the embedder's own initialisers.
#[used]
#[unsafe(link_section = ".init_array.00101")]
static BEFORE_MAIN: extern "C" fn() = enter_if_marked;

/// Makes the process that `command` starts a guard.
pub(crate) fn mark(command: &mut Command, sockets: &Path) -> io::Result<()> {
    // This process was started as a guard and still reached a node: each further copy would start another.
    if std::env::var_os(MARK).is_some() {
        return Err(io::Error::other(
            "nbos must be linked into the program itself, not into a library that the program loads later",
        ));
    }
    command.env(MARK, sockets);
    Ok(())
}

/// Guards a node whose orders come on standard input, until that ends.
pub fn guard_standard_input(sockets: &Path) -> io::Result<()> {
    // Not `Stdin` itself: it reads ahead, and the guard waits for the descriptor to become readable.
    let orders = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    run_guard(orders, sockets)
}

extern "C" fn enter_if_marked() {
    let Some(sockets) = std::env::var_os(MARK) else {
        return;
    };
    let outcome = serve(sockets).inspect_err(|error| eprintln!("the guard process failed: {error}"));
    // SAFETY: the call only ends the process. `exit` would also run finalisers whose initialisers have not run.
    unsafe { libc::_exit(outcome.is_err().into()) }
}

fn serve(sockets: OsString) -> io::Result<()> {
    // SAFETY: the call reads a number that the kernel gave to this process.
    if unsafe { libc::getauxval(libc::AT_SECURE) } != 0 {
        // A guard ends processes and removes a directory, which a caller must not do with the rights of a setuid program.
        return Err(io::Error::other("a setuid program cannot be a guard"));
    }
    // SAFETY: no handler is installed. Rust does the same before `main`, so that a write to a closed pipe is an error.
    unsafe { libc::signal(libc::SIGPIPE, libc::SIG_IGN) };
    guard_standard_input(Path::new(&sockets))
}
