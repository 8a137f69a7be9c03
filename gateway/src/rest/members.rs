//! `/api/cluster/members` and `/api/cluster/join-tokens`

use actix_web::http::header::CACHE_CONTROL;
use actix_web::{HttpRequest, HttpResponse, web};
use nbos_control::internal::{JoinRole, open_tokens, restrict_token, withdraw_token};
use nbos_control::{Duty, JoinKey, Member, MemberChange, Roster};
use nbos_protocol::admin::{ClusterMember, JoinToken, Members, Removal};
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::time::{iso8601, now_us};
use nbos_protocol::{Level, NodeName};
use nbos_web::{Body, CONTROL_WITHIN, Caller, Error};
use serde::Deserialize;
use serde_json::json;

use crate::app::App;
use crate::auth::new_token;
use crate::{audit, model};

/// A token opens the whole cluster, so none may be forgotten for ever.
const LONGEST_LIFE: u64 = 366 * 24 * 3_600;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WantedToken {
    /// The seconds until the token expires, at most a year's.
    seconds: u64,
    /// The number of machines that can join with it.
    uses: u32,
    /// The roles that these machines may take. The default is all, but `gateway` only with the cluster's own token.
    #[serde(default)]
    roles: Option<Vec<JoinRole>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WantedMember {
    /// The address at which other nodes reach it. A new member needs one.
    #[serde(default)]
    mesh: Option<String>,
    /// Whether it is to become a control node.
    #[serde(default)]
    control: bool,
}

pub(super) async fn list(app: web::Data<App>) -> Result<HttpResponse, Error> {
    let not_yet = || ErrorCode::NoControlNode.refusal("the cluster has not listed its members yet");
    let roster = app.cluster.current_view().await?.membership().cloned();
    let roster = roster.ok_or_else(|| Error::Refused(not_yet()))?;
    Ok(HttpResponse::Ok().json(describe(&app, &roster)))
}

pub(super) async fn add(
    request: HttpRequest,
    name: web::Path<String>,
    app: web::Data<App>,
    body: Body,
) -> Result<HttpResponse, Error> {
    let WantedMember { mesh, control } = body.json().await?;
    audit::detail(&request, json!({"mesh": mesh, "control": control}));
    let mesh = mesh.map(|text| text.parse()).transpose();
    let wanted = MemberChange::Add {
        name: name.as_str().into(),
        mesh: mesh.map_err(|why: &str| Error::BadRequest(format!("`mesh` is not an address: {why}")))?,
        is_control: control,
    };
    Ok(HttpResponse::Ok().json(describe(&app, &change(&app, wanted).await?)))
}

pub(super) async fn remove(name: web::Path<String>, app: web::Data<App>) -> Result<HttpResponse, Error> {
    let node = NodeName::from(name.as_str());
    let roster = change(&app, MemberChange::Remove { name: node.clone() }).await?;
    let mut removal = Removal::default();
    removal.removed = roster.removed.contains(&node);
    // A node that is no host, or has just been removed, has no replicas to list.
    if !removal.removed
        && let Ok(left) = app.cluster.drain(&name, Duty::Draining).await
    {
        removal.left = model::drained(&name, Duty::Draining, &left).left;
    }
    removal.name = name.into_inner();
    Ok(HttpResponse::Ok().json(removal))
}

pub(super) async fn list_tokens(app: web::Data<App>) -> Result<HttpResponse, Error> {
    let state = app.cluster.control.newest().await?;
    Ok(HttpResponse::Ok().json(open_tokens(&state, now_us())))
}

pub(super) async fn remove_token(id: web::Path<String>, app: web::Data<App>) -> Result<HttpResponse, Error> {
    let state = app.cluster.control.newest().await?;
    if open_tokens(&state, 0).iter().all(|token| token.id != *id) {
        return Err(Error::Refused(
            ErrorCode::TokenUnknown.refusal("no join token has this id"),
        ));
    }
    withdraw_token(&app.cluster.control, id.into_inner(), CONTROL_WITHIN).await?;
    Ok(HttpResponse::NoContent().finish())
}

pub(super) async fn add_token(
    request: HttpRequest,
    app: web::Data<App>,
    caller: Caller,
    body: Body,
) -> Result<HttpResponse, Error> {
    let WantedToken {
        seconds,
        uses,
        mut roles,
    } = body.json().await?;
    if !caller.has_cluster_token() {
        if roles.iter().flatten().any(|role| *role == JoinRole::Gateway) {
            let why = "a gateway gets the cluster's own token, so only the holder of that token lets one join";
            return Err(Error::Forbidden(why.to_owned()));
        }
        // Older control nodes know no roles, and machines must be able to join during an upgrade.
        if roles.is_none() && app.cluster.view().level() >= Level::GAPS {
            roles = Some(vec![JoinRole::Control, JoinRole::Host]);
        }
    }
    if !(1..=LONGEST_LIFE).contains(&seconds) || uses == 0 || roles.as_ref().is_some_and(Vec::is_empty) {
        let why = "a join token lasts between a second and a year, and is for at least one machine and one role";
        return Err(Error::BadRequest(why.to_owned()));
    }
    let mut made = JoinToken::default();
    let expires_us = now_us() + seconds * 1_000_000;
    (made.token, made.expires) = (new_token()?.0, iso8601(expires_us));
    audit::detail(&request, json!({"expires": made.expires, "uses": uses, "roles": roles}));
    let key = JoinKey::of(&made.token);
    if let Some(roles) = &roles {
        restrict_token(&app.cluster.control, &key, roles, CONTROL_WITHIN).await?;
    }
    let roster = change(&app, MemberChange::AddToken { key, expires_us, uses }).await?;
    // Only a gateway has the token that a joining gateway needs.
    let mut members = roster.members.iter();
    let taker = members.find(|(name, it)| it.is_gateway && !it.is_leaving && app.cluster.is_up(name));
    made.address = taker.map(|(_, it)| it.mesh.to_string()).unwrap_or_default();
    Ok(HttpResponse::Created()
        .insert_header((CACHE_CONTROL, "no-store"))
        .json(made))
}

async fn change(app: &App, change: MemberChange) -> Result<Roster, Error> {
    Ok(app.cluster.control.change_members(change, CONTROL_WITHIN).await?)
}

fn describe(app: &App, roster: &Roster) -> Members {
    let member = |(name, member): (&NodeName, &Member)| {
        let roles = [
            ("control", member.seat.is_some()),
            ("host", member.is_host),
            ("gateway", member.is_gateway),
        ];
        let roles = roles.into_iter().filter(|(_, has)| *has);
        let mut shown = ClusterMember::default();
        (shown.name, shown.mesh) = (name.to_string(), member.mesh.to_string());
        shown.roles = roles.map(|(role, _)| role.to_owned()).collect();
        shown.votes = member.seat.is_some_and(|seat| seat.votes);
        (shown.up, shown.leaving) = (app.cluster.is_up(name), member.is_leaving);
        shown
    };
    let mut members = Members::default();
    (members.cluster, members.encrypted) = (roster.id.clone(), roster.is_encrypted);
    members.members = roster.members.iter().map(member).collect();
    members
}
