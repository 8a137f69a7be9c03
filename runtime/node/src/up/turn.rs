//! Starts on one machine find free ports one after the other.

use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::time::{Duration, Instant};

/// An abstract socket: it is seen by exactly those that share this machine's ports, and goes with its process however that ends.
const NAME: &str = "nbos-finds-ports";
/// Nodes listen a second after they were started. Beyond this the search goes on without a turn: at worst a node tells that its port is
/// taken.
const PATIENCE: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(20);

/// While it is held no other `nbos up` looks for free ports, and so none finds those that this one is about to use.
#[derive(Debug)]
pub struct Turn {
    _socket: UnixListener,
}

impl Turn {
    pub fn wait() -> Option<Self> {
        Self::wait_for(NAME, PATIENCE)
    }

    fn wait_for(name: &str, patience: Duration) -> Option<Self> {
        let address = SocketAddr::from_abstract_name(name).ok()?;
        let deadline = Instant::now() + patience;
        loop {
            match UnixListener::bind_addr(&address) {
                Ok(socket) => return Some(Self { _socket: socket }),
                Err(_) if Instant::now() >= deadline => return None,
                Err(_) => std::thread::sleep(POLL),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_at_a_time() {
        let name = format!("nbos-test-{}", std::process::id());
        let held = Turn::wait_for(&name, Duration::ZERO).unwrap();
        assert!(Turn::wait_for(&name, POLL).is_none());
        let next = std::thread::spawn(move || Turn::wait_for(&name, Duration::from_secs(20)));
        drop(held);
        assert!(next.join().unwrap().is_some());
    }
}
