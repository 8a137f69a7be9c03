//! The state that the handlers of this crate share.

use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use nbos_mesh::Mesh;
use nbos_web::{Caller, ControlView, Error};

use crate::LabFiles;
use crate::installed::Installed;
use crate::shell::Terminals;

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
    terminals: Terminals,
    found: OnceLock<Installed>,
}

impl Lab {
    pub fn new(options: Options, control: ControlView, mesh: Mesh) -> Self {
        Self {
            options,
            control,
            mesh,
            terminals: Terminals::default(),
            found: OnceLock::new(),
        }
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

    /// A shell runs under the node's account and can read the cluster's secrets, so only the holder of the cluster's token gets one.
    pub(crate) fn terminals_for(&self, caller: &Caller) -> Result<&Terminals, Error> {
        let why = "terminals need `[gateway] terminals = true` and the cluster's own token";
        let terminals = (self.options.terminals && caller.has_cluster_token()).then_some(&self.terminals);
        terminals.ok_or_else(|| Error::Forbidden(why.to_owned()))
    }
}
