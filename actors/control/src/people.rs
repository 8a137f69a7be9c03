//! Named tokens, whose the sessions are, and with whom kernels are shared. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use nbos_protocol::internal::{ADMIN, ErrorCode, TokenRole};
use nbos_protocol::users::{Access, Limit, UserRole};
use nbos_protocol::{KernelId, Refusal};
use serde::{Deserialize, Serialize};

use crate::state::{ControlState, KernelRecord, Outcome, SessionRecord, no_kernel, refused};

/// Every node holds these, so each has a bound: tokens of a cluster, users of one kernel, sessions of one user.
pub(crate) const MAX_TOKENS: usize = 10_000;
const MAX_SHARES: usize = 512;
const MAX_SESSIONS: usize = 1_024;

/// BLAKE3 of a token. Tokens are 256 random bits, so a fast hash is as good as a slow one.
pub type TokenHash = [u8; 32];

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct People {
    pub tokens: BTreeMap<TokenHash, TokenRecord>,
    pub shares: BTreeMap<KernelId, BTreeMap<String, Access>>,
    /// By the session's id. A session that is missing here is the admin's.
    session_owners: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRecord {
    pub user: String,
    pub role: UserRole,
    /// Unix time, microseconds.
    pub created_us: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeopleCommand {
    AddToken {
        hash: TokenHash,
        record: TokenRecord,
    },
    RemoveTokens(Vec<TokenHash>),
    /// Without an access the share ends, and the user's sessions of the kernel with it.
    Share {
        kernel: KernelId,
        user: String,
        access: Option<Access>,
    },
    PutSession {
        owner: String,
        session: SessionRecord,
    },
}

impl PeopleCommand {
    /// Whether a state shows what the command does.
    pub(crate) fn is_in(&self, state: &ControlState) -> bool {
        let people = &state.people;
        match self {
            Self::AddToken { hash, .. } => people.tokens.contains_key(hash),
            Self::RemoveTokens(hashes) => hashes.iter().all(|hash| !people.tokens.contains_key(hash)),
            Self::Share { kernel, user, access } => people.share(kernel, user) == *access,
            Self::PutSession { session, .. } => state.sessions.contains_key(&session.id),
        }
    }
}

impl TokenRecord {
    /// The token's user and role.
    #[doc(hidden)]
    pub fn holder(&self) -> (&str, TokenRole) {
        TokenRole::of_listed(&self.user, self.role)
    }
}

impl People {
    fn share(&self, kernel: &KernelId, user: &str) -> Option<Access> {
        self.shares.get(kernel)?.get(user).copied()
    }
}

impl ControlState {
    /// What a user may do with a kernel as its owner or by a share; roles are the gateway's matter.
    pub fn access(&self, kernel: &KernelRecord, user: &str) -> Option<Access> {
        if kernel.spec.owner() == user {
            return Some(Access::Own);
        }
        self.people.share(&kernel.id, user)
    }

    pub fn owner_of(&self, session: &SessionRecord) -> &str {
        self.people
            .session_owners
            .get(&session.id)
            .map_or(ADMIN, String::as_str)
    }

    pub fn sessions_of<'a>(&'a self, user: &'a str) -> impl Iterator<Item = &'a SessionRecord> {
        self.sessions
            .values()
            .filter(move |session| self.owner_of(session) == user)
    }

    /// The kernels that count against a limit.
    pub fn kernels_under(&self, limit: &Limit) -> u64 {
        self.kernels
            .values()
            .filter(|kernel| limit.covers(&kernel.spec.person()))
            .count() as u64
    }

    /// Why this kernel cannot be one more. A repeated request for a kernel that is there passes.
    pub fn one_too_many(&self, id: KernelId, limits: &[Limit]) -> Option<Refusal> {
        let mut used = limits.iter().map(|limit| (limit, self.kernels_under(limit)));
        let (limit, used) = used.find(|(limit, used)| *used >= limit.most)?;
        let why = format!("Resource Limit: {} run already; shut one down first", limit.share(used));
        (!self.kernels.contains_key(&id)).then(|| ErrorCode::LimitReached.refusal(why))
    }

    pub(crate) fn change_people(&mut self, command: PeopleCommand) -> Outcome {
        let full =
            |most: usize, what: &str| refused(ErrorCode::LimitReached, format!("there are {most} {what} already"));
        if command.is_in(self) {
            return Outcome::Done;
        }
        match command {
            PeopleCommand::AddToken { .. } if self.people.tokens.len() >= MAX_TOKENS => {
                return full(MAX_TOKENS, "tokens");
            }
            PeopleCommand::AddToken { hash, record } => {
                Arc::make_mut(&mut self.people).tokens.insert(hash, record);
            }
            PeopleCommand::RemoveTokens(hashes) => self.remove_tokens(hashes),
            PeopleCommand::Share { kernel, .. }
            | PeopleCommand::PutSession {
                session: SessionRecord { kernel, .. },
                ..
            } if !self.kernels.contains_key(&kernel) => {
                return no_kernel(kernel);
            }
            PeopleCommand::Share {
                kernel,
                user,
                access: Some(access),
            } => {
                let shares = Arc::make_mut(&mut self.people).shares.entry(kernel).or_default();
                if shares.len() >= MAX_SHARES && !shares.contains_key(&user) {
                    return full(MAX_SHARES, "users of this kernel");
                }
                shares.insert(user, access);
            }
            PeopleCommand::Share {
                kernel,
                user,
                access: None,
            } => {
                let people = Arc::make_mut(&mut self.people);
                people.shares.entry(kernel).or_default().remove(&user);
                self.sessions
                    .retain(|id, session| session.kernel != kernel || people.session_owners.get(id) != Some(&user));
                self.tidy_people();
            }
            PeopleCommand::PutSession { owner, session } => {
                if owner != ADMIN {
                    if self.sessions_of(&owner).count() >= MAX_SESSIONS {
                        return full(MAX_SESSIONS, "sessions of this user");
                    }
                    Arc::make_mut(&mut self.people)
                        .session_owners
                        .insert(session.id.clone(), owner);
                }
                self.sessions.insert(session.id.clone(), session);
            }
        }
        Outcome::Done
    }

    /// Forgets the shares of deleted kernels and the owners of deleted sessions.
    pub(crate) fn tidy_people(&mut self) {
        let people = Arc::make_mut(&mut self.people);
        people
            .shares
            .retain(|kernel, users| !users.is_empty() && self.kernels.contains_key(kernel));
        people.session_owners.retain(|id, _| self.sessions.contains_key(id));
    }
}

#[cfg(test)]
mod tests {
    use nbos_protocol::KernelSpec;
    use nbos_protocol::users::Resource;

    use super::*;
    use crate::Command;

    fn cluster() -> ControlState {
        let mut state = ControlState::default();
        state.apply(Command::RegisterHost {
            host: "h1".into(),
            incarnation: 1,
            gpus: 0,
        });
        state
    }

    /// Each owner may have one kernel.
    fn create(state: &mut ControlState, id: KernelId, owner: &str) -> Outcome {
        let spec = KernelSpec {
            env: [(KernelSpec::OWNER.to_owned(), owner.to_owned())].into(),
            ..KernelSpec::default()
        };
        let limits = vec![Limit {
            resource: Resource::Kernels,
            most: 1,
            users: vec![owner.to_owned()],
            group: None,
        }];
        let create = Box::new(Command::CreateKernel {
            id,
            spec,
            hosts: vec!["h1".into()],
            at_us: 1,
        });
        state.apply(Command::CreateWithin { id, limits, create })
    }

    #[test]
    fn a_limit_stops_its_owner_alone_and_not_a_repeated_request() {
        let (mut state, id) = (cluster(), KernelId::random());
        assert!(matches!(create(&mut state, id, "ada"), Outcome::Kernel(_)));
        assert!(matches!(create(&mut state, id, "ada"), Outcome::Kernel(_)));
        let second = create(&mut state, KernelId::random(), "ada");
        assert!(matches!(second, Outcome::Refused(why) if why.message.contains("1 of the 1 kernels of user ada")));
        assert!(matches!(
            create(&mut state, KernelId::random(), "bob"),
            Outcome::Kernel(_)
        ));
    }

    #[test]
    fn shares_and_their_sessions_leave_nothing_behind() {
        let (mut state, kernel) = (cluster(), KernelId::random());
        create(&mut state, kernel, "ada");
        let share = |user: &str, access| {
            Command::People(PeopleCommand::Share {
                kernel,
                user: user.to_owned(),
                access,
            })
        };
        for user in ["bob", "carl"] {
            state.apply(share(user, Some(Access::Read)));
            let (path, name, kind) = Default::default();
            let session = SessionRecord {
                id: user.to_owned(),
                path,
                name,
                kind,
                kernel,
            };
            state.apply(Command::People(PeopleCommand::PutSession {
                owner: user.to_owned(),
                session,
            }));
        }
        state.apply(share("bob", None));
        let seen = ["bob", "carl"].map(|user| {
            (
                state.access(&state.kernels[&kernel], user),
                state.sessions_of(user).count(),
            )
        });
        assert_eq!(seen, [(None, 0), (Some(Access::Read), 1)]);
        state.apply(Command::DeleteKernel { id: kernel });
        assert_eq!(*state.people, People::default());
    }
}
