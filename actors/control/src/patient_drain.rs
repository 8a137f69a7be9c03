//! A patient drain waits for the running cells of its host, however long they take.

use std::time::Duration;

use nbos_protocol::{Level, NodeName};

use crate::facts::Fact;
use crate::{ControlHandle, ControlState, Error};

/// The treatment of a cell that still runs on a drained host after `[cells] drain_grace`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LongCells {
    Interrupted,
    Awaited,
}

impl LongCells {
    pub fn on(host: &NodeName, state: &ControlState) -> Self {
        match state.facts.awaiting_cells.get(host) {
            Some(_) => Self::Awaited,
            None => Self::Interrupted,
        }
    }

    /// Call it before the drain begins, and after it has ended.
    ///
    /// # Errors
    /// `NB0240` below [`Level::GAPS`], because older hosts do not know the mark.
    pub async fn choose(self, host: &NodeName, control: &ControlHandle, within: Duration) -> Result<(), Error> {
        let view = control.view();
        if !view.hosts.contains_key(host) || Self::on(host, &view) == self {
            return Ok(());
        }
        control.reach(Level::GAPS, within).await?;
        control
            .record(Fact::AwaitsCells(host.clone(), self == Self::Awaited), within)
            .await
    }
}
