//! Join tokens. A token itself never travels: each side proves that it knows the token, for one TLS session. Pure.

use std::fmt;

use nbos_protocol::Refusal;
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::time::iso8601;
use serde::{Deserialize, Serialize};

use super::Roster;

/// Tokens that the roster has room for. Spent ones stay as long as there is room, so that their users hear what is wrong with them.
const MAX_TOKENS: usize = 100;

/// The key that a join token stands for.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JoinKey([u8; 32]);

/// Shows that one end of a TLS session knows a join token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JoinProof([u8; 32]);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct JoinToken {
    pub(super) key: JoinKey,
    /// Unix time, microseconds.
    pub(super) expires_us: u64,
    pub(super) uses_left: u32,
}

impl JoinKey {
    pub fn of(token: &str) -> Self {
        Self(blake3::derive_key("nbos 2026 join token", token.as_bytes()))
    }

    /// The proof of the machine that joins. `session` is known to the two ends of one TLS session only.
    pub fn applicants_proof(&self, session: &[u8]) -> JoinProof {
        self.prove(b"applicant", session)
    }

    /// The proof of the node that answers.
    pub fn clusters_proof(&self, session: &[u8]) -> JoinProof {
        self.prove(b"cluster", session)
    }

    /// The name by which admins know the token.
    pub(super) fn id(&self) -> String {
        blake3::keyed_hash(&self.0, b"id").to_hex()[..12].to_owned()
    }

    fn prove(&self, side: &[u8], session: &[u8]) -> JoinProof {
        JoinProof(blake3::keyed_hash(&self.0, &[side, session].concat()).into())
    }
}

impl fmt::Debug for JoinKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JoinKey(..)")
    }
}

impl JoinProof {
    /// Compares in constant time.
    pub fn matches(&self, other: &Self) -> bool {
        blake3::Hash::from(self.0) == other.0
    }
}

impl JoinToken {
    pub(super) fn use_once(&mut self, now_us: u64) -> Result<(), Refusal> {
        if self.uses_left == 0 {
            let why = "the join token is used up; make another one with `nbos join-token`";
            return Err(ErrorCode::JoinTokenUsedUp.refusal(why));
        }
        self.check_time(now_us)?;
        self.uses_left -= 1;
        Ok(())
    }

    pub(super) fn check_time(&self, now_us: u64) -> Result<(), Refusal> {
        if now_us < self.expires_us {
            return Ok(());
        }
        let end = iso8601(self.expires_us);
        let why = format!("the join token expired at {end}; make another one with `nbos join-token`");
        Err(ErrorCode::JoinTokenExpired.refusal(why))
    }
}

impl Roster {
    /// The key of the token that an applicant has proved to know.
    ///
    /// # Errors
    /// `NB0221`.
    pub fn key_for(&self, proof: &JoinProof, session: &[u8]) -> Result<JoinKey, Refusal> {
        Ok(self.tokens[self.place_of(proof, session)?].key.clone())
    }

    pub(super) fn place_of(&self, proof: &JoinProof, session: &[u8]) -> Result<usize, Refusal> {
        let is_proved = |token: &JoinToken| token.key.applicants_proof(session).matches(proof);
        self.tokens.iter().position(is_proved).ok_or_else(|| {
            ErrorCode::JoinTokenWrong.refusal("this cluster has no such join token; make one with `nbos join-token`")
        })
    }

    pub(super) fn add_token(&mut self, token: JoinToken, now_us: u64) -> Result<(), Refusal> {
        if self.tokens.iter().any(|known| known.key == token.key) {
            return Ok(());
        }
        if self.tokens.len() >= MAX_TOKENS {
            let is_spent = |token: &JoinToken| token.uses_left == 0 || token.expires_us <= now_us;
            let Some(oldest) = self.tokens.iter().position(is_spent) else {
                let why =
                    format!("the cluster has {MAX_TOKENS} unused join tokens; use one, or wait until one expires");
                return Err(ErrorCode::MemberNotAdded.refusal(why));
            };
            self.tokens.remove(oldest);
        }
        self.tokens.push(token);
        Ok(())
    }
}
