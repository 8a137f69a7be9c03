//! The level `sandbox`: bubblewrap, run as the user, around what the level `user` has arranged.
//!
//! Process ids stay those of the machine, because the GPU driver and the node name processes by them; `/proc` shows the user's own alone.
//! The network stays, because notebooks fetch packages and data.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Seek, Write};
use std::os::fd::IntoRawFd;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus};

use rustix::fs::{MemfdFlags, memfd_create};

use super::mounts::TEMPORARY;
use crate::protocol::{Access, Start};

/// What programs need of the machine. With systemd, `/etc/resolv.conf` is a link into the last one.
const SYSTEM: [&str; 10] = [
    "/usr",
    "/bin",
    "/sbin",
    "/lib",
    "/lib32",
    "/lib64",
    "/etc",
    "/opt",
    "/sys",
    "/run/systemd/resolve",
];

pub(super) fn command(start: &Start) -> io::Result<Command> {
    let mut command = Command::new("bwrap");
    command.env("PATH", "/usr/local/bin:/usr/bin:/bin");
    command.args([
        "--unshare-user",
        "--disable-userns",
        "--unshare-ipc",
        "--unshare-uts",
        "--unshare-cgroup",
    ]);
    // An interrupt goes to the group of the program, and would end bubblewrap.
    command.args(["--new-session", "--dev", "/dev", "--bind", "/proc", "/proc"]);
    for dir in SYSTEM {
        command.args(["--ro-bind-try", dir, dir]);
    }
    for device in fs::read_dir("/dev")?.flatten() {
        if device.file_name().as_encoded_bytes().starts_with(b"nvidia") {
            command.arg("--dev-bind").args([device.path(), device.path()]);
        }
    }
    for dir in TEMPORARY {
        command.args(["--bind-try", dir, dir]);
    }
    // A mount that is read-only stays so.
    for (dir, _) in start.view.iter().filter(|(_, access)| **access != Access::Hidden) {
        command.arg("--bind").args([dir, dir]);
    }
    command.args(["--remount-ro", "/", "--chdir"]).arg(&start.cwd);
    command.arg("--args").arg(variables(start)?.into_raw_fd().to_string());
    command.arg("--").args(&start.argv);
    Ok(command)
}

/// Arguments that set the program's variables. In bubblewrap's own environment, `LD_PRELOAD` would run code outside of the sandbox; on its
/// command line, other accounts could read them.
fn variables(start: &Start) -> io::Result<File> {
    let mut file = File::from(memfd_create("variables", MemfdFlags::empty())?);
    for (name, value) in &start.env {
        for word in [OsStr::new("--setenv"), name, value] {
            // A zero inside of a word would begin another argument.
            file.write_all(std::ffi::CString::new(word.as_encoded_bytes())?.as_bytes_with_nul())?;
        }
    }
    file.rewind()?;
    Ok(file)
}

/// The wait status of the program: bubblewrap tells a signal as a shell does.
pub(super) fn status_of_program(wrapper: ExitStatus) -> i32 {
    match wrapper.code() {
        Some(code @ 129..=192) => code - 128,
        Some(_) | None => wrapper.into_raw(),
    }
}
