//! Tokens that users make for themselves. Each is a named token with terms, and comes and goes with them in one step. Pure.

use std::sync::Arc;

use nbos_protocol::internal::{ADMIN, ErrorCode};
use nbos_protocol::users::UserRole;
use serde::{Deserialize, Serialize};

use crate::people::{MAX_TOKENS, TokenHash, TokenRecord};
use crate::standing::{Standing, UserFact};
use crate::state::{ControlState, Outcome, refused};

const MAX_OF_USER: usize = 20;

/// Users cannot take the last places, so an admin can always let a person in.
const KEPT_FOR_ADMINS: usize = 1_000;

/// The conditions of a user's own token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// Unix time, microseconds.
    pub expires_us: u64,
    pub note: String,
    /// The groups that the user's login has beside those of the configuration.
    pub groups: Vec<String>,
    /// The named token with which it was made, and with which it ends.
    pub maker: Option<TokenHash>,
}

/// The tokens whose time is over.
pub fn expired_tokens(state: &ControlState, now_us: u64) -> Vec<TokenHash> {
    state.own_tokens_where(|terms| terms.expires_us <= now_us)
}

impl ControlState {
    /// Brings the named tokens in line with a fact that is about to be set, or refuses the fact.
    pub(crate) fn prepare_tokens(&mut self, user: &str, fact: &UserFact, at_us: u64) -> Option<Outcome> {
        let (standing, named) = (Standing::of(self, user), &self.people.tokens);
        match fact {
            UserFact::Generation(new) if new != standing.generation() => {
                self.remove_tokens(standing.tokens().map(|(hash, _)| *hash).collect());
            }
            UserFact::Token(hash, terms) if !named.contains_key(hash) => {
                if standing.is_blocked() || terms.0.maker.is_some_and(|maker| !named.contains_key(&maker)) {
                    return Some(refused(ErrorCode::TokenUnknown, "your login has ended".to_owned()));
                }
                if standing.tokens().count() >= MAX_OF_USER {
                    return Some(refused(
                        ErrorCode::LimitReached,
                        format!("you have {MAX_OF_USER} tokens already; revoke one first"),
                    ));
                }
                if named.len() + KEPT_FOR_ADMINS >= MAX_TOKENS {
                    return Some(refused(
                        ErrorCode::LimitReached,
                        "the cluster has too many tokens".to_owned(),
                    ));
                }
                // A person may cease to be an admin while their token lasts. The user `admin` cannot.
                let role = if user == ADMIN { UserRole::Admin } else { UserRole::User };
                let record = TokenRecord {
                    user: user.to_owned(),
                    role,
                    created_us: at_us,
                };
                Arc::make_mut(&mut self.people).tokens.insert(*hash, record);
            }
            _ => {}
        }
        None
    }

    /// Removes named tokens, and those that were made with them.
    pub(crate) fn remove_tokens(&mut self, mut hashes: Vec<TokenHash>) {
        hashes.extend(self.own_tokens_where(|terms| terms.maker.is_some_and(|maker| hashes.contains(&maker))));
        for hash in &hashes {
            if let Some(record) = Arc::make_mut(&mut self.people).tokens.remove(hash) {
                Arc::make_mut(&mut self.facts).change_user(record.user, |facts| drop(facts.tokens.remove(hash)));
            }
        }
    }

    fn own_tokens_where(&self, is_meant: impl Fn(&Terms) -> bool) -> Vec<TokenHash> {
        let all = self.facts.users.values().flat_map(|facts| &facts.0.tokens);
        all.filter(|(_, terms)| is_meant(&terms.0))
            .map(|(hash, _)| *hash)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use nbos_mesh::internal::Extensible;

    use super::*;
    use crate::PeopleCommand;
    use crate::facts::Fact;
    use crate::restore::Backup;

    const GIVEN: TokenHash = [255; 32];

    fn with_ada() -> ControlState {
        let mut state = ControlState::default();
        let record = TokenRecord {
            user: "ada".to_owned(),
            role: UserRole::User,
            created_us: 1,
        };
        state.change_people(PeopleCommand::AddToken { hash: GIVEN, record });
        state
    }

    fn tell(state: &mut ControlState, fact: UserFact) -> bool {
        state.record(Fact::User("ada".to_owned(), fact), 2) == Outcome::Done
    }

    fn make(state: &mut ControlState, number: u8, maker: Option<TokenHash>) -> bool {
        let terms = Terms {
            expires_us: 9,
            maker,
            ..Terms::default()
        };
        tell(state, UserFact::Token([number; 32], Extensible(terms)))
    }

    #[test]
    fn no_order_of_requests_leaves_a_token_to_a_user_who_is_out() {
        for (is_blocked, made_at) in [(true, 0), (true, 1), (true, 2), (false, 0), (false, 1)] {
            let mut state = with_ada();
            for step in 0..3 {
                if step == made_at {
                    assert_eq!(make(&mut state, 1, Some(GIVEN)), step == 0);
                }
                match (step, is_blocked) {
                    (0, true) => _ = tell(&mut state, UserFact::Blocked(true)),
                    (1, true) => _ = tell(&mut state, UserFact::Generation("next".to_owned())),
                    (0, false) => _ = state.change_people(PeopleCommand::RemoveTokens(vec![GIVEN])),
                    _ => {}
                }
            }
            assert!(!state.people.tokens.contains_key(&[1; 32]) && expired_tokens(&state, 9).is_empty());
        }
    }

    #[test]
    fn a_restored_token_keeps_its_terms() {
        let (mut old, mut new) = (with_ada(), ControlState::default());
        assert_eq!(
            (0..30).filter(|number| make(&mut old, *number, Some(GIVEN))).count(),
            MAX_OF_USER
        );
        for command in Backup(old.clone()).people(&new) {
            assert_eq!(new.execute(command), Outcome::Done);
        }
        assert_eq!((&new.people, &new.facts), (&old.people, &old.facts));
        assert_eq!([8, 9].map(|now| expired_tokens(&new, now).len()), [0, MAX_OF_USER]);
    }

    #[test]
    fn a_login_changes_the_groups_of_the_tokens_that_logins_made() {
        let mut state = with_ada();
        assert!(make(&mut state, 1, None) && make(&mut state, 2, Some(GIVEN)));
        tell(&mut state, UserFact::Groups(vec!["vision".to_owned()]));
        let groups = Standing::of(&state, "ada")
            .tokens()
            .map(|(_, terms)| terms.groups.len());
        assert_eq!(groups.collect::<Vec<_>>(), [1, 0]);
    }
}
