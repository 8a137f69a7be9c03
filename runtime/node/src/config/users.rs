//! What serde cannot see in `[users]`, `[shared]` and `[prices]`.

use nbos_isolation::internal::SharedFolder;
use nbos_protocol::internal::{Coded, ErrorCode, GROUP_RULE, is_group_name};
use nbos_protocol::users::{NAME_RULE, Users, is_user_name};

use super::error::Problems;
use super::schema::Config;
use crate::client::Client;

pub(super) fn check(config: &Config, problems: &mut Problems) {
    let users = &config.users.options;
    let mut bad = |place: &str, message: String| problems.add(ErrorCode::ConfigBadValue, place, message);
    if let Some(Err(error)) = users.hub.as_ref().map(|hub| Client::at(hub, "")) {
        bad("[users], key `hub`", error.to_string());
    }
    let is_amount = |amount: &f64| amount.is_finite() && *amount >= 0.0;
    for (position, table) in users.limits.iter().enumerate() {
        let place = format!("[[users.limits]] number {}", position + 1);
        match (&table.user, &table.group) {
            (Some(_), Some(_)) => bad(&place, "it is for a `user` or for a `group`, not for both".to_owned()),
            (None, Some(group))
                if users.hub.is_none() && config.login.is_none() && !users.groups.contains_key(group) =>
            {
                bad(&place, format!("[users] groups has no `{group}`"));
            }
            whose
                if users.limits[..position]
                    .iter()
                    .any(|earlier| (&earlier.user, &earlier.group) == whose) =>
            {
                bad(&place, "an earlier table is for the same users".to_owned());
            }
            _ => {}
        }
        if !table.gpu_hours.iter().all(is_amount) {
            bad(&place, "`gpu_hours` must be a number of at least 0".to_owned());
        }
    }
    for (name, folder) in &config.shared {
        let place = format!("[shared.{name}]");
        if !nbos_protocol::is_name(name) {
            bad(
                &place,
                "a folder's name consists of letters, digits, `-` and `_`".to_owned(),
            );
        }
        if !folder.path.is_absolute() || folder.path.iter().any(|step| step == "..") {
            bad(&place, "`path` must be an absolute path without `..`".to_owned());
        }
        // A group may be unknown here, because commands and logins bring groups too.
        for group in folder.read.iter().chain(&folder.write) {
            if group != SharedFolder::EVERYONE && !is_group_name(group) {
                bad(&place, format!("`{group}` is not a name: {GROUP_RULE}"));
            }
        }
    }
    let prices = &config.prices.options;
    if !prices.hosts.values().chain([&prices.gpu_hour]).all(is_amount) {
        bad("[prices]", "a price must be a number of at least 0".to_owned());
    }
    let limited = users.limits.iter().flat_map(|table| &table.user);
    let names = users
        .admins
        .iter()
        .chain(users.groups.values().flatten())
        .chain(limited);
    let groups = users
        .groups
        .keys()
        .chain(users.limits.iter().flat_map(|table| &table.group));
    let names = names.filter(|name| !is_user_name(name)).map(|name| (name, NAME_RULE));
    let groups = groups
        .filter(|name| !is_group_name(name))
        .map(|name| (name, GROUP_RULE));
    for (name, rule) in names.chain(groups) {
        problems.add(
            ErrorCode::ConfigBadName,
            "[users]",
            format!("`{name}` is not a name: {rule}"),
        );
    }
    // Released configurations have no `[users]` and have to keep working; their gateways warn, and take the cluster's own token alone.
    let mut gateways = config.nodes.iter().filter_map(|node| node.gateway);
    let open = gateways.find(|address| !address.ip().is_loopback());
    let has_people = *users != Users::default() || config.login.is_some();
    if let Some(address) = open.filter(|_| has_people && !config.gateway.options.is_protected()) {
        let error = nbos_gateway::Error::PlainHttp(address);
        problems.add(error.error_code(), "[gateway]", error.to_string());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistakes_about_people_are_found() {
        let node = "[[node]]\nname = 'g'\nroles = ['gateway']\ngateway = '0.0.0.0:8888'\n";
        for (text, count) in [
            (node.to_owned(), 0),
            (format!("users.admins = ['ada']\n{node}"), 1),
            (format!("users.admins = ['ada']\ngateway.plain_http = true\n{node}"), 0),
            (
                "users.limits = [{gpu_hours = 40}, {user = 'a.b@c', gpus = 1}]".to_owned(),
                0,
            ),
            (
                "users.limits = [{gpus = 1}, {gpu_hours = -1}, {group = 'none'}, {user = 'a/b'}]".to_owned(),
                4,
            ),
            ("users.hub = 'hub:8081'\nprices.gpu_hour = nan".to_owned(), 2),
        ] {
            let mut problems = Problems::default();
            check(&Config::parse(&text).unwrap(), &mut problems);
            assert_eq!(problems.0.len(), count, "{text}");
        }
    }
}
