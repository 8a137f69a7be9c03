//! The private environment: made once, found afterwards.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use super::error::Error;
use super::interpreter::Interpreter;
use super::lock::lock;
use super::requirements::Requirements;
use super::uv::Uv;
use super::{Progress, damage, unused};

/// The whole installation, downloads included: some 100 MB over a slow line.
pub(super) const INSTALL_WITHIN: Duration = Duration::from_secs(30 * 60);
/// Lines of pip's output that an error shows: its own messages end with the reason.
const SHOWN_LINES: usize = 12;
/// Written when everything else is on the disk: an environment without it is an interrupted one.
const MARKER: &str = "nbos-complete";

/// Where private environments live: `$XDG_CACHE_HOME/nbos` or `~/.cache/nbos`, shared by all clusters of the user; below the state
/// directory, in `below`, where there is no home that can be written to.
pub(super) fn cache_root(variable: &dyn Fn(&str) -> Option<OsString>, below: &Path) -> Result<PathBuf, Error> {
    if let Some(root) = cache_dir(variable)
        && is_writable(&root)
    {
        return Ok(root);
    }
    match fs::create_dir_all(below) {
        Ok(()) => Ok(below.to_path_buf()),
        Err(source) => Err(Error::Io {
            path: below.to_path_buf(),
            source,
        }),
    }
}

