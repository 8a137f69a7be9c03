//! The wish that a process should end, however it is expressed.

use std::io::Read;

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

/// Fires once, for every clone: SIGTERM, SIGINT, or the end of the parent. A stop that has fired gently can still be hurried.
#[derive(Clone, Debug)]
pub struct Stop {
    fired: watch::Receiver<Option<Haste>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Haste {
    /// Running cells get their grace time.
    Gentle,
    AtOnce,
}

/// Fires a [`Stop`] from inside the program; dropping it fires nothing.
#[derive(Clone, Debug)]
pub struct StopHandle {
    fired: watch::Sender<Option<Haste>>,
}

impl Stop {
    /// One that only its handle fires.
    pub fn manual() -> (StopHandle, Self) {
        let (sender, receiver) = watch::channel(None);
        (StopHandle { fired: sender }, Self { fired: receiver })
    }

    /// Fires gently at the first SIGTERM or SIGINT, and is hurried by the second. Must be called inside a tokio runtime.
    pub fn on_signals() -> std::io::Result<(StopHandle, Self)> {
        let (handle, stop) = Self::manual();
        for kind in [SignalKind::terminate(), SignalKind::interrupt()] {
            let mut signals = signal(kind)?;
            let handle = handle.clone();
            // The task ends with the last clone of the stop.
            nbos_supervision::spawn(async move {
                loop {
                    tokio::select! {
                        Some(()) = signals.recv() => {}
                        () = handle.fired.closed() => return,
                    }
                    if handle.fired.borrow().is_some() {
                        handle.fire();
                    } else {
                        handle.fire_gently();
                    }
                }
            });
        }
        Ok((handle, stop))
    }

    pub fn has_fired(&self) -> bool {
        self.fired.borrow().is_some()
    }

    /// Returns when it has fired; never, when its handles are gone without firing.
    pub async fn wait(&self) {
        self.wait_for(Haste::Gentle).await;
    }

    /// Returns when running cells are not to be waited for any more.
    pub async fn hurried(&self) {
        self.wait_for(Haste::AtOnce).await;
    }

    async fn wait_for(&self, haste: Haste) {
        let mut fired = self.fired.clone();
        if fired.wait_for(|fired| *fired >= Some(haste)).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

impl StopHandle {
    /// Stops at once, and cuts the cells that run.
    pub fn fire(&self) {
        self.fired.send_replace(Some(Haste::AtOnce));
    }

    /// Stops when running cells have ended or have had their grace time.
    pub fn fire_gently(&self) {
        self.fired
            .send_modify(|fired| *fired = (*fired).max(Some(Haste::Gentle)));
    }

    /// Fires at the end of standard input. The parent holds the other end of the pipe, so this is the one sign of its death that
    /// `kill -9` cannot suppress. A thread of its own: a blocked read cannot be cancelled, and must not hold up a runtime.
    pub fn fire_at_stdin_eof(&self) {
        let handle = self.clone();
        std::thread::spawn(move || {
            let mut scratch = [0; 64];
            let mut stdin = std::io::stdin();
            loop {
                match stdin.read(&mut scratch) {
                    Ok(0) => break,
                    Ok(_) => {}
                    Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                    Err(_) => break,
                }
            }
            handle.fire();
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn every_clone_sees_it() {
        let (handle, stop) = Stop::manual();
        let other = stop.clone();
        let waiting = nbos_supervision::spawn(async move { other.wait().await });
        assert!(!stop.has_fired());
        handle.fire();
        waiting.await.unwrap();
        stop.wait().await;
        assert!(stop.has_fired());
    }
}
