//! The conditions on which a node takes new connections. They can change while it runs; open connections stay.

use nbos_protocol::Levels;

use crate::{Mesh, Secret};

impl Mesh {
    /// Replaces the secret. With `next`, peers that have either of the two can connect.
    pub fn set_secrets(&self, secret: Secret, next: Option<Secret>) {
        *self.0.secrets.lock() = (secret, next);
        // Subscribers that keep a farewell have to sign it again.
        self.0.status.send_modify(|_| {});
    }

    /// The levels at which this node works. A peer needs one of them.
    pub fn levels(&self) -> Levels {
        *self.0.levels.lock()
    }

    /// Sets [`Self::levels`], which are [`Levels::ALL`] at first.
    pub fn set_levels(&self, levels: Levels) {
        *self.0.levels.lock() = levels;
    }
}
