//! Named tokens and shares.

use nbos_scheduler::{PeopleCommand, TokenHash, TokenRecord};

use super::kernels::VIEW_WITHIN;
use super::{CONTROL_WITHIN, Cluster};
use crate::error::Error;

impl Cluster {
    /// Waits a moment for a token that this node has not heard of yet.
    pub(crate) async fn token(&self, hash: &TokenHash) -> Result<Option<TokenRecord>, Error> {
        // An older view, as a node replays it at its start, may have a token that was removed.
        self.current_view().await?;
        let mut states = self.watch();
        let _ = tokio::time::timeout(
            VIEW_WITHIN,
            states.wait_for(|state| state.people.tokens.contains_key(hash)),
        )
        .await;
        Ok(self.view().people.tokens.get(hash).cloned())
    }

    pub(crate) async fn change_people(&self, command: PeopleCommand) -> Result<(), Error> {
        Ok(self.control.change_people(command, CONTROL_WITHIN).await?)
    }
}
