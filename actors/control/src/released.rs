//! Released items that working code no longer uses. They keep their paths and their behaviour.

#[doc(hidden)]
pub mod backup;
mod command;
mod facts;
mod formats;
#[cfg(test)]
mod tests;
#[doc(hidden)]
pub mod wire;

use std::time::Duration;

use nbos_protocol::internal::Coded;
use nbos_protocol::time::now_us;
use nbos_protocol::{Code, KernelId, KernelSpec};

use self::command::typed;
pub use self::command::{Command, Relocation};
pub use self::facts::ROSTER;
use crate::{ControlHandle, ControlState, Error, GpuModel, HostLoad, KernelRecord, Outcome, Roster};

impl Error {
    /// The stable code; its page is `docs/errors/CODE.md`.
    pub fn code(&self) -> Code {
        self.error_code().into()
    }
}

impl ControlState {
    /// Applies one committed command.
    pub fn apply(&mut self, command: Command) -> Outcome {
        self.execute(command.working())
    }

    /// None until the first leader has written it.
    pub fn roster(&self) -> Option<Roster> {
        self.membership().map(|it| Roster::clone(it))
    }
}

impl Roster {
    /// The command that stores it in place of the revision before it.
    pub fn command(&self) -> Command {
        Command::PutDocument {
            name: ROSTER.to_owned(),
            text: self.to_json().into(),
            at_us: now_us(),
        }
    }
}

impl ControlHandle {
    /// Places a kernel on distinct hosts. Asking twice with one id creates it once, so this asks again while the control leader is lost, the
    /// hosts of a cluster that has just started register, or one more host is on its way. On return this node's view holds the kernel.
    pub async fn create_kernel(&self, id: KernelId, spec: KernelSpec, within: Duration) -> Result<KernelRecord, Error> {
        self.place_kernel(id, typed(&spec).0, within).await
    }

    /// Creates a kernel of a kernelspec that is installed on hosts; it is not replicated. `NB0602` when no host can take it.
    pub async fn create_foreign(
        &self,
        id: KernelId,
        spec: KernelSpec,
        within: Duration,
    ) -> Result<KernelRecord, Error> {
        self.place_foreign(id, typed(&spec).0, within).await
    }

    /// # Errors
    /// `NB0240` while a node is below level 2.
    pub async fn relocate(&self, relocation: Relocation, within: Duration) -> Result<(), Error> {
        self.change_together(relocation.working().collect(), within).await
    }

    /// Carries out commands of a [`backup::Copy`].
    pub async fn restore(&self, commands: Vec<Command>) -> Result<(), Error> {
        self.change_each(commands.into_iter().map(Command::working).collect())
            .await
    }

    /// Tells the control nodes what this host has to give; again every second.
    pub fn report(&self, load: &HostLoad) {
        self.report_load(load.clone(), Vec::new());
    }

    /// As [`Self::report`], with each GPU that has not failed, for cells that ask for a model.
    pub fn report_with(&self, load: HostLoad, models: Vec<GpuModel>) {
        self.report_load(load, models);
    }
}
