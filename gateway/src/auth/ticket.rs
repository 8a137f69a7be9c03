//! A ticket lets a browser use one port of one kernel, and nothing else. Pure.
//!
//! The pages of a web app have no login, so the ticket is part of their address. It is signed, so every gateway takes it and none stores it.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use nbos_control::{ControlState, KernelRecord};
use nbos_mesh::codec::{decode, to_bytes};
use nbos_protocol::KernelId;
use nbos_protocol::users::Access;
use nbos_web::{Caller, Proof, token_id};
use serde::{Deserialize, Serialize};

use super::Token;
use super::revocation::Tie;

const HOUR: u64 = 3_600;

/// A dashboard stays open through a night of training.
const VALID_HOURS: u64 = 24;
pub(super) const LONGEST: Duration = Duration::from_secs((VALID_HOURS + 1) * HOUR);

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ticket {
    kernel: KernelId,
    pub(crate) port: u16,
    user: String,
    is_admin: bool,
    /// The id of the named token with which the user came. The ticket ends with that token.
    token: Option<String>,
    /// Unix seconds.
    until: u64,
    /// The tie follows the other fields, from level 3 on. Older gateways cannot read it.
    #[serde(skip)]
    pub(crate) tie: Option<Tie>,
}

impl Ticket {
    /// The tickets of one hour are the same, so that a browser finds an app's files in its cache.
    pub(crate) fn new(caller: &Caller, kernel: KernelId, port: u16, now: u64) -> Self {
        let token = match &caller.proof {
            Proof::Named(hash) | Proof::Proxy(hash) => Some(token_id(hash)),
            _ => None,
        };
        Self {
            kernel,
            port,
            user: caller.name().to_owned(),
            is_admin: caller.is_admin,
            token,
            until: (now / HOUR + 1 + VALID_HOURS) * HOUR,
            tie: None,
        }
    }

    pub(crate) fn seal(&self, token: &Token) -> String {
        let body = match &self.tie {
            Some(tie) => to_bytes(&(self, tie)),
            None => to_bytes(self),
        };
        URL_SAFE_NO_PAD.encode([&signature(token, &body).as_bytes()[..], &body[..]].concat())
    }

    /// None for a text that this cluster has not signed with its present token, and for a ticket that is too old.
    pub(crate) fn open(text: &str, token: &Token, now: u64) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (shown, body) = bytes.split_first_chunk::<{ blake3::OUT_LEN }>()?;
        // Hashes are compared in constant time.
        if token.secret().is_empty() || signature(token, body) != *shown {
            return None;
        }
        let tied = decode::<(Self, Tie)>(body).map(|(ticket, tie)| Self {
            tie: Some(tie),
            ..ticket
        });
        tied.or_else(|_| decode(body)).ok().filter(|ticket| ticket.until > now)
    }

    /// The kernel, as long as the user may run cells in it.
    pub(crate) fn kernel<'a>(&self, state: &'a ControlState) -> Option<&'a KernelRecord> {
        let kernel = state.kernels.get(&self.kernel)?;
        let exists = |id: &String| state.people.tokens.keys().any(|hash| token_id(hash) == *id);
        let may_run = self.is_admin || state.access(kernel, &self.user) >= Some(Access::Run);
        let holds = |tie: &Tie| tie.holds(state, &self.user);
        let is_in = self.tie.as_ref().map_or_else(|| holds(&Tie::default()), holds);
        (is_in && may_run && self.token.as_ref().is_none_or(exists)).then_some(kernel)
    }
}

fn signature(token: &Token, body: &[u8]) -> blake3::Hash {
    let key = blake3::derive_key("nbos 2026 signature of a ticket", token.secret().as_bytes());
    blake3::keyed_hash(&key, body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_ends_after_a_day_and_with_the_clusters_token() {
        let person = nbos_protocol::users::Person {
            name: "ada".to_owned(),
            groups: Vec::new(),
        };
        let (token, caller) = (Token::new("one"), Caller::new(person, false, Proof::Hub, None));
        let ticket = Ticket::new(&caller, KernelId::random(), 6006, 0);
        let text = ticket.seal(&token);
        assert_eq!(Ticket::open(&text, &token, 24 * HOUR), Some(ticket));
        assert_eq!(Ticket::open(&text, &token, 25 * HOUR), None);
        assert_eq!(Ticket::open(&text, &Token::new("two"), 0), None);
    }
}
