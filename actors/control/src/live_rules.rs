//! The rules that count now on a node: those of its file, under those that commands have set.

use std::sync::Arc;

use nbos_protocol::rules::{Overrides, Rules};
use tokio::sync::watch;

use crate::state::ControlState;

/// Follows the control state and the node's file. Cheap to clone and to ask.
#[derive(Clone)]
pub struct LiveRules {
    view: watch::Receiver<Arc<ControlState>>,
    file: watch::Receiver<Rules>,
}

impl LiveRules {
    pub fn new(view: watch::Receiver<Arc<ControlState>>, file: watch::Receiver<Rules>) -> Self {
        Self { view, file }
    }

    /// The rules of a node whose file does not change.
    pub fn with_fixed_file(view: watch::Receiver<Arc<ControlState>>, file: Rules) -> Self {
        Self::new(view, watch::channel(file).1)
    }

    pub fn get(&self) -> Rules {
        self.overrides().over(&self.file.borrow())
    }

    /// The rules of this node's file alone.
    pub fn file(&self) -> Rules {
        self.file.borrow().clone()
    }

    /// The parts that commands have set.
    pub fn overrides(&self) -> Overrides {
        self.view.borrow().overrides()
    }

    /// Returns at the next change of the control state or of the file.
    pub async fn changed(&mut self) {
        tokio::select! {
            Ok(()) = self.view.changed() => {}
            Ok(()) = self.file.changed() => {}
            else => std::future::pending().await,
        }
    }
}
