//! A user's standing: whether they are blocked, which account of a provider has their name, and which of their logins have ended.
//!
//! Each fact is a document on the user's own shelves, so that no two changes overwrite each other, and every level and backup keeps them.

use std::collections::BTreeSet;
use std::time::Duration;

use nbos_protocol::Level;
use nbos_protocol::internal::ErrorCode;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::handle::ControlHandle;
use crate::state::ControlState;

/// The longest wait for one change. It hides an election.
const WITHIN: Duration = Duration::from_secs(8);

const BLOCKED: &str = "standing/blocked";
const GENERATION: &str = "standing/generation";
const SUBJECTS: &str = "subjects";
/// A full shelf forgets the oldest of some 1500 logins.
const ENDED: &str = "ended";

/// An account at a provider of OpenID Connect. Unlike a name, it never changes and is never given to another person.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subject {
    pub issuer: String,
    pub subject: String,
}

/// Reads the standing of one user. Pure.
#[derive(Clone, Copy)]
pub struct Standing<'a> {
    state: &'a ControlState,
    pub user: &'a str,
}

/// Changes the standing of one user. This node's view shows each change when it returns.
pub struct Registrar<'a> {
    pub control: &'a ControlHandle,
    pub user: &'a str,
}

impl<'a> Standing<'a> {
    pub fn of(state: &'a ControlState, user: &'a str) -> Self {
        Self { state, user }
    }

    /// The users who have a token, a kernel or a document, by name.
    pub fn all(state: &'a ControlState) -> impl Iterator<Item = Self> {
        let names = state
            .documents
            .all()
            .filter_map(|(name, _)| name.strip_prefix('~')?.split_once(':'));
        let mut users: BTreeSet<&str> = names.map(|(user, _)| user).collect();
        users.extend(state.people.tokens.values().map(|token| token.user.as_str()));
        users.extend(state.kernels.values().map(|kernel| kernel.spec.owner()));
        users.into_iter().map(move |user| Self { state, user })
    }

    pub fn is_blocked(self) -> bool {
        self.text(BLOCKED).is_some()
    }

    /// A text that changes when all logins and tickets of the user end. Each of them has the text of its own time.
    pub fn generation(self) -> &'a str {
        self.text(GENERATION).unwrap_or_default()
    }

    pub fn has_ended(self, login: &str) -> bool {
        self.text(&format!("{ENDED}/{login}")).is_some()
    }

    /// The accounts that claim the name. It belongs to an account only while that is the only one.
    pub fn subjects(self) -> Vec<Subject> {
        let shelf = document(self.user, SUBJECTS);
        let claims = self.state.documents.shelf(&shelf);
        claims
            .filter_map(|(_, it)| serde_json::from_str(&it.text).ok())
            .collect()
    }

    fn text(self, fact: &str) -> Option<&'a str> {
        Some(&self.state.documents.get(&document(self.user, fact))?.text)
    }
}

impl Registrar<'_> {
    /// # Errors
    /// `NB0240` while an older gateway would still let the user in.
    pub async fn block(&self) -> Result<(), Error> {
        self.control.reach(Level::GAPS, WITHIN).await?;
        self.put(BLOCKED, "").await?;
        self.end_all_logins().await
    }

    pub async fn unblock(&self) -> Result<(), Error> {
        self.delete(BLOCKED).await
    }

    pub async fn end_login(&self, login: &str) -> Result<(), Error> {
        self.put(&format!("{ENDED}/{login}"), "").await
    }

    /// Gives a free name to an account. Of two accounts that claim it at once, the later one in the log sees the other, and gives way.
    ///
    /// # Errors
    /// `NB0559` if the name belongs to another account.
    pub async fn claim(&self, subject: &Subject) -> Result<(), Error> {
        let is_theirs = || self.subjects() == std::slice::from_ref(subject);
        if self.subjects().is_empty() {
            self.put(&subject.fact(), &subject.text()).await?;
            if !is_theirs() {
                self.delete(&subject.fact()).await?;
            }
        }
        is_theirs().then_some(()).ok_or_else(|| {
            Error::Refused(ErrorCode::NameTaken.refusal(format!(
                "the name {} belongs to another account; ask an admin for a name, and tell them your subject {}",
                self.user, subject.subject
            )))
        })
    }

    /// Gives the name to this account, which loses any other name. Without an account the name becomes free.
    pub async fn bind(&self, subject: Option<&Subject>) -> Result<(), Error> {
        self.control.reach(Level::GAPS, WITHIN).await?;
        // The new claim comes first, so that the name is never free in between.
        if let Some(subject) = subject {
            self.put(&subject.fact(), &subject.text()).await?;
        }
        let (control, state) = (self.control, self.control.newest().await?);
        for standing in Standing::all(&state) {
            let user = standing.user;
            for claim in standing.subjects() {
                if (user == self.user) != (Some(&claim) == subject) {
                    let loser = Registrar { control, user };
                    loser.delete(&claim.fact()).await?;
                    loser.end_all_logins().await?;
                }
            }
        }
        Ok(())
    }

    fn subjects(&self) -> Vec<Subject> {
        Standing::of(&self.control.view(), self.user).subjects()
    }

    async fn end_all_logins(&self) -> Result<(), Error> {
        self.put(GENERATION, &uuid::Uuid::new_v4().simple().to_string()[..12])
            .await
    }

    async fn put(&self, fact: &str, text: &str) -> Result<(), Error> {
        self.control
            .put_document(document(self.user, fact), text.into(), WITHIN)
            .await
    }

    async fn delete(&self, fact: &str) -> Result<(), Error> {
        self.control.delete_document(document(self.user, fact), WITHIN).await
    }
}

impl Subject {
    fn text(&self) -> String {
        serde_json::to_string(self).expect("invariant: texts are JSON")
    }

    fn fact(&self) -> String {
        format!("{SUBJECTS}/{}", blake3::hash(self.text().as_bytes()))
    }
}

fn document(user: &str, fact: &str) -> String {
    format!("~{user}:{fact}")
}
