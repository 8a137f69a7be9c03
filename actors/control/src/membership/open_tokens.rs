//! The join tokens that can still be used: their list, their roles and their withdrawal.

use std::time::Duration;

use nbos_protocol::internal::ErrorCode;
use nbos_protocol::time::{iso8601, now_us};
use nbos_protocol::{Level, Refusal};
use serde::{Deserialize, Serialize};

use super::{Applicant, JoinKey};
use crate::error::Error;
use crate::facts::Fact;
use crate::handle::ControlHandle;
use crate::state::ControlState;

/// Every node holds the roles, so their number has a bound.
const MAX_KEPT: usize = 800;

/// Roles are written before their token. Those that have no token after this many microseconds are dropped.
const ORPHAN_AFTER_US: u64 = 3_600_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum JoinRole {
    Control,
    Host,
    Gateway,
}

/// A join token without its secret.
#[derive(Debug, Serialize)]
pub struct OpenToken {
    pub id: String,
    roles: Vec<JoinRole>,
    uses_left: u32,
    expires: String,
}

pub fn open_tokens(state: &ControlState, now_us: u64) -> Vec<OpenToken> {
    let all = state.membership().into_iter().flat_map(|it| &it.tokens);
    let open = all.filter(|token| now_us < token.expires_us).map(|token| OpenToken {
        id: token.key.id(),
        roles: roles_of(state, &token.key),
        uses_left: token.uses_left,
        expires: iso8601(token.expires_us),
    });
    open.filter(|token| !token.roles.is_empty()).collect()
}

/// Sets the roles of a token that is about to be added.
pub async fn restrict_token(
    control: &ControlHandle,
    key: &JoinKey,
    roles: &[JoinRole],
    within: Duration,
) -> Result<(), Error> {
    control.reach(Level::GAPS, within).await?;
    let (state, now) = (control.newest().await?, now_us());
    let tokens = state.membership().into_iter().flat_map(|it| &it.tokens);
    let recent = tokens.filter(|token| now.saturating_sub(ORPHAN_AFTER_US) < token.expires_us);
    let recent: Vec<String> = recent.map(|token| token.key.id()).collect();
    for (id, (_, set_us)) in &state.facts.join_roles {
        if set_us + ORPHAN_AFTER_US < now && recent.iter().all(|token| token != id) {
            control.record(Fact::JoinRoles(id.clone(), None), within).await?;
        }
    }
    if control.view().facts.join_roles.len() >= MAX_KEPT {
        let why = "too many join tokens were made in the last hour; make one for several machines";
        return Err(Error::Refused(ErrorCode::MemberNotAdded.refusal(why)));
    }
    control
        .record(Fact::JoinRoles(key.id(), Some(roles.to_vec())), within)
        .await
}

/// Takes all roles from a token. The roster keeps it until it expires.
pub async fn withdraw_token(control: &ControlHandle, id: String, within: Duration) -> Result<(), Error> {
    control.reach(Level::GAPS, within).await?;
    control.record(Fact::JoinRoles(id, Some(Vec::new())), within).await
}

/// Refuses an applicant who wants a role that the token does not give. Pure.
pub(super) fn check_roles(state: &ControlState, key: &JoinKey, applicant: &Applicant) -> Result<(), Refusal> {
    let given = roles_of(state, key);
    if given.is_empty() {
        return Err(ErrorCode::JoinTokenWrong.refusal("this join token was withdrawn; make one with `nbos join-token`"));
    }
    for (is_wanted, role, name) in [
        (applicant.is_control, JoinRole::Control, "control"),
        (applicant.is_host, JoinRole::Host, "host"),
        (applicant.is_gateway, JoinRole::Gateway, "gateway"),
    ] {
        if is_wanted && !given.contains(&role) {
            let why = format!("the join token is not for the role `{name}`; make one with `nbos join-token --roles`");
            return Err(ErrorCode::JoinRoleRefused.refusal(why));
        }
    }
    Ok(())
}

fn roles_of(state: &ControlState, key: &JoinKey) -> Vec<JoinRole> {
    match state.facts.join_roles.get(&key.id()) {
        Some((roles, _)) => roles.clone(),
        None => vec![JoinRole::Control, JoinRole::Host, JoinRole::Gateway],
    }
}
