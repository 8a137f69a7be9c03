//! The state of one peer as this node sees it: when to dial, which connection counts, and whether the peer is alive. Pure.
//!
//! Time is a parameter (an offset on a monotonic clock), and so is randomness. Silence only ever makes a peer *suspected*, and so does a
//! refused connection. A peer is down when its process is known to have ended, when a new incarnation shows up, or when the suspicion has
//! lasted.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Incarnation, Options};

/// Whether a peer can be counted on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PeerState {
    /// The peer is linked and answers heartbeats.
    Up {
        /// The start of its process.
        incarnation: Incarnation,
    },
    /// The peer has been silent for longer than `suspect_after_ms`. It may come back with all its state.
    Suspected,
    /// The peer was never seen, has ended, or has been silent for longer than `down_after_ms`.
    Down,
}

/// Number of one connection; unique in this process.
pub(crate) type LinkId = u64;

/// When this process itself stood still for so long (SIGSTOP, a suspended machine), the peer's silence does not count. Ticks come every 100
/// to 300 ms; a busy machine delays them by tens of milliseconds.
const OWN_PAUSE: Duration = Duration::from_millis(600);
/// A closed connection counts as gone after this time, even if its end is not reported.
const CLOSE_DEADLINE: Duration = Duration::from_secs(1);
/// A session that is not ready after this time is closed. A working one is ready within milliseconds.
const OPEN_DEADLINE: Duration = Duration::from_secs(5);
/// Pause between probes of a peer that must dial this node and is not known to have ended.
const PROBE_EVERY: Duration = Duration::from_millis(300);
/// When a connection that lasted this long is lost, this node dials again at once.
const LASTING: Duration = Duration::from_secs(1);

/// Which of two nodes opens the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    /// This node dials, because its name is the larger one.
    Dials,
    /// The peer dials. After a loss, this node only checks whether the peer's process has ended.
    Accepts,
}

/// An event for the machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Event {
    /// Time has passed.
    Tick,
    /// The dial that was ordered has failed. `jitter` is random, 0 to 1000.
    DialFailed { failure: Failure, jitter: u32 },
    /// The probe that was ordered has ended.
    Probed { failure: Failure },
    /// The process of the last incarnation is said to have ended, by one who knows.
    Ended,
    /// A connection to or from the peer has passed the handshake.
    Authenticated { link: LinkId, incarnation: Incarnation },
    /// The session on the connection can carry messages.
    Ready { link: LinkId },
    /// The connection is gone.
    Gone { link: LinkId, jitter: u32 },
    /// At this time the peer answered a heartbeat, or showed otherwise that it gets this node's messages.
    Heard { at: Duration },
}

/// Why an attempt to connect failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The peer's process is known to have ended.
    Ended,
    /// Anything else, a refused connection included. It says nothing about the process.
    Other,
}

/// An order to the shell. Orders are carried out in sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    /// Connect, and report `Authenticated` or `DialFailed`.
    Dial,
    /// Check whether the process has ended, and report `Probed`.
    Probe,
    /// Start a session on this connection.
    Admit { link: LinkId },
    /// Drop this connection, which has no session.
    Discard { link: LinkId },
    /// End the session on this connection; `Gone` follows.
    Close { link: LinkId },
    /// Send a heartbeat.
    Ping { link: LinkId },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Opening,
    Ready,
    Closing,
}

#[derive(Debug, Clone, Copy)]
struct Current {
    link: LinkId,
    incarnation: Incarnation,
    stage: Stage,
    /// When the current stage began.
    since: Duration,
}

/// The state of one peer.
#[derive(Debug, Clone)]
pub(crate) struct Machine {
    side: Side,
    options: Options,
    state: PeerState,
    /// The last incarnation seen, also while the peer is suspected or down.
    incarnation: Option<Incarnation>,
    /// Whether the process of that incarnation is known to have ended.
    ended: bool,
    current: Option<Current>,
    /// A connection that has passed the handshake and waits for the current one to end.
    waiting: Option<(LinkId, Incarnation)>,
    dialing: bool,
    attempts: u32,
    next_dial: Duration,
    next_ping: Duration,
    next_probe: Duration,
    last_heard: Duration,
    last_tick: Duration,
}

