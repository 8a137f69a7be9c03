//! The conditions on which a node takes new connections. They can change while it runs; open connections stay.

use nbos_protocol::Levels;

use crate::{Mesh, Secret, StartError, Tls, tls};

impl Tls {
    /// Reads the files as a node would.
    ///
    /// # Errors
    /// [`StartError::Tls`], [`StartError::Config`].
    pub fn check(&self) -> Result<(), StartError> {
        tls::load(self).map(drop)
    }
}

impl Mesh {
    /// Reads the files of `[mesh.tls]` again.
    ///
    /// # Errors
    /// [`StartError::Tls`]. The mesh keeps its certificates then.
    pub fn reload_tls(&self) -> Result<(), StartError> {
        if let Some(files) = &self.0.options.tls {
            let context = tls::load(files)?;
            *self.0.tls.lock() = Some(context);
        }
        Ok(())
    }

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
