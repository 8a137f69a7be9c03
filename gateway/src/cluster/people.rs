//! Named tokens and shares.

use std::sync::Arc;
use std::time::Duration;

use nbos_control::internal::{Registrar, expired_tokens};
use nbos_control::{PeopleCommand, TokenHash, TokenRecord};
use nbos_protocol::internal::{ErrorCode, TokenRole};
use nbos_protocol::time::now_us;
use nbos_web::Error;

use super::kernels::VIEW_WITHIN;
use super::{CONTROL_WITHIN, Cluster};

/// A gateway without the control nodes honours named tokens this long: it would not hear that one is removed. The time hides the restart of
/// a node and a short outage of the network.
const TRUSTED_ALONE: Duration = Duration::from_secs(15);

/// The connections and terminals of an expired token last this much longer at most.
const EXPIRE_EVERY: Duration = Duration::from_secs(2);

impl Cluster {
    /// The loop that removes expired tokens, which ends all that they have opened. Requests do not depend on it.
    pub(crate) async fn expire_tokens(self: Arc<Self>) {
        loop {
            tokio::time::sleep(EXPIRE_EVERY).await;
            let expired = expired_tokens(&self.view(), now_us());
            if !expired.is_empty()
                && let Err(error) = self.change_people(PeopleCommand::RemoveTokens(expired)).await
            {
                tracing::debug!(%error, "expired tokens are not removed yet");
            }
        }
    }

    /// Waits a moment for a token that this node has not heard of yet.
    pub(crate) async fn token(&self, hash: &TokenHash) -> Result<Option<TokenRecord>, Error> {
        // Prometheus has to read on while the control nodes are away, because that is what it must report.
        let known = self.view().people.tokens.get(hash).cloned();
        if let Some(reader) = known.filter(|record| record.holder().1 == TokenRole::Metrics) {
            return Ok(Some(reader));
        }
        // An older view, as a node replays it at its start, may have a token that was removed.
        self.current_view().await?;
        if self.control.silence() >= TRUSTED_ALONE {
            return Err(not_checkable());
        }
        let mut states = self.watch();
        let _ = tokio::time::timeout(
            VIEW_WITHIN,
            states.wait_for(|state| state.people.tokens.contains_key(hash)),
        )
        .await;
        Ok(self.view().people.tokens.get(hash).cloned())
    }

    /// Returns when named tokens cannot be checked any more.
    pub(crate) async fn cut_off(&self) -> Error {
        while let Some(left) = TRUSTED_ALONE.checked_sub(self.control.silence()) {
            tokio::time::sleep(left).await;
        }
        not_checkable()
    }

    pub(crate) fn registrar<'a>(&'a self, user: &'a str) -> Registrar<'a> {
        Registrar {
            control: &self.control,
            user,
        }
    }

    pub(crate) async fn change_people(&self, command: PeopleCommand) -> Result<(), Error> {
        Ok(self.control.change_people(command, CONTROL_WITHIN).await?)
    }
}

fn not_checkable() -> Error {
    let why =
        "this gateway has lost the control nodes and cannot check named tokens; try again, or use another gateway";
    Error::Refused(ErrorCode::TokenNotCheckable.refusal(why))
}
