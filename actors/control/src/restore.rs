//! Copies the control state for a backup, and adds such a copy to the state of a new cluster.
//!
//! A restore consists of ordinary commands, so the new cluster keeps its own hosts, members and id.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use nbos_consensus::stored;
use nbos_mesh::internal::Extensible;
use nbos_protocol::internal::{CodedError, ErrorCode};
use nbos_protocol::{KernelId, Refusal};
use tokio::time::Instant;

use crate::command::ControlCommand;
use crate::error::Error;
use crate::facts::Fact;
use crate::handle::ControlHandle;
use crate::people::PeopleCommand;
use crate::standing::{Standing, UserFact};
use crate::state::ControlState;

/// The longest wait for one command. It hides an election.
const WITHIN: Duration = Duration::from_secs(8);

/// The control state in a backup.
pub struct Backup(pub(crate) ControlState);

impl Backup {
    /// # Errors
    /// NB0180, NB0181.
    pub fn read(bytes: &[u8]) -> Result<Self, CodedError> {
        ControlState::read(bytes).map(Self).map_err(|error| match error {
            stored::Unreadable::Format { .. } => ErrorCode::BackupNewer.error(format!(
                "the backup was made by a newer version of nbos than this cluster runs: {error}"
            )),
            stored::Unreadable::Bytes(_) => ErrorCode::BackupDamaged.error(format!("the backup is damaged: {error}")),
        })
    }

    /// The documents and standings that `state` lacks. They come before the kernels, which need their environments.
    pub fn documents(&self, state: &ControlState) -> Vec<ControlCommand> {
        let mut commands = Vec::new();
        for (name, kept) in self.0.documents.without_facts() {
            if state.documents.get(name).is_none() {
                let (name, text, at_us) = (name.to_owned(), Arc::clone(&kept.text), kept.changed_us);
                commands.push(ControlCommand::PutDocument { name, text, at_us });
            }
        }
        for (user, kept) in &self.0.facts.users {
            for (fact, at_us) in kept.0.changes() {
                let fact = Fact::User(user.clone(), fact);
                commands.extend((!state.facts.has(&fact, at_us)).then_some(ControlCommand::Record { at_us, fact }));
            }
        }
        commands
    }

    /// The shares and sessions of these kernels, as far as `state` has the kernels.
    pub fn sessions(&self, state: &ControlState, kernels: &BTreeSet<KernelId>) -> Vec<ControlCommand> {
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
    pub fn people(&self, state: &ControlState) -> Vec<ControlCommand> {
        let (mut given, mut own) = (Vec::new(), Vec::new());
        for (&hash, record) in &self.0.people.tokens {
            match Standing::of(&self.0, &record.user).terms(&hash) {
                None => given.push(PeopleCommand::AddToken {
                    hash,
                    record: record.clone(),
                }),
                // A backup may have been taken between the two steps of a block.
                Some(_) if Standing::of(state, &record.user).is_blocked() => {}
                Some(terms) => own.push(ControlCommand::Record {
                    at_us: record.created_us,
                    fact: Fact::User(record.user.clone(), UserFact::Token(hash, Extensible(terms.clone()))),
                }),
            }
        }
        let rules = self.0.facts.rules.clone().filter(|_| state.facts.rules.is_none());
        let rules = rules.map(|rules| ControlCommand::Record {
            at_us: 0,
            fact: Fact::Rules(rules.0),
        });
        rules
            .into_iter()
            .chain(missing(state, given.into_iter()))
            .chain(own)
            .collect()
    }
}

fn missing(
    state: &ControlState,
    commands: impl Iterator<Item = PeopleCommand>,
) -> impl Iterator<Item = ControlCommand> {
    commands
        .filter(|command| !command.is_in(state))
        .map(ControlCommand::People)
}

impl ControlState {
    /// Whether this backup has been restored here to its end.
    ///
    /// # Errors
    /// NB0184 when the cluster is in use, or is being filled from another backup.
    pub fn has_restored(&self, backup: &str) -> Result<bool, Refusal> {
        let names = |mark: &Option<String>| mark.as_deref() == Some(backup);
        let (kernels, tokens) = (self.kernels.len(), self.people.tokens.len());
        if names(&self.facts.restoring) || kernels + tokens == 0 {
            return Ok(names(&self.facts.restoring) && names(&self.facts.restored));
        }
        Err(ErrorCode::RestoreRefused.refusal(format!(
            "a backup is restored into a new cluster, and this one has {kernels} kernels and {tokens} named tokens"
        )))
    }
}

impl ControlHandle {
    /// The state with everything that was agreed before this call.
    pub async fn newest(&self) -> Result<Arc<ControlState>, Error> {
        self.catch_up(Instant::now() + WITHIN).await?;
        Ok(self.view())
    }

    pub async fn begin_restore(&self, backup: &str) -> Result<(), Error> {
        self.record(Fact::Restored(None), WITHIN).await?;
        self.record(Fact::Restoring(Some(backup.into())), WITHIN).await
    }

    /// Carries out commands of a [`Backup`].
    #[doc(hidden)]
    pub async fn change_each(&self, commands: Vec<ControlCommand>) -> Result<(), Error> {
        for command in commands {
            self.change(command, Instant::now() + WITHIN).await?;
        }
        self.newest().await.map(drop)
    }

    pub async fn end_restore(&self, backup: &str) -> Result<(), Error> {
        self.record(Fact::Restored(Some(backup.into())), WITHIN).await
    }
}
