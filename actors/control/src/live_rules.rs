//! The rules that count now on a node: those of its file, under those that commands have set.

use std::sync::{Arc, Mutex, PoisonError};

use nbos_protocol::rules::{Overrides, Rules};
use tokio::sync::watch;

use crate::state::ControlState;

/// Follows the control state and the node's file. Cheap to clone and to ask.
#[derive(Clone)]
pub struct LiveRules {
    view: watch::Receiver<Arc<ControlState>>,
    file: watch::Receiver<Rules>,
    parsed: Arc<Mutex<Parsed>>,
}

/// The last text that was read, so that a cell does not pay for reading it again.
#[derive(Default)]
struct Parsed {
    text: Arc<str>,
    overrides: Overrides,
}

impl LiveRules {
    pub fn new(view: watch::Receiver<Arc<ControlState>>, file: watch::Receiver<Rules>) -> Self {
        let parsed = Arc::default();
        Self { view, file, parsed }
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
        let text = self.view.borrow().rules_text().cloned();
        text.map(|text| self.parse(text)).unwrap_or_default()
    }

    /// Returns at the next change of the control state or of the file.
    pub async fn changed(&mut self) {
        tokio::select! {
            Ok(()) = self.view.changed() => {}
            Ok(()) = self.file.changed() => {}
            else => std::future::pending().await,
        }
    }

    pub(crate) fn parse(&self, text: Arc<str>) -> Overrides {
        let mut parsed = self.parsed.lock().unwrap_or_else(PoisonError::into_inner);
        if !Arc::ptr_eq(&parsed.text, &text) {
            let overrides = serde_json::from_str(&text).unwrap_or_else(|error| {
                tracing::error!(%error, "the cluster's settings cannot be read, those of cluster.toml count");
                Overrides::default()
            });
            *parsed = Parsed { text, overrides };
        }
        parsed.overrides.clone()
    }
}
