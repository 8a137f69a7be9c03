//! Accepts connections, has them prove that they know the secret, and refuses the others.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use nbos_protocol::internal::Coded;
use ractor::ActorRef;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::manager::Message;
use crate::probe;
use crate::shared::Shared;
use crate::{farewell, guest, handshake, tunnel};

/// Pause after a failed accept, which most likely means that no file descriptor is left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// At most one refused connection a second is logged. The others are counted.
const LOG_EVERY: Duration = Duration::from_secs(1);

/// Accepts for ever. Dropping the future ends the handshakes under way.
pub(crate) async fn run(shared: Arc<Shared>, listener: Arc<TcpListener>, manager: ActorRef<Message>) {
    let strangers = Arc::new(Semaphore::new(shared.options.max_unauthenticated));
    let log = Arc::new(parking_lot::Mutex::new(LogGate::default()));
    let mut tasks = JoinSet::new();
    loop {
        while tasks.try_join_next().is_some() {}
        let (stream, address) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "mesh port cannot accept");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let Ok(permit) = strangers.clone().try_acquire_owned() else {
            turn_away(&stream);
            report(&shared, &log, address, &handshake::Error::TooMany);
            continue;
        };
        let (shared, manager, log) = (shared.clone(), manager.clone(), log.clone());
        tasks.spawn(async move {
            let result = hear(&shared, stream).await;
            drop(permit);
            match result {
                Ok(Some(message)) => drop(manager.send_message(message)),
                Ok(None) => {}
                Err(error) => report(&shared, &log, address, &error),
            }
        });
    }
}

/// A connection is a peer's link or tunnel, brings the farewell of a peer that has ended, or comes from a guest or a probe.
async fn hear(shared: &Shared, mut stream: TcpStream) -> Result<Option<Message>, handshake::Error> {
    let within = shared.options.handshake();
    let error = match handshake::first_byte(shared, &stream).await {
        Ok(farewell::MARK) => match timeout(within, farewell::receive(&shared.secrets(), &mut stream)).await {
            Ok(Ok(incarnation)) => return Ok(Some(Message::Ended(incarnation))),
            Ok(Err(error)) => error,
            Err(_) => handshake::Error::TooLate,
        },
        Ok(guest::MARK) => {
            let received = timeout(within, guest::receive(shared, stream)).await;
            return received.unwrap_or(Err(handshake::Error::TooLate)).map(|()| None);
        }
        Ok(tunnel::MARK) => return tunnel::receive(shared, stream).await.map(|()| None),
        Ok(first) => {
            if first == probe::MARK {
                let answered = timeout(within, probe::answer(shared, &mut stream)).await;
                if matches!(answered, Ok(Ok(true))) {
                    return Ok(None);
                }
            }
            let proved = handshake::accept(shared, stream, handshake::LINK).await?;
            return Ok(Some(Message::Authenticated(Box::new(proved))));
        }
        Err(error) => error,
    };
    handshake::refuse(&mut stream, &error).await;
    Err(error)
}

/// Tries once to tell the stranger why it is refused, without waiting.
fn turn_away(stream: &TcpStream) {
    let line = handshake::Error::TooMany.line().unwrap_or_default();
    let _ = stream.try_write(line.as_bytes());
}

fn report(shared: &Shared, log: &parking_lot::Mutex<LogGate>, address: SocketAddr, error: &handshake::Error) {
    if matches!(error, handshake::Error::Closed) {
        tracing::debug!(%address, "mesh port was probed");
        return;
    }
    if let Some(unlogged) = log.lock().pass(shared.now()) {
        tracing::warn!(%address, code = %error.error_code(), %error, unlogged, "mesh connection refused");
    }
}

/// Lets one event pass in each interval, and counts the others.
#[derive(Debug, Default)]
pub(crate) struct LogGate {
    next: Duration,
    unlogged: u64,
}

impl LogGate {
    /// Whether the log takes this event; then the number of events that it left out since the last one.
    pub(crate) fn pass(&mut self, now: Duration) -> Option<u64> {
        if now < self.next {
            self.unlogged += 1;
            return None;
        }
        self.next = now + LOG_EVERY;
        Some(std::mem::take(&mut self.unlogged))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_an_interval() {
        let mut gate = LogGate::default();
        let second = Duration::from_secs(1);
        assert_eq!(gate.pass(second), Some(0));
        assert_eq!(gate.pass(second), None);
        assert_eq!(gate.pass(second), None);
        assert_eq!(gate.pass(2 * second), Some(2));
    }
}
