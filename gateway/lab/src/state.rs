//! The state that the handlers of this crate share.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use nbos_mesh::Mesh;
use nbos_web::{Caller, ControlView, Error};
use parking_lot::Mutex;

use crate::LabFiles;
use crate::installed::Installed;
use crate::shell::Terminals;
use crate::user_shell::UserTerminals;

#[derive(Default)]
#[non_exhaustive]
pub struct Options {
    /// Without places, no pages are served.
    pub files: LabFiles,
    pub terminals: bool,
    /// The file browser offers to show files whose names begin with a dot.
    pub allow_hidden: bool,
    pub shell_wrapper: Option<crate::ShellWrapper>,
    /// The text in front of every path in a browser.
    pub prefix: String,
    /// The directory of the users' homes.
    pub homes: PathBuf,
    pub ping_interval: Duration,
    /// A WebSocket whose client is silent for so long is closed.
    pub pong_timeout: Duration,
}

/// A gateway's pages and terminals.
pub struct Lab {
    pub(crate) options: Options,
    pub(crate) control: ControlView,
    pub(crate) mesh: Mesh,
    /// The terminals by their users. Those of the cluster's token have no user.
    terminals: Mutex<BTreeMap<Option<String>, Arc<Terminals>>>,
    user_terminals: UserTerminals,
    found: OnceLock<Installed>,
}

impl Lab {
    pub fn new(options: Options, control: ControlView, mesh: Mesh) -> Self {
        Self {
            options,
            control,
            mesh,
            terminals: Mutex::default(),
            user_terminals: UserTerminals::Refused,
            found: OnceLock::new(),
        }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn with_user_terminals(self, user_terminals: UserTerminals) -> Self {
        Self { user_terminals, ..self }
    }

    pub fn is_served(&self) -> bool {
        !self.options.files.places.is_empty()
    }

    /// Blocks for some ten milliseconds the first time.
    pub(crate) fn installed(&self) -> Result<&Installed, Error> {
        if let Some(found) = self.found.get() {
            return Ok(found);
        }
        if !self.is_served() {
            return Err(Error::NoSuchPage(
                "JupyterLab, which this gateway does not serve".to_owned(),
            ));
        }
        let found = self.options.files.find().ok_or(Error::NoLab)?;
        Ok(self.found.get_or_init(|| found))
    }

    /// The shells of the cluster's token can read the cluster's secrets, so not even another token of the user `admin` finds them.
    pub(crate) fn terminals_for(&self, caller: &Caller) -> Result<Arc<Terminals>, Error> {
        let (is_allowed, key, user) = match caller.has_cluster_token() {
            true => (self.options.terminals, "terminals", None),
            false => (
                self.user_terminals == UserTerminals::Allowed,
                "user_terminals",
                Some(caller.name().to_owned()),
            ),
        };
        let terminals = is_allowed.then(|| Arc::clone(self.terminals.lock().entry(user).or_default()));
        terminals.ok_or_else(|| Error::Forbidden(format!("your terminals need `[gateway] {key} = true`")))
    }
}
