//! From a new process to one that answers: its sockets connected, its first reply seen on every one that matters.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use nbos_supervision::BackOff;
use tokio::net::{UnixListener, UnixStream};
use tokio_util::sync::CancellationToken;

use crate::buffers::Buffers;
use crate::connection::{ConnectionFile, Transport};
use crate::driver::ENDED_ON_PURPOSE;
use crate::guard_handle::Guard;
use crate::launch::{KernelEnv, Launcher};
use crate::process::Process;
use crate::process_dir::ProcessDir;
use crate::side::{self, Frame, SIDE};
use crate::sockets::Sockets;

/// Python that imports nothing of ours in this time is broken (a loaded two-core machine needs some seconds).
const START_WITHIN: Duration = Duration::from_secs(55);

/// A process that waits for its first cell does what it is told in a millisecond; a loaded machine takes some tens.
const BEGIN_WITHIN: Duration = Duration::from_secs(2);

/// The shim says hello when it can answer, so only the subscription is still on its way.
const NUDGES: BackOff = BackOff::from_millis(5, 80);

/// A process that answers.
pub(crate) struct Booted {
    pub(crate) process: Process,
    pub(crate) files: ConnectionFile,
    pub(crate) stream: UnixStream,
    pub(crate) sockets: Sockets,
    pub(crate) guard: Guard,
}

impl Booted {
    pub(crate) async fn end(self) {
        self.guard.end(self.process).await;
    }

    /// Tells a process that was started ahead for whom it is.
    ///
    /// # Errors
    /// What broke; the process is of no use any more.
    pub(crate) async fn begin(&mut self, given: &KernelEnv) -> Result<(), String> {
        let cwd: Option<PathBuf> = given.cwd.clone().filter(|cwd| cwd.is_dir());
        let told = async {
            side::begin(&mut self.stream, &given.env, cwd.as_deref()).await?;
            side::read(&mut self.stream, &Buffers::default()).await
        };
        match tokio::time::timeout(BEGIN_WITHIN, told).await {
            Ok(Ok(Frame::Begun)) => Ok(()),
            Ok(Ok(_)) => Err("it did not say that it has begun".to_owned()),
            Ok(Err(error)) => Err(self.files.dir.with_log(format!("its side channel broke: {error}"))),
            Err(_) => Err("it did not begin in time".to_owned()),
        }
    }
}

/// Starts a process and brings it to where it answers.
pub(crate) async fn boot(launcher: &Launcher, given: &KernelEnv, killed: &CancellationToken) -> Result<Booted, String> {
    let slot = tokio::select! {
        biased;
        () = launcher.guard.lost() => return Err("the host is stopping".to_owned()),
        slot = Arc::clone(&launcher.starts).acquire_owned() => slot.map_err(|_| "the host is stopping".to_owned())?,
        () = killed.cancelled() => return Err("it was ended before it started".to_owned()),
    };
    let files = ProcessDir::create(&launcher.python.socket_dir, launcher.enclosure.as_ref())
        .and_then(|dir| ConnectionFile::create(dir, "python3", Transport::Ipc))
        .map_err(|error| format!("its socket directory cannot be made: {error}"))?;
    let listener = files
        .dir
        .listen(SIDE)
        .map_err(|error| format!("its side socket cannot be made: {error}"))?;
    let mut process = launcher.launch(given, &files).await?;
    launcher.guard.watch_process(&process).await;
    let started = tokio::select! {
        started = tokio::time::timeout(START_WITHIN, connect(&listener, &files)) => match started {
            Ok(started) => started,
            Err(_) => Err(format!("it did not come up within {} s", START_WITHIN.as_secs())),
        },
        status = process.wait() => Err(format!("it ended while starting ({status})")),
        () = killed.cancelled() => Err(ENDED_ON_PURPOSE.to_owned()),
    };
    drop(slot);
    match started {
        Ok((stream, sockets)) => Ok(Booted {
            process,
            files,
            stream,
            sockets,
            guard: launcher.guard.clone(),
        }),
        Err(why) => {
            launcher.guard.end(process).await;
            Err(files.dir.with_log(why))
        }
    }
}

/// Waits for the child's hello, then connects.
async fn connect(listener: &UnixListener, files: &ConnectionFile) -> Result<(UnixStream, Sockets), String> {
    let broken = |error: &dyn std::fmt::Display| format!("its sockets cannot be used: {error}");
    let (mut stream, _) = listener.accept().await.map_err(|error| broken(&error))?;
    let first = side::read(&mut stream, &Buffers::default()).await;
    if !matches!(first.map_err(|error| broken(&error))?, Frame::Hello) {
        return Err("it did not say hello first".to_owned());
    }
    Ok((stream, Sockets::connect(files, NUDGES).await?))
}