/// The user's own place for caches, whether it can be used or not.
pub(super) fn cache_dir(variable: &dyn Fn(&str) -> Option<OsString>) -> Option<PathBuf> {
    let absolute = |name: &str| variable(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let cache = absolute("XDG_CACHE_HOME").or_else(|| Some(absolute("HOME")?.join(".cache")))?;
    Some(cache.join("nbos"))
}

fn is_writable(dir: &Path) -> bool {
    fs::create_dir_all(dir).is_ok() && tempfile::tempfile_in(dir).is_ok()
}

/// The environment's interpreter. Made in place, since an environment cannot be moved, under a lock, with a marker at the end; `uv` gives the
/// uv that may do it.
pub(super) fn find_or_make(
    root: &Path,
    base: &Interpreter,
    uv: impl FnOnce() -> Option<Uv>,
    requirements: &Requirements,
    report: &mut dyn FnMut(Progress<'_>),
) -> Result<PathBuf, Error> {
    let dir = root.join(format!("python-{}", requirements.fingerprint(&base.identity())));
    let python = dir.join("bin/python");
    unused::take(&dir);
    if is_complete(&dir) {
        return Ok(python);
    }
    let io_error = |source| Error::Io {
        path: dir.clone(),
        source,
    };
    let _lock = lock(&dir.with_extension("lock"), report).map_err(io_error)?;
    if is_complete(&dir) {
        report(Progress::Done);
        return Ok(python);
    }
    clear(&dir)?;
    report(Progress::Creating {
        dir: &dir,
        direct_requirements: requirements.count(),
    });
    let deadline = Instant::now() + INSTALL_WITHIN;
    let list = requirements.text();
    let by_uv = uv().map(|uv| uv.make(&dir, &base.executable, &list, deadline, report));
    if let Some(Err(error)) = &by_uv {
        tracing::warn!(%error, "uv did not make the environment, trying it with pip");
        clear(&dir)?;
    }
    if !matches!(by_uv, Some(Ok(()))) {
        make(&dir, base, &list, deadline, report)?;
    }
    let seal = flush(&dir).and_then(|()| nbos_private::write(&dir.join(MARKER), b"complete\n"));
    seal.map_err(io_error)?;
    report(Progress::Done);
    Ok(python)
}

/// Removes what an interrupted installation has left.
fn clear(dir: &Path) -> Result<(), Error> {
    match fs::remove_dir_all(dir) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => Err(Error::Io {
            path: dir.to_path_buf(),
            source,
        }),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// The requirements of an environment lie in it.
pub(super) fn write_list(dir: &Path, list: &str) -> Result<PathBuf, Error> {
    let path = dir.join("requirements.txt");
    match fs::write(&path, list) {
        Ok(()) => Ok(path),
        Err(source) => Err(Error::Io { path, source }),
    }
}

/// The way that every Python can go: with its modules `venv` and `pip`.
fn make(
    dir: &Path,
    base: &Interpreter,
    list: &str,
    deadline: Instant,
    report: &mut dyn FnMut(Progress<'_>),
) -> Result<(), Error> {
    let mut venv = Command::new(&base.executable);
    venv.args(["-m", "venv"]).arg(dir);
    follow(venv, dir, deadline, &mut |_| {})?;

    let mut pip = pip_install(&dir.join("bin/python"));
    pip.arg("-r").arg(write_list(dir, list)?);
    follow(pip, dir, deadline, &mut |line| {
        if let Some(name) = line.trim_start().strip_prefix("Collecting ") {
            let end = name.find(|c: char| !c.is_ascii_alphanumeric() && !"-_.".contains(c));
            report(Progress::Collecting(&name[..end.unwrap_or(name.len())]));
        } else if line.starts_with("Installing collected packages") {
            report(Progress::Installing);
        }
    })
}

/// Installs packages for an interpreter into a directory outside it.
pub(super) fn install_into(
    dir: &Path,
    interpreter: &Path,
    packages: &[&str],
    report: &mut dyn FnMut(Progress<'_>),
) -> Result<(), Error> {
    report(Progress::Creating {
        dir,
        direct_requirements: packages.len(),
    });
    let mut pip = pip_install(interpreter);
    pip.args(["--no-deps", "--target"]).arg(dir).args(packages);
    follow(pip, dir, Instant::now() + INSTALL_WITHIN, &mut |_| {})?;
    report(Progress::Done);
    Ok(())
}

/// Brings everything of a directory's file system to the disk: pip writes thousands of files and waits for none.
pub(super) fn flush(dir: &Path) -> io::Result<()> {
    Ok(nix::unistd::syncfs(File::open(dir)?)?)
}

/// pip without questions, and with one line for each thing it does. Installing runs code of the packages, which needs no token.
pub(super) fn pip_install(interpreter: &Path) -> Command {
    let mut pip = Command::new(interpreter);
    pip.env_remove("NBOS_TOKEN");
    pip.args(["-m", "pip", "install", "--no-input", "--disable-pip-version-check"])
        .args(["--progress-bar", "off"]);
    pip
}

/// Complete and whole, and its interpreter still runs: the one it was made from may have been removed since.
fn is_complete(dir: &Path) -> bool {
    let runs = || {
        let mut python = Command::new(dir.join("bin/python"));
        python
            .args(["-I", "-S", "-c", ""])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        python.status().is_ok_and(|status| status.success())
    };
    if !dir.join(MARKER).is_file() || !runs() {
        return false;
    }
    match damage::find(dir) {
        Some(path) => {
            tracing::warn!(path = %path.display(), "a file of the Python environment lost its content, making the environment again");
            false
        }
        None => true,
    }
}

/// Runs a command to its end, giving each line it prints to `line`.
pub(super) fn follow(
    mut command: Command,
    dir: &Path,
    deadline: Instant,
    line: &mut dyn FnMut(&str),
) -> Result<(), Error> {
    let mut last = VecDeque::new();
    let failed = |why: String, last: VecDeque<String>| {
        let output = last
            .into_iter()
            .map(|line| format!("  {line}"))
            .collect::<Vec<_>>()
            .join("\n");
        Error::InstallFailed {
            dir: dir.to_path_buf(),
            why,
            output,
        }
    };
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command
        .spawn()
        .map_err(|error| failed(error.to_string(), VecDeque::new()))?;
    // Readers wait when we are slow, so the bound loses nothing.
    let (sender, lines) = sync_channel(64);
    if let Some(stdout) = child.stdout.take() {
        read_lines(stdout, sender.clone());
    }
    if let Some(stderr) = child.stderr.take() {
        read_lines(stderr, sender.clone());
    }
    drop(sender);
    loop {
        match lines.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            Ok(text) => {
                line(&text);
                if last.len() == SHOWN_LINES {
                    last.pop_front();
                }
                last.push_back(text);
            }
            Err(RecvTimeoutError::Disconnected) => break,
            Err(RecvTimeoutError::Timeout) => {
                let _ = child.kill();
                let _ = child.wait();
                return Err(failed(
                    format!("not done within {} min", INSTALL_WITHIN.as_secs() / 60),
                    last,
                ));
            }
        }
    }
    match child.wait() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(failed(status.to_string(), last)),
        Err(error) => Err(failed(error.to_string(), last)),
    }
}

fn read_lines(from: impl Read + Send + 'static, to: SyncSender<String>) {
    std::thread::spawn(move || {
        for line in BufReader::new(from).lines().map_while(Result::ok) {
            if to.send(line).is_err() {
                return;
            }
        }
    });
}

#[cfg(test)]
#[path = "venv_tests.rs"]
mod tests;