impl Machine {
    pub(crate) fn new(side: Side, options: Options, now: Duration) -> Self {
        Self {
            side,
            options,
            state: PeerState::Down,
            incarnation: None,
            ended: false,
            current: None,
            waiting: None,
            dialing: false,
            attempts: 0,
            next_dial: now,
            next_ping: now,
            next_probe: now,
            last_heard: now,
            last_tick: now,
        }
    }

    /// The peer has said by which times it lives, and is judged by these options from now on.
    pub(crate) fn set_options(&mut self, options: Options) {
        self.options = options;
    }

    pub(crate) fn state(&self) -> PeerState {
        self.state
    }

    /// The peer's last incarnation that this node has seen.
    pub(crate) fn incarnation(&self) -> Option<Incarnation> {
        self.incarnation
    }

    /// Whether the process of that incarnation is known to have ended.
    pub(crate) fn has_ended(&self) -> bool {
        self.ended
    }

    /// Until when the machine needs no tick, if the peer answers and only the next heartbeat is due.
    pub(crate) fn calm_until(&self) -> Option<Duration> {
        let is_ready = self.current.is_some_and(|current| current.stage == Stage::Ready);
        let suspected = self.last_heard + Duration::from_millis(self.options.suspect_after_ms);
        (is_ready && matches!(self.state, PeerState::Up { .. }))
            .then(|| self.next_ping.min(suspected).min(self.last_tick + OWN_PAUSE / 2))
    }

    /// Heartbeats to all peers fall on the same moments, so that the node wakes once for them.
    fn ping_after(&self, now: Duration) -> Duration {
        let period = self.options.heartbeat_ms.max(1);
        Duration::from_millis((now.as_millis() as u64 / period + 1) * period)
    }

    /// Takes an event and returns the orders that follow. `now` never goes backwards.
    pub(crate) fn step(&mut self, now: Duration, event: Event) -> Vec<Action> {
        match event {
            Event::Tick => self.tick(now),
            Event::DialFailed { failure, jitter } => {
                self.dialing = false;
                self.learn(failure);
                self.back_off(now, jitter);
                Vec::new()
            }
            Event::Probed { failure } => {
                self.learn(failure);
                Vec::new()
            }
            Event::Ended => {
                (self.state, self.ended) = (PeerState::Down, true);
                let open = self.current.as_mut().filter(|current| current.stage != Stage::Closing);
                open.map(|current| close(current, now)).into_iter().collect()
            }
            Event::Authenticated { link, incarnation } => self.authenticated(now, link, incarnation),
            Event::Ready { link } => self.ready(now, link),
            Event::Gone { link, jitter } => self.gone(now, link, jitter),
            Event::Heard { at } => {
                self.last_heard = self.last_heard.max(at.min(now));
                self.recover(now);
                Vec::new()
            }
        }
    }

    fn learn(&mut self, failure: Failure) {
        if failure == Failure::Ended && self.current.is_none() && self.waiting.is_none() {
            self.state = PeerState::Down;
            self.ended = true;
        }
    }

    /// Half of each pause is fixed and half is random, so that nodes do not dial in step. A peer that was there a moment ago is dialed as
    /// often as it would get heartbeats, so that a link that is cut for less time than a suspicion takes does no harm.
    fn back_off(&mut self, now: Duration, jitter: u32) {
        let most = match self.state {
            PeerState::Down => self.options.redial_max_ms,
            PeerState::Up { .. } | PeerState::Suspected => self.options.redial_max_ms.min(self.options.heartbeat_ms),
        };
        let pause = nbos_supervision::BackOff::from_millis(self.options.redial_first_ms, most).pause(self.attempts);
        self.attempts = self.attempts.saturating_add(1);
        self.next_dial = now + pause / 2 + pause / 2 * jitter.min(1000) / 1000;
    }

    fn authenticated(&mut self, now: Duration, link: LinkId, incarnation: Incarnation) -> Vec<Action> {
        self.dialing = false;
        if self.incarnation != Some(incarnation) {
            self.incarnation = Some(incarnation);
            self.ended = false;
            self.state = PeerState::Down;
        }
        let mut actions = Vec::new();
        if let Some((older, _)) = self.waiting.take() {
            actions.push(Action::Discard { link: older });
        }
        // The newest connection counts, because the peer opened it after it had given up the older one.
        match &mut self.current {
            Some(current) => {
                self.waiting = Some((link, incarnation));
                if current.stage != Stage::Closing {
                    actions.push(close(current, now));
                }
            }
            None => actions.push(self.admit(now, link, incarnation)),
        }
        actions
    }

