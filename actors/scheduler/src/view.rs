//! A node's view of the control state: its own replica's on a control node, a followed one elsewhere.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::handle::ControlHandle;
use crate::state::ControlState;

/// Pause after a control node did not answer.
const RETRY: Duration = Duration::from_millis(100);

/// How much of the control state a node follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Extent {
    Whole,
    /// A node without a gateway needs neither tokens nor users' settings, which are megabytes for hundreds of people.
    WithoutPeople,
}

impl Extent {
    pub(crate) fn of(self, state: &Arc<ControlState>) -> Arc<ControlState> {
        let mut state = Arc::clone(state);
        if self == Self::WithoutPeople {
            let less = Arc::make_mut(&mut state);
            less.people = Arc::default();
            less.documents.forget_users();
        }
        state
    }
}

/// Follows the control nodes as long as the node runs: `control` itself reads what is published.
pub(crate) async fn follow(control: ControlHandle, extent: Extent, publish: watch::Sender<Arc<ControlState>>) {
    loop {
        let version = publish.borrow().version;
        let asked = Instant::now();
        match control.newer(version, extent).await {
            Ok(Some(state)) => {
                publish.send_replace(state);
            }
            // An answer without news takes its time. After an answer that comes at once this node would ask again and again.
            Ok(None) if asked.elapsed() < RETRY => tokio::time::sleep(RETRY).await,
            Ok(None) => {}
            Err(error) => {
                tracing::debug!(%error, "control state not followed");
                tokio::time::sleep(RETRY).await;
            }
        }
    }
}
