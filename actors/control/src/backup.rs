//! Copies the control state for a backup, and adds such a copy to the state of a new cluster.
//!
//! A restore consists of ordinary commands, so the new cluster keeps its own hosts, members and id.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nbos_consensus::stored;
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{KernelId, Refusal};
use tokio::time::Instant;

use crate::error::Error;
use crate::handle::ControlHandle;
use crate::machine::{SNAPSHOT_FORMAT, read};
use crate::operation::RULES;
use crate::people::PeopleCommand;
use crate::state::{Command, ControlState};

/// The longest wait for one command. It hides an election.
const WITHIN: Duration = Duration::from_secs(8);

/// A document that is written only to learn when this node has all earlier changes.
const BARRIER: &str = "backup/barrier";

/// The documents that name the backup which is being restored, and the one that has been.
const RESTORING: &str = "backup/restoring";
const RESTORED: &str = "backup/restored";

/// The shelves whose documents are about the machines of one cluster.
const NOT_RESTORED: [&str; 5] = ["backup", "cluster", "facts", "operation", "paused"];

/// The control state in a backup.
pub struct Copy(ControlState);

impl Copy {
    /// # Errors
    /// NB0180, NB0181.
    pub fn read(bytes: &[u8]) -> Result<Self, Refusal> {
        read(bytes).map(Self).map_err(|error| match error {
            stored::Unreadable::Format { .. } => ErrorCode::BackupNewer.refusal(format!(
                "the backup was made by a newer version of nbos than this cluster runs: {error}"
            )),
            stored::Unreadable::Bytes(_) => ErrorCode::BackupDamaged.refusal(format!("the backup is damaged: {error}")),
        })
    }

    /// The documents that `state` lacks. They come before the kernels, which need their environments.
    pub fn documents(&self, state: &ControlState) -> Vec<Command> {
        let is_restored = |name: &str| !NOT_RESTORED.contains(&name.split('/').next().unwrap_or_default());
        self.put_documents(state, is_restored)
    }

    /// The shares and sessions of these kernels, as far as `state` has the kernels.
    pub fn sessions(&self, state: &ControlState, kernels: &BTreeSet<KernelId>) -> Vec<Command> {
        let is_meant = |kernel: &KernelId| kernels.contains(kernel) && state.kernels.contains_key(kernel);
        let shared = self.0.people.shares.iter().filter(|(kernel, _)| is_meant(kernel));
        let shares = shared.flat_map(|(kernel, users)| {
            users.iter().map(|(user, access)| PeopleCommand::Share {
                kernel: *kernel,
                user: user.clone(),
                access: Some(*access),
            })
        });
        // A notebook that has been opened with another kernel since keeps that one.
        let paths = state.sessions.values().map(|it| (state.owner_of(it), &it.path));
        let open: BTreeSet<_> = paths.collect();
        let sessions = self.0.sessions.values().filter(|session| is_meant(&session.kernel));
        let sessions = sessions.filter(|session| !open.contains(&(self.0.owner_of(session), &session.path)));
        let sessions = sessions.map(|session| PeopleCommand::PutSession {
            owner: self.0.owner_of(session).to_owned(),
            session: session.clone(),
        });
        missing(state, shares.chain(sessions)).collect()
    }

    /// The limits and prices that commands have set, and the named tokens. They come last, because they open the cluster to its users.
    pub fn people(&self, state: &ControlState) -> Vec<Command> {
        let tokens = self
            .0
            .people
            .tokens
            .iter()
            .map(|(hash, record)| PeopleCommand::AddToken {
                hash: *hash,
                record: record.clone(),
            });
        let mut commands = self.put_documents(state, |name| name == RULES);
        commands.extend(missing(state, tokens));
        commands
    }

    fn put_documents(&self, state: &ControlState, is_meant: impl Fn(&str) -> bool) -> Vec<Command> {
        let documents = self.0.documents.all();
        let lacking = documents.filter(|(name, _)| is_meant(name) && state.documents.get(name).is_none());
        let commands = lacking.map(|(name, document)| Command::PutDocument {
            name: name.to_owned(),
            text: Arc::clone(&document.text),
            at_us: document.changed_us,
        });
        commands.collect()
    }
}

fn missing(state: &ControlState, commands: impl Iterator<Item = PeopleCommand>) -> impl Iterator<Item = Command> {
    commands.filter(|command| !command.is_in(state)).map(Command::People)
}

impl ControlState {
    /// The bytes that [`Copy::read`] reads.
    pub fn copy(&self) -> Bytes {
        stored::encode(SNAPSHOT_FORMAT, self)
    }

    /// Whether this backup has been restored here to its end.
    ///
    /// # Errors
    /// NB0184 when the cluster is in use, or is being filled from another backup.
    pub fn has_restored(&self, backup: &str) -> Result<bool, Refusal> {
        let names = |document| self.documents.get(document).is_some_and(|it| *it.text == *backup);
        let (kernels, tokens) = (self.kernels.len(), self.people.tokens.len());
        if names(RESTORING) || kernels + tokens == 0 {
            return Ok(names(RESTORING) && names(RESTORED));
        }
        Err(ErrorCode::RestoreRefused.refusal(format!(
            "a backup is restored into a new cluster, and this one has {kernels} kernels and {tokens} named tokens"
        )))
    }
}

impl ControlHandle {
    /// The state with everything that was agreed before this call.
    pub async fn newest(&self) -> Result<Arc<ControlState>, Error> {
        let (text, deadline) = (uuid::Uuid::new_v4().to_string(), Instant::now() + WITHIN);
        self.put_document(BARRIER.to_owned(), text.as_str().into(), WITHIN)
            .await?;
        // The wait above compares times, which an earlier writer with a fast clock satisfies. After a later writer this one is in vain.
        let is_shown = |state: &ControlState| state.documents.get(BARRIER).is_some_and(|it| *it.text == *text);
        let _ = self.seen(deadline, is_shown).await;
        Ok(self.view())
    }

    pub async fn begin_restore(&self, backup: &str) -> Result<(), Error> {
        self.delete_document(RESTORED.to_owned(), WITHIN).await?;
        self.put_document(RESTORING.to_owned(), backup.into(), WITHIN).await
    }

    /// Carries out commands of a [`Copy`].
    pub async fn restore(&self, commands: Vec<Command>) -> Result<(), Error> {
        for command in commands {
            self.change(command, Instant::now() + WITHIN).await?;
        }
        self.newest().await.map(drop)
    }

    pub async fn end_restore(&self, backup: &str) -> Result<(), Error> {
        self.put_document(RESTORED.to_owned(), backup.into(), WITHIN).await
    }
}

#[cfg(test)]
mod tests {
    use nbos_protocol::KernelSpec;
    use nbos_protocol::users::{Access, UserRole};

    use super::*;
    use crate::people::TokenRecord;
    use crate::state::SessionRecord;

    fn cluster(host: &str, id: KernelId) -> ControlState {
        let mut state = ControlState::default();
        let (host, spec) = (nbos_mesh::NodeName::from(host), KernelSpec::default());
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
