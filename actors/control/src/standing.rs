//! A user's standing: whether they are blocked, which account of a provider has their name, and which of their logins have ended.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use nbos_mesh::internal::Extensible;
use nbos_protocol::Level;
use nbos_protocol::internal::ErrorCode;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::facts::Fact;
use crate::handle::ControlHandle;
use crate::own_tokens::Terms;
use crate::people::TokenHash;
use crate::state::ControlState;

/// The longest wait for one change. It hides an election.
const WITHIN: Duration = Duration::from_secs(8);

/// The ended logins that are remembered for each user. Older ones are forgotten.
const MAX_ENDED: usize = 1_500;

/// An account at a provider of OpenID Connect. Unlike a name, it never changes and is never given to another person.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Subject {
    pub issuer: String,
    pub subject: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UserFacts {
    is_blocked: bool,
    generation: String,
    subjects: BTreeSet<Subject>,
    /// The id of each ended login, with the time of its end.
    ended: BTreeMap<String, u64>,
    pub(crate) tokens: BTreeMap<TokenHash, Extensible<Terms>>,
}

/// Each change concerns one fact, so that two changes at once do not overwrite each other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UserFact {
    Blocked(bool),
    Generation(String),
    Claims(Subject, bool),
    Ended(String),
    Token(TokenHash, Extensible<Terms>),
    /// The groups of the newest login at a provider.
    Groups(Vec<String>),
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

impl UserFacts {
    pub(crate) fn set(&mut self, fact: UserFact, at_us: u64) {
        match fact {
            UserFact::Blocked(is_blocked) => self.is_blocked = is_blocked,
            UserFact::Generation(generation) => self.generation = generation,
            UserFact::Claims(subject, true) => _ = self.subjects.insert(subject),
            UserFact::Claims(subject, false) => _ = self.subjects.remove(&subject),
            UserFact::Token(hash, terms) => _ = self.tokens.insert(hash, terms),
            UserFact::Groups(groups) => {
                let of_logins = self.tokens.values_mut().filter(|terms| terms.0.maker.is_none());
                of_logins.for_each(|terms| terms.0.groups.clone_from(&groups));
            }
            UserFact::Ended(login) => {
                let ended_us = self.ended.entry(login).or_default();
                *ended_us = at_us.max(*ended_us);
                if self.ended.len() > MAX_ENDED
                    && let Some((oldest, _)) = self.ended.iter().min_by_key(|(_, at_us)| **at_us)
                {
                    self.ended.remove(&oldest.clone());
                }
            }
        }
    }

    /// The changes that lead here, each with its time where that counts. Tokens are restored with the other named tokens.
    pub(crate) fn changes(&self) -> impl Iterator<Item = (UserFact, u64)> {
        let claims = self.subjects.iter().map(|it| UserFact::Claims(it.clone(), true));
        let blocked = self.is_blocked.then_some(UserFact::Blocked(true));
        let generation = (!self.generation.is_empty()).then(|| UserFact::Generation(self.generation.clone()));
        let ended = self.ended.iter().map(|(id, at)| (UserFact::Ended(id.clone()), *at));
        claims.chain(blocked).chain(generation).map(|it| (it, 0)).chain(ended)
    }
}

impl<'a> Standing<'a> {
    pub fn of(state: &'a ControlState, user: &'a str) -> Self {
        Self { state, user }
    }

    /// The users who have a token, a kernel, a standing or a document, by name.
    pub fn all(state: &'a ControlState) -> impl Iterator<Item = Self> {
        let names = state
            .documents
            .all()
            .filter_map(|(name, _)| name.strip_prefix('~')?.split_once(':'));
        let mut users: BTreeSet<&str> = names.map(|(user, _)| user).collect();
        users.extend(state.facts.users.keys().map(String::as_str));
        users.extend(state.people.tokens.values().map(|token| token.user.as_str()));
        users.extend(state.kernels.values().map(|kernel| kernel.spec.owner()));
        users.into_iter().map(move |user| Self { state, user })
    }

