//! Records that a notebook or folder has another path: its kernels, sessions and packages follow in one step.

use std::time::Duration;

use nbos_protocol::{KernelId, KernelSpec, Level};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::error::Error;
use crate::handle::ControlHandle;
use crate::state::{Command, ControlState, Outcome};
use crate::wire::Request;

/// The format of a log entry that is a [`Relocation`].
pub(crate) const RELOCATION_FORMAT: u8 = 21;

/// A later change may hide this one, so the node's view is waited for only so long.
const SHOWN_WITHIN: Duration = Duration::from_secs(2);

/// All changes that one rename causes. Applying them twice does no harm.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Relocation {
    /// Kernels with their new directories and variables. The other fields of a spec do not count.
    pub kernels: Vec<(KernelId, KernelSpec)>,
    /// Changes of sessions and documents.
    pub commands: Vec<Command>,
}

impl Relocation {
    fn is_in(&self, state: &ControlState) -> bool {
        let has_spec = |(id, spec): &(KernelId, KernelSpec)| state.kernels.get(id).is_none_or(|it| it.spec == *spec);
        let has_effect = |command: &Command| match command {
            Command::ChangeSession { id, change } => state.sessions.get(id).is_none_or(|it| change.is_in(it)),
            Command::PutDocument { name, text, .. } => state.documents.get(name).is_some_and(|it| it.text == *text),
            _ => true,
        };
        self.kernels.iter().all(has_spec) && self.commands.iter().all(has_effect)
    }
}

impl ControlState {
    /// Kernels and sessions that have ended meanwhile are left out.
    pub(crate) fn relocate(&mut self, Relocation { kernels, commands }: Relocation) -> Outcome {
        for command in commands {
            self.apply_and_keep(command);
        }
        for (id, spec) in kernels {
            if let Some(record) = self.kernels.get_mut(&id) {
                (record.spec.path, record.spec.env) = (spec.path, spec.env);
                self.version += 1;
                // Followers get the whole state, because no command has this effect.
                self.history.restart();
            }
        }
        Outcome::Done
    }
}

impl ControlHandle {
    /// # Errors
    /// `NB0240` while a node is below [`Level::RULES`].
    pub async fn relocate(&self, relocation: Relocation, within: Duration) -> Result<(), Error> {
        if relocation == Relocation::default() {
            return Ok(());
        }
        let deadline = Instant::now() + within;
        self.reach(Level::RULES, within).await?;
        if let Outcome::Refused(refusal) = self.ask(&Request::Rename(relocation.clone()), deadline).await? {
            return Err(Error::Refused(refusal));
        }
        let shown = |state: &ControlState| relocation.is_in(state);
        let _ = self.seen(deadline.min(Instant::now() + SHOWN_WITHIN), shown).await;
        Ok(())
    }
}