    fn admit(&mut self, now: Duration, link: LinkId, incarnation: Incarnation) -> Action {
        self.current = Some(Current {
            link,
            incarnation,
            stage: Stage::Opening,
            since: now,
        });
        Action::Admit { link }
    }

    fn ready(&mut self, now: Duration, link: LinkId) -> Vec<Action> {
        match &mut self.current {
            Some(current) if current.link == link && current.stage == Stage::Opening => {
                current.stage = Stage::Ready;
                current.since = now;
                self.last_heard = now;
                self.next_ping = now + Duration::from_millis(self.options.heartbeat_ms);
                self.state = PeerState::Up {
                    incarnation: current.incarnation,
                };
                vec![Action::Ping { link }]
            }
            Some(_) | None => Vec::new(),
        }
    }

    fn gone(&mut self, now: Duration, link: LinkId, jitter: u32) -> Vec<Action> {
        let Some(current) = self.current.filter(|current| current.link == link) else {
            return Vec::new();
        };
        self.current = None;
        if let Some((link, incarnation)) = self.waiting.take() {
            return vec![self.admit(now, link, incarnation)];
        }
        let lived = current.stage != Stage::Opening && now.saturating_sub(current.since) >= LASTING;
        match self.side {
            Side::Accepts => {
                self.next_probe = now + PROBE_EVERY;
                vec![Action::Probe]
            }
            Side::Dials if lived || self.attempts == 0 => {
                self.attempts = if lived { 0 } else { 1 };
                self.dialing = true;
                vec![Action::Dial]
            }
            Side::Dials => {
                self.back_off(now, jitter);
                Vec::new()
            }
        }
    }

    fn recover(&mut self, now: Duration) {
        let silent = now.saturating_sub(self.last_heard) >= Duration::from_millis(self.options.suspect_after_ms);
        match self.current {
            Some(current) if current.stage == Stage::Ready && self.state == PeerState::Suspected && !silent => {
                self.state = PeerState::Up {
                    incarnation: current.incarnation,
                };
            }
            Some(_) | None => {}
        }
    }

    fn tick(&mut self, now: Duration) -> Vec<Action> {
        let gap = now.saturating_sub(self.last_tick);
        self.last_tick = now;
        if gap >= OWN_PAUSE {
            self.last_heard = (self.last_heard + gap).min(now);
        }
        let mut actions = self.tick_connection(now);
        actions.extend(self.tick_liveness(now));
        actions
    }

    fn tick_connection(&mut self, now: Duration) -> Vec<Action> {
        match &mut self.current {
            Some(current) => {
                let lasted = now.saturating_sub(current.since);
                let link = current.link;
                match current.stage {
                    Stage::Opening if lasted >= OPEN_DEADLINE => vec![close(current, now)],
                    Stage::Closing if lasted >= CLOSE_DEADLINE => self.gone(now, link, 1000),
                    Stage::Ready if now >= self.next_ping => {
                        self.next_ping = self.ping_after(now);
                        vec![Action::Ping { link }]
                    }
                    Stage::Opening | Stage::Closing | Stage::Ready => Vec::new(),
                }
            }
            None if self.side == Side::Dials && !self.dialing && now >= self.next_dial => {
                self.dialing = true;
                vec![Action::Dial]
            }
            None => Vec::new(),
        }
    }

    fn tick_liveness(&mut self, now: Duration) -> Vec<Action> {
        let silence = now.saturating_sub(self.last_heard);
        let is_up = matches!(self.state, PeerState::Up { .. });
        if is_up && silence >= Duration::from_millis(self.options.suspect_after_ms) {
            self.state = PeerState::Suspected;
        }
        if self.state == PeerState::Suspected && silence >= Duration::from_millis(self.options.down_after_ms) {
            self.state = PeerState::Down;
            if let Some(current) = self.current.as_mut().filter(|current| current.stage == Stage::Ready) {
                return vec![close(current, now)];
            }
        }
        let unsure = self.current.is_none() && self.state != PeerState::Down;
        if unsure && self.side == Side::Accepts && now >= self.next_probe {
            self.next_probe = now + PROBE_EVERY;
            return vec![Action::Probe];
        }
        Vec::new()
    }
}

fn close(current: &mut Current, now: Duration) -> Action {
    current.stage = Stage::Closing;
    current.since = now;
    Action::Close { link: current.link }
}

#[cfg(test)]
#[path = "peer_tests.rs"]
mod tests;