    pub fn is_blocked(self) -> bool {
        self.facts().is_some_and(|it| it.is_blocked)
    }

    /// A text that changes when all logins and tickets of the user end. Each of them has the text of its own time.
    pub fn generation(self) -> &'a str {
        self.facts().map_or("", |it| &it.generation)
    }

    pub fn has_ended(self, login: &str) -> bool {
        self.facts().is_some_and(|it| it.ended.contains_key(login))
    }

    /// The accounts that claim the name. It belongs to an account only while that is the only one.
    pub fn subjects(self) -> Vec<Subject> {
        self.facts().iter().flat_map(|it| &it.subjects).cloned().collect()
    }

    /// The tokens that the user has made for themselves.
    pub fn tokens(self) -> impl Iterator<Item = (&'a TokenHash, &'a Terms)> {
        self.facts()
            .into_iter()
            .flat_map(|it| &it.tokens)
            .map(|(hash, terms)| (hash, &terms.0))
    }

    /// None for a token that an admin has given to the user.
    pub fn terms(self, token: &TokenHash) -> Option<&'a Terms> {
        Some(&self.facts()?.tokens.get(token)?.0)
    }

    fn facts(self) -> Option<&'a UserFacts> {
        Some(&self.state.facts.users.get(self.user)?.0)
    }
}

impl Registrar<'_> {
    /// # Errors
    /// `NB0240` while an older gateway would still let the user in.
    pub async fn block(&self) -> Result<(), Error> {
        self.control.reach(Level::GAPS, WITHIN).await?;
        self.record(UserFact::Blocked(true)).await?;
        self.end_all_logins().await
    }

    pub async fn unblock(&self) -> Result<(), Error> {
        self.record(UserFact::Blocked(false)).await
    }

    /// # Errors
    /// `NB0240` while an older gateway would take the token for ever.
    pub async fn add_token(&self, hash: TokenHash, terms: Terms) -> Result<(), Error> {
        self.record(UserFact::Token(hash, Extensible(terms))).await
    }

    /// Gives the groups of a new login to the tokens that earlier logins have made.
    pub async fn regroup(&self, groups: &[String]) -> Result<(), Error> {
        let state = self.control.view();
        let differ = Standing::of(&state, self.user)
            .tokens()
            .any(|(_, terms)| terms.maker.is_none() && terms.groups != groups);
        match differ {
            true => self.record(UserFact::Groups(groups.to_vec())).await,
            false => Ok(()),
        }
    }

    pub async fn end_login(&self, login: &str) -> Result<(), Error> {
        self.record(UserFact::Ended(login.to_owned())).await
    }

    /// Gives a free name to an account. Of two accounts that claim it at once, the later one in the log sees the other, and gives way.
    ///
    /// # Errors
    /// `NB0559` if the name belongs to another account.
    pub async fn claim(&self, subject: &Subject) -> Result<(), Error> {
        let is_theirs = || self.subjects() == std::slice::from_ref(subject);
        if self.subjects().is_empty() {
            self.record(UserFact::Claims(subject.clone(), true)).await?;
            if !is_theirs() {
                self.record(UserFact::Claims(subject.clone(), false)).await?;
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
            self.record(UserFact::Claims(subject.clone(), true)).await?;
        }
        let (control, state) = (self.control, self.control.newest().await?);
        for standing in Standing::all(&state) {
            let user = standing.user;
            for claim in standing.subjects() {
                if (user == self.user) != (Some(&claim) == subject) {
                    let loser = Registrar { control, user };
                    loser.record(UserFact::Claims(claim, false)).await?;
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
        let generation = uuid::Uuid::new_v4().simple().to_string()[..12].to_owned();
        self.record(UserFact::Generation(generation)).await
    }

    async fn record(&self, fact: UserFact) -> Result<(), Error> {
        self.control
            .record(Fact::User(self.user.to_owned(), fact), WITHIN)
            .await
    }
}
