//! The start of a foreign kernel's process: its GPUs, its command line and its variables. The driver of `nbos-python` does the rest.

use std::collections::BTreeMap;
use std::future::pending;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nbos_protocol::InstalledKernel;
use nbos_python::{
    ConnectionFile, Driver, Enclosure, Guard, Options, Owner, Process, ProcessDir, Program, Sockets, Transport,
};
use nbos_supervision::BackOff;

use crate::gpus::{Held, Wanted};

/// Julia compiles for half a minute before it answers, on a machine with other work.
const START_WITHIN: Duration = Duration::from_secs(90);

/// Such a kernel may listen long before it answers, and then has to answer every question.
const NUDGES: BackOff = BackOff::from_millis(20, 1_000);

/// The arguments of one process.
pub(crate) struct Start {
    pub(crate) name: String,
    pub(crate) kernel: InstalledKernel,
    /// They have the variables of all kernels; those of the kernelspec come on top.
    pub(crate) options: Options,
    /// The kernel's own, which come last.
    pub(crate) own_env: BTreeMap<String, String>,
    pub(crate) cwd: Option<PathBuf>,
    /// GPUs that it has for as long as it lives.
    pub(crate) gpus: Option<Wanted>,
    pub(crate) guard: Guard,
    /// Where its private directory is made.
    pub(crate) below: PathBuf,
    pub(crate) owner: Owner,
}

/// Runs the process to its end; both results say why it ended.
pub(crate) async fn live(driver: Driver, start: Start) -> Result<String, String> {
    let held = match &start.gpus {
        Some(wanted) => {
            let leased = driver.unless_killed(wanted.lease()).await?;
            Some(leased.map_err(|refusal| format!("it got no GPUs: {refusal}"))?)
        }
        None => None,
    };
    let (file, process) = launch(&start, held.as_ref()).await?;
    start.guard.watch_process(&process).await;
    let connecting = async {
        let connected = tokio::time::timeout(START_WITHIN, Sockets::connect(&file, NUDGES)).await;
        connected.map_err(|_| format!("it did not answer within {} s", START_WITHIN.as_secs()))?
    };
    // The lease is renewed from now on, because a slow start takes longer than its term.
    let revoked = async {
        match &held {
            Some(held) => held.renew().await,
            None => pending().await,
        }
    };
    Ok(driver
        .run(process, &start.guard, &file.dir, connecting, pending(), revoked)
        .await)
}

async fn launch(start: &Start, held: Option<&Held>) -> Result<(ConnectionFile, Process), String> {
    let enclosure = start.options.is_isolated().then(|| enclosure(start)).transpose()?;
    // Not every kernel can use sockets in files, but an isolated one has to.
    let transport = enclosure.as_ref().map_or(Transport::Tcp, |_| Transport::Ipc);
    let file = ProcessDir::create(&start.below, enclosure.as_ref())
        .and_then(|dir| ConnectionFile::create(dir, &start.name, transport))
        .map_err(|error| format!("its connection file cannot be made: {error}"))?;
    let mut env = start.options.env.clone();
    env.extend(
        start
            .kernel
            .env
            .iter()
            .map(|(name, value)| (name.clone(), expanded(value))),
    );
    env.extend(start.own_env.clone());
    if let Some(held) = held {
        let uuids: Vec<&str> = held.lease.devices.iter().map(|device| device.uuid.as_str()).collect();
        env.extend(["CUDA_VISIBLE_DEVICES", "NBOS_GPUS"].map(|name| (name.to_owned(), uuids.join(","))));
    }
    let program = Program {
        argv: arguments(&start.kernel, &file.path)
            .into_iter()
            .map(Into::into)
            .collect(),
        env: env
            .into_iter()
            .map(|(name, value)| (name.into(), value.into()))
            .collect(),
        cwd: start.cwd.clone().filter(|cwd| cwd.is_dir()),
        store_has_credentials: start.options.store_has_credentials,
    };
    let process = Process::start(program, &file.dir, enclosure.as_ref()).await?;
    Ok((file, process))
}

/// The owner's enclosure, which shows the kernelspec and its program.
fn enclosure(start: &Start) -> Result<Arc<Enclosure>, String> {
    let mut enclosure = Enclosure::new(&start.options, &start.owner, &start.below)?;
    enclosure.show(Path::new(&start.kernel.dir));
    let program = &arguments(&start.kernel, Path::new(""))[0];
    let path = std::env::var_os("PATH").unwrap_or_default();
    // An absolute path takes the place of the directory that it is joined to.
    if let Some(program) = std::env::split_paths(&path)
        .map(|dir| dir.join(program))
        .find(|file| file.is_file())
    {
        enclosure.show_program(&program);
    }
    Ok(Arc::new(enclosure))
}

/// The command line, with what Jupyter fills in.
fn arguments(kernel: &InstalledKernel, file: &Path) -> Vec<String> {
    let file = file.display().to_string();
    let fill = |argument: &String| {
        argument
            .replace("{connection_file}", &file)
            .replace("{resource_dir}", &kernel.dir)
    };
    let mut argv: Vec<String> = kernel.argv.iter().map(fill).collect();
    // In a kernelspec `python` means the interpreter of the environment in which the kernelspec was installed.
    let prefix = Path::new(&kernel.dir).ancestors().nth(4);
    let own = prefix
        .map(|prefix| prefix.join("bin/python"))
        .filter(|own| own.is_file());
    if let Some(own) = own.filter(|_| matches!(argv[0].as_str(), "python" | "python3")) {
        argv[0] = own.display().to_string();
    }
    argv
}

/// `${NAME}` in a variable of a kernelspec stands for one of the node's.
fn expanded(value: &str) -> String {
    let mut text = String::new();
    let mut rest = value;
    while let Some((before, after)) = rest.split_once("${") {
        let Some((name, after)) = after.split_once('}') else {
            break;
        };
        // What the node keeps from user code is not to be had this way either.
        let known = (!name.starts_with("NBOS_")).then(|| std::env::var(name).ok()).flatten();
        text.push_str(before);
        text.push_str(&known.unwrap_or_else(|| format!("${{{name}}}")));
        rest = after;
    }
    text + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_line_is_filled_in_as_jupyter_does() {
        let dir = tempfile::tempdir().expect("a directory");
        let resources = dir.path().join("share/jupyter/kernels/bash");
        let kernel = InstalledKernel {
            argv: ["python", "-f", "{connection_file}", "--dir={resource_dir}"]
                .map(str::to_owned)
                .to_vec(),
            dir: resources.display().to_string(),
            ..InstalledKernel::default()
        };
        let file = Path::new("/run/c.json");
        let dir_argument = format!("--dir={}", resources.display());
        assert_eq!(arguments(&kernel, file), ["python", "-f", "/run/c.json", &dir_argument]);
        let own = dir.path().join("bin/python");
        std::fs::create_dir_all(dir.path().join("bin")).expect("a directory");
        std::fs::write(&own, "").expect("a file");
        assert_eq!(arguments(&kernel, file)[0], own.display().to_string());
    }

    #[test]
    fn variables_are_expanded_and_secrets_are_not() {
        let home = std::env::var("PATH").expect("a path");
        assert_eq!(expanded("/opt/r:${PATH}:x"), format!("/opt/r:{home}:x"));
        assert_eq!(expanded("${NBOS_TOKEN} ${open"), "${NBOS_TOKEN} ${open");
    }
}
