//! uv makes private environments where it is on the `PATH`: what pip would make, several times as fast.
//!
//! Users configure pip, so uv is told what pip was told. Where that cannot be said, pip itself is to do it.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use super::Progress;
use super::error::Error;
use super::venv::follow;

const PIP_SETTINGS: &str = include_str!("pip_settings.py");

/// Settings of pip that change nothing in what is installed.
const HARMLESS: [&str; 12] = [
    "cache-dir",
    "default-timeout",
    "disable-pip-version-check",
    "no-cache-dir",
    "no-color",
    "no-input",
    "no-python-version-warning",
    "progress-bar",
    "quiet",
    "require-virtualenv",
    "retries",
    "timeout",
];

/// uv, told how to do what pip would do.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Uv {
    program: PathBuf,
    arguments: Vec<String>,
    /// File of certificates that servers are checked with.
    certificates: Option<String>,
}

impl Uv {
    /// The first one of a `PATH`, if it can be told all that pip was told. `python` is the interpreter whose pip would be used.
    pub(super) fn find(path: &OsStr, python: &Path) -> Option<Self> {
        let program = std::env::split_paths(path)
            .map(|dir| dir.join("uv"))
            .find(|program| program.is_file())?;
        let asked = Command::new(python)
            .args(["-c", PIP_SETTINGS])
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .output();
        let settings = asked.ok().filter(|output| output.status.success())?;
        match translated(&String::from_utf8_lossy(&settings.stdout)) {
            Ok((arguments, certificates)) => Some(Self {
                program,
                arguments,
                certificates,
            }),
            Err(setting) => {
                tracing::info!(
                    setting,
                    "pip has a setting that uv lacks, packages are installed with pip"
                );
                None
            }
        }
    }

    /// Makes an environment with the packages of a list, and with pip for its users.
    pub(super) fn make(
        &self,
        dir: &Path,
        python: &Path,
        list: &str,
        deadline: Instant,
        report: &mut dyn FnMut(Progress<'_>),
    ) -> Result<(), Error> {
        let mut venv = self.command("venv");
        venv.arg("--python").arg(python).arg(dir);
        follow(venv, dir, deadline, &mut |_| {})?;
        let file = super::venv::write_list(dir, list)?;
        let mut install = self.command("pip");
        install
            .args(["install", "--python"])
            .arg(dir.join("bin/python"))
            // As pip does: the best version of all indexes, and modules compiled once for all processes.
            .args(["--index-strategy", "unsafe-best-match", "--compile-bytecode"])
            .args(&self.arguments)
            .args(["pip", "-r"])
            .arg(file);
        follow(install, dir, deadline, &mut |line| {
            if let Some(what) = line.trim_start().strip_prefix("Downloading ") {
                report(Progress::Collecting(what.split(' ').next().unwrap_or(what)));
            } else if line.starts_with("Prepared ") {
                report(Progress::Installing);
            }
        })
    }

    /// uv's own files of configuration are of the projects that people work on. Installing runs code of the packages, which needs no token.
    fn command(&self, what: &str) -> Command {
        let mut uv = Command::new(&self.program);
        uv.args([what, "--no-config"]).env_remove("NBOS_TOKEN");
        if let Some(certificates) = &self.certificates {
            uv.env("SSL_CERT_FILE", certificates);
        }
        uv
    }
}

/// uv's arguments and its file of certificates for what `pip config list` prints; else the setting that uv does not have.
fn translated(settings: &str) -> Result<(Vec<String>, Option<String>), String> {
    // What the environment says comes before what is for installing, and that before what is for all of pip.
    let mut found: BTreeMap<&str, (u8, String)> = BTreeMap::new();
    for (name, value) in settings.lines().filter_map(|line| line.split_once('=')) {
        let Some((section, key)) = name.rsplit_once('.') else {
            continue;
        };
        let weight = match section {
            "global" => 0,
            "install" => 1,
            ":env:" => 2,
            _ => continue,
        };
        if found.get(key).is_none_or(|(before, _)| *before <= weight) {
            found.insert(key, (weight, unquoted(value)));
        }
    }
    let (mut arguments, mut certificates) = (Vec::new(), None);
    for (key, (_, value)) in found {
        let mut each = |option: &str| {
            for part in value.split_whitespace() {
                arguments.extend([option.to_owned(), part.to_owned()]);
            }
        };
        match key {
            "index-url" => each("--index-url"),
            "extra-index-url" => each("--extra-index-url"),
            "find-links" => each("--find-links"),
            "constraint" => each("--constraint"),
            "trusted-host" => each("--allow-insecure-host"),
            "no-index" if is_on(&value) => arguments.push("--no-index".to_owned()),
            "no-index" => {}
            "cert" => certificates = Some(value),
            key if HARMLESS.contains(&key) => {}
            _ => return Err(key.to_owned()),
        }
    }
    Ok((arguments, certificates))
}

fn is_on(value: &str) -> bool {
    matches!(value.to_ascii_lowercase().as_str(), "1" | "true" | "yes" | "on")
}

/// A text as Python writes it.
fn unquoted(text: &str) -> String {
    let inside = text.get(1..text.len().saturating_sub(1)).unwrap_or_default();
    inside.replace("\\n", "\n").replace("\\'", "'").replace("\\\\", "\\")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::python::interpreter::tests::script;

    #[test]
    fn uv_is_told_what_pip_was_told() {
        let settings = ":env:.cert='/etc/ca.crt'\n:env:.find-links='/opt/wheels /more'\n:env:.default-timeout='180'\n\
                        global.index-url='https://old.example'\ninstall.index-url='https://a.example/simple'\n\
                        global.extra-index-url='\\nhttps://b.example\\nhttps://c.example'\nglobal.no-index='false'\ndownload.pre='1'\n";
        let (arguments, certificates) = translated(settings).unwrap();
        assert_eq!(
            arguments.join(" "),
            "--extra-index-url https://b.example --extra-index-url https://c.example --find-links /opt/wheels --find-links /more \
             --index-url https://a.example/simple"
        );
        assert_eq!(certificates.as_deref(), Some("/etc/ca.crt"));
        assert_eq!(translated("install.no-binary=':all:'").unwrap_err(), "no-binary");
    }

    #[test]
    fn one_that_cannot_be_asked_about_pip_leaves_the_work_to_pip() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().as_os_str();
        let python = script(dir.path(), "python", "echo \"global.index-url='https://a.example'\"");
        assert_eq!(Uv::find(path, &python), None, "there is no uv");
        script(dir.path(), "uv", "exit 0");
        assert_eq!(
            Uv::find(path, &python).unwrap().arguments,
            ["--index-url", "https://a.example"]
        );
        let broken = script(dir.path(), "broken", "exit 1");
        assert_eq!(Uv::find(path, &broken), None);
    }
}
