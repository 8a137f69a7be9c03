//! Adds a backup of the control state to the state of a new cluster, with released commands.

use std::collections::BTreeSet;
use std::sync::Arc;

use nbos_protocol::{KernelId, Refusal};

use crate::command::ControlCommand;
use crate::restore::Backup;
use crate::{Command, ControlState};

/// The control state in a backup.
pub struct Copy(Backup);

impl Copy {
    /// # Errors
    /// NB0180, NB0181.
    pub fn read(bytes: &[u8]) -> Result<Self, Refusal> {
        Ok(Self(Backup::read(bytes)?))
    }

    /// The documents that `state` lacks. They come before the kernels, which need their environments.
    pub fn documents(&self, state: &ControlState) -> Vec<Command> {
        self.released(&self.0.documents(state))
    }

    /// The shares and sessions of these kernels, as far as `state` has the kernels.
    pub fn sessions(&self, state: &ControlState, kernels: &BTreeSet<KernelId>) -> Vec<Command> {
        self.released(&self.0.sessions(state, kernels))
    }

    /// The limits and prices that commands have set, and the named tokens. They come last, because they open the cluster to its users.
    pub fn people(&self, state: &ControlState) -> Vec<Command> {
        self.released(&self.0.people(state))
    }

    fn released(&self, commands: &[ControlCommand]) -> Vec<Command> {
        let mut commands: Vec<Command> = commands.iter().filter_map(Command::of).collect();
        for command in &mut commands {
            if let Command::PutDocument { name, text, at_us } = command
                && let Some(kept) = self.0.0.documents.get(name)
            {
                (*text, *at_us) = (Arc::clone(&kept.text), kept.changed_us);
            }
        }
        commands
    }
}

#[cfg(test)]
mod tests {
    use nbos_protocol::users::{Access, UserRole};

    use super::*;
    use crate::people::{PeopleCommand, TokenRecord};
    use crate::released::facts::{BARRIER, RULES};
    use crate::state::SessionRecord;

    fn cluster(host: &str, id: KernelId) -> ControlState {
        let mut state = ControlState::default();
        let (host, spec) = (nbos_mesh::NodeName::from(host), Arc::default());
        state.apply(Command::RegisterHost {
            host: host.clone(),
            incarnation: 1,
            gpus: 0,
        });
        state.create_kernel(id, spec, vec![host], 1);
        state
    }

    #[test]
    fn a_copy_brings_people_and_documents_once_and_nothing_about_machines() {
        let kernel = KernelId::random();
        let (mut old, mut new) = (cluster("old", kernel), cluster("new", kernel));
        for name in ["~ada:settings/theme", RULES, "paused/old", "operation/level-2", BARRIER] {
            old.put_document(name.to_owned(), "text".into(), 5);
        }
        let (user, access) = ("ada".to_owned(), Some(Access::Run));
        let record = TokenRecord {
            user: user.clone(),
            role: UserRole::User,
            created_us: 1,
        };
        let (id, path, name, kind) = Default::default();
        let session = SessionRecord {
            id,
            path,
            name,
            kind,
            kernel,
        };
        old.change_people(PeopleCommand::AddToken { hash: [7; 32], record });
        old.change_people(PeopleCommand::PutSession {
            owner: user.clone(),
            session,
        });
        old.change_people(PeopleCommand::Share { kernel, user, access });
        let copy = Copy::read(&old.copy()).unwrap();
        let commands = |state: &ControlState| {
            [
                copy.documents(state),
                copy.sessions(state, &[kernel].into()),
                copy.people(state),
            ]
            .concat()
        };
        for command in commands(&new) {
            new.apply(command);
        }
        assert_eq!((&new.people, &new.sessions), (&old.people, &old.sessions));
        let documents: Vec<&str> = new.documents.all().map(|(name, _)| name).collect();
        assert_eq!(documents, [RULES, "~ada:settings/theme"]);
        assert_eq!(commands(&new), []);
    }
}
