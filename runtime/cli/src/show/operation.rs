//! The cluster's settings, and the versions of its nodes.

use nbos_protocol::internal::ErrorCode;
use nbos_protocol::rules::ShownRules;
use nbos_protocol::{NodeName, Versions};
use serde_json::json;

use super::table::{printable, table};

pub(crate) fn settings(shown: &ShownRules) -> String {
    let (rules, mut rows) = (&shown.rules, Vec::new());
    let mut row = |part: &str, name: String, value: String| {
        let is_set = shown.set_by_command.iter().any(|set| set == part);
        rows.push([name, value, if is_set { "command" } else { "cluster.toml" }.to_owned()]);
    };
    row("replicas", "replicas".to_owned(), rules.replicas.to_string());
    if !rules.witnesses.is_empty() {
        let names: Vec<_> = rules.witnesses.iter().map(NodeName::as_str).collect();
        row("witnesses", "witnesses".to_owned(), names.join(" "));
    }
    for (group, members) in &rules.users.groups {
        row("limits", format!("group {group}"), members.join(" "));
    }
    for limits in &rules.users.limits {
        let whose = match (&limits.user, &limits.group) {
            (Some(user), _) => format!("user {user}"),
            (None, Some(group)) => format!("group {group}"),
            (None, None) => "each user".to_owned(),
        };
        let keys = json!(limits);
        let set = keys
            .as_object()
            .into_iter()
            .flatten()
            .filter(|(_, most)| most.is_number());
        let set: Vec<_> = set.map(|(key, most)| format!("{key}={most}")).collect();
        row("limits", format!("limits of {whose}"), set.join(" "));
    }
    let price = |price: f64| format!("{price} {}", rules.prices.currency);
    row("prices", "price".to_owned(), price(rules.prices.gpu_hour));
    for (host, own) in &rules.prices.hosts {
        row("prices", format!("price on {host}"), price(*own));
    }
    table(["SETTING", "VALUE", "FROM"], &rows)
}

pub(crate) fn versions(versions: &Versions) -> String {
    let rows = versions.nodes.iter().map(|(node, report)| match report {
        Some(report) => [node.to_string(), report.version.clone(), report.level.to_string()],
        None => [node.to_string(), "no answer".to_owned(), String::new()],
    });
    let mut text = table(["NODE", "VERSION", "UP TO LEVEL"], &rows.collect::<Vec<_>>());
    text += &format!("\nthe cluster is at level {}\n", versions.level);
    let mut reports = versions
        .nodes
        .iter()
        .filter_map(|(node, it)| Some((node, it.as_ref()?)));
    if let Some((first, theirs)) = reports.next() {
        for (node, report) in reports.filter(|(_, report)| !report.differences(theirs).is_empty()) {
            let (code, parts) = (ErrorCode::FilesDiffer, report.differences(theirs).join(", "));
            text += &printable(&format!("{code}: the files of {first} and {node} differ in {parts}"));
            text.push('\n');
        }
    }
    text
}
