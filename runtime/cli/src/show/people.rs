//! Tokens, shares, usage and limits.

use std::collections::BTreeMap;

use nbos_protocol::internal::TokenRole;
use serde::Deserialize;
use serde_json::Value;

use super::Holder;
use super::table::{printable, table};
use crate::client::{Access, LimitInUse, MeasuredUsage, NamedToken, Resource, UsageRecord};

/// A token with the terms that it has if its user has made it.
#[derive(Deserialize)]
pub(crate) struct ListedToken {
    #[serde(flatten)]
    token: NamedToken,
    expires: Option<String>,
    #[serde(default)]
    note: String,
}

pub(crate) fn tokens(tokens: &[ListedToken]) -> String {
    let rows = tokens.iter().map(|ListedToken { token, expires, note }| {
        let [created, expires] =
            [&token.created, expires.as_deref().unwrap_or("never")].map(|it| it.split('T').next().unwrap_or_default());
        let (user, role) = TokenRole::of_listed(&token.user, token.role);
        [&token.id, user, role.name(), created, expires, note].map(printable)
    });
    table_or(
        "no named tokens",
        ["ID", "USER", "ROLE", "CREATED", "EXPIRES", "NOTE"],
        rows,
    )
}

pub(crate) fn users(users: &[Value]) -> String {
    let rows = users
        .iter()
        .map(|user| ["name", "blocked", "subjects"].map(|key| plain(&user[key])));
    table_or("no users", ["USER", "BLOCKED", "SUBJECT"], rows)
}

pub(crate) fn join_tokens(tokens: &[Value]) -> String {
    let rows = tokens
        .iter()
        .map(|token| ["id", "roles", "uses_left", "expires"].map(|key| plain(&token[key])));
    table_or("no join tokens", ["ID", "ROLES", "USES LEFT", "EXPIRES"], rows)
}

fn plain(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Bool(holds) => if *holds { "yes" } else { "no" }.to_owned(),
        Value::Array(all) => all.iter().map(plain).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

pub(crate) fn shares(shares: &BTreeMap<String, Access>) -> String {
    let rows = shares
        .iter()
        .map(|(user, access)| [user.clone(), format!("{access:?}").to_lowercase()]);
    table_or("the kernel is not shared", ["USER", "MAY"], rows)
}

/// `kernels` has the holders of rows that stand for kernels.
pub(crate) fn usage(usage: &MeasuredUsage, kernels: &BTreeMap<String, Holder>) -> String {
    let has_price = !usage.currency.is_empty() || usage.rows.iter().any(|row| row.held.cost > 0.0);
    let rows = usage.rows.iter().map(|measured| {
        let row = &measured.held;
        let cost = format!("{:.2} {}", row.cost, usage.currency);
        [
            row.name.clone(),
            row.leases.to_string(),
            time(row.gpu_seconds),
            time(measured.in_use_seconds),
            time(row.waited_seconds),
            if has_price { cost } else { "-".to_owned() },
        ]
    });
    let header = [
        &usage.by.to_uppercase(),
        "LEASES",
        "GPU TIME",
        "IN USE",
        "WAITED",
        "COST",
    ];
    if kernels.is_empty() {
        return table_or("no GPU was lent in this time", header, rows);
    }
    let rows = rows.map(|row| {
        let Holder { user, notebook } = kernels.get(&row[0]).cloned().unwrap_or_default();
        widened(row, [user, printable(&notebook)])
    });
    table_or(
        "no GPU was lent in this time",
        widened(header, ["USER", "NOTEBOOK"]),
        rows,
    )
}

fn widened<T: Default>(row: [T; 6], more: [T; 2]) -> [T; 8] {
    let mut cells = row.into_iter().chain(more);
    std::array::from_fn(|_| cells.next().unwrap_or_default())
}

/// Each time is one word, so scripts can cut the table into columns.
pub(crate) fn usage_in_hours(usage: &MeasuredUsage) -> String {
    let hours = |seconds: f64| Resource::GpuSeconds.amount(seconds.round() as u64);
    let rows = usage.rows.iter().map(|measured| {
        let row = &measured.held;
        let cost = format!("{:.2} {}", row.cost, usage.currency);
        [
            row.name.clone(),
            row.leases.to_string(),
            hours(row.gpu_seconds),
            hours(row.waited_seconds),
            cost,
        ]
    });
    let header = [&usage.by.to_uppercase(), "LEASES", "GPU-HOURS", "WAITED", "COST"];
    table_or("no GPU was lent in this time", header, rows)
}

/// `21 s`, `4 min 10 s`, `2 h 05 min`
pub(crate) fn time(seconds: f64) -> String {
    match seconds.round() as u64 {
        seconds @ ..60 => format!("{seconds} s"),
        seconds @ ..3_600 => format!("{} min {:02} s", seconds / 60, seconds % 60),
        seconds => format!("{} h {:02} min", seconds / 3_600, seconds / 60 % 60),
    }
}

/// CSV. No name of a user or host needs quotes.
pub(crate) fn records(records: &[UsageRecord]) -> String {
    let lines = records.iter().map(
        |UsageRecord {
             user,
             kernel,
             host,
             devices,
             asked,
             began,
             ended,
             ..
         }| {
            let (gpus, devices) = (
                devices.len(),
                devices.iter().map(u32::to_string).collect::<Vec<_>>().join(" "),
            );
            format!("{user},{kernel},{host},{gpus},{devices},{asked:.6},{began:.6},{ended:.6}\n")
        },
    );
    "user,kernel,host,gpus,devices,asked,began,ended\n".to_owned() + &lines.collect::<String>()
}

pub(crate) fn limits(limits: &[LimitInUse]) -> String {
    let rows = limits.iter().map(
        |LimitInUse {
             whose,
             resource,
             most,
             used,
         }| {
            let used = used.map_or_else(|| "-".to_owned(), |used| resource.amount(used));
            [whose.clone(), used, resource.amount(*most), resource.unit().to_owned()]
        },
    );
    table_or("no limits", ["WHOSE", "USED", "LIMIT", "OF"], rows)
}

fn table_or<const N: usize>(none: &str, header: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let rows: Vec<_> = rows.collect();
    if rows.is_empty() {
        format!("{none}\n")
    } else {
        table(header, &rows)
    }
}
