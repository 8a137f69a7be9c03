//! `/api/cluster/usage` and `/api/cluster/limits`. Admins see all users, users themselves.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use actix_web::{HttpResponse, web};
use nbos_accounts::{Detail, Selection};
use nbos_protocol::time::{iso8601, now_us};
use nbos_protocol::usage::{LimitInUse, MeasuredRow, MeasuredUsage};
use nbos_protocol::users::{Person, Resource};
use nbos_web::{Caller, Error};
use serde::Deserialize;

use crate::app::App;
use crate::metrics::{self, Exposition};

/// The other series matter most when the control nodes are away.
const EXPOSE_WITHIN: Duration = Duration::from_secs(1);

/// Stands for a user without a group, and for the kernel or GPU of leases of which only a sum is left.
const UNNAMED: &str = "-";

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum By {
    #[default]
    User,
    Group,
    Host,
    Gpu,
    Kernel,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Asked {
    /// What each row of the sums stands for; `user` by default.
    by: By,
    /// The start: a time ago (`7d`), or a day or time in UTC (`2026-12-01`).
    since: Option<String>,
    /// The end, in the same form; now by default.
    until: Option<String>,
    /// The only user to count. Admins may name any user.
    user: Option<String>,
    /// For records: the `number` of the last record that was read. An empty page is the last.
    after: u64,
}

impl Asked {
    fn user(&self, caller: &Caller) -> Result<Option<String>, Error> {
        match &self.user {
            user if caller.is_admin => Ok(user.clone()),
            Some(user) if user != caller.name() => Err(Error::Forbidden(
                "only admins may see the figures of other users".to_owned(),
            )),
            _ => Ok(Some(caller.name().to_owned())),
        }
    }

    fn selection(&self, caller: &Caller) -> Result<Selection, Error> {
        let now_us = now_us();
        let read =
            |text: &Option<String>, otherwise| text.as_deref().map_or(Ok(otherwise), |text| moment(text, now_us));
        let (since_us, until_us) = (read(&self.since, 0)?, read(&self.until, now_us)?);
        if since_us > until_us {
            return Err(Error::BadRequest("`since` is later than `until`".to_owned()));
        }
        Ok(Selection {
            since_us,
            until_us,
            user: self.user(caller)?,
        })
    }
}

pub(super) async fn sums(asked: web::Query<Asked>, app: web::Data<App>, caller: Caller) -> Result<HttpResponse, Error> {
    let selection = asked.selection(&caller)?;
    let mut usage = MeasuredUsage::default();
    usage.by = format!("{:?}", asked.by).to_lowercase();
    (usage.since, usage.until) = (iso8601(selection.since_us), iso8601(selection.until_us));
    usage.currency.clone_from(&app.rules.get().prices.currency);
    usage.rows = rows(&app, selection, asked.by).await?;
    Ok(HttpResponse::Ok().json(usage))
}

pub(super) async fn records(
    asked: web::Query<Asked>,
    app: web::Data<App>,
    caller: Caller,
) -> Result<HttpResponse, Error> {
    let records = app.accounts.records(asked.selection(&caller)?, asked.after).await;
    Ok(HttpResponse::Ok().json(records.map_err(Error::Refused)?))
}

pub(super) async fn limits(
    asked: web::Query<Asked>,
    app: web::Data<App>,
    caller: Caller,
) -> Result<HttpResponse, Error> {
    let person = match asked.user(&caller)? {
        Some(name) if name != caller.name() => Person {
            name,
            groups: Vec::new(),
        },
        _ => caller.person,
    };
    let limits = Resource::ALL
        .map(|resource| app.rules.get().users.limits_of(&person, resource))
        .concat();
    let used = app.accounts.used(limits.clone()).await.map_err(Error::Refused)?;
    let view = app.cluster.current_view().await?;
    let rows = limits.iter().zip(used).map(|(limit, used)| LimitInUse {
        whose: limit.whose(),
        resource: limit.resource,
        most: limit.most,
        used: used.or_else(|| (limit.resource == Resource::Kernels).then(|| view.kernels_under(limit))),
    });
    Ok(HttpResponse::Ok().json(rows.collect::<Vec<_>>()))
}

/// Each user's sums of all time, as the control nodes told them last.
pub(super) async fn expose(app: &App, text: &mut Exposition) {
    let all = Selection {
        since_us: 0,
        until_us: u64::MAX,
        user: None,
    };
    if let Ok(Ok(rows)) = tokio::time::timeout(EXPOSE_WITHIN, rows(app, all, By::User)).await {
        *app.metrics.usage.lock() = rows;
    }
    let rows = app.metrics.usage.lock();
    let mut add = |metric, value: fn(&MeasuredRow) -> f64| {
        text.series(metric, rows.iter().map(|row| ([&row.held.name], value(row))));
    };
    add(metrics::LEASES, |row| row.held.leases as f64);
    add(metrics::GPU_SECONDS, |row| row.held.gpu_seconds);
    add(metrics::IN_USE, |row| row.in_use_seconds);
    add(metrics::WAITED, |row| row.held.waited_seconds);
    add(metrics::COST, |row| row.held.cost);
    add(metrics::COST_TOTAL, |row| row.held.cost);
}

/// The largest first.
async fn rows(app: &App, selection: Selection, by: By) -> Result<Vec<MeasuredRow>, Error> {
    let detail = match by {
        By::User | By::Group | By::Host => Detail::Nothing,
        By::Gpu => Detail::Device,
        By::Kernel => Detail::Kernel,
    };
    let rules = app.rules.get();
    let mut rows: BTreeMap<String, MeasuredRow> = BTreeMap::new();
    for (key, total) in app.accounts.totals(selection, detail).await.map_err(Error::Refused)? {
        let (sum, detail) = (total.sum, key.detail.as_deref().unwrap_or(UNNAMED));
        let mut names = match by {
            By::User => vec![key.person.name],
            By::Group => rules.users.groups_of(&key.person),
            By::Host => vec![key.host.to_string()],
            By::Gpu => vec![format!("{}/{detail}", key.host)],
            By::Kernel => vec![detail.to_owned()],
        };
        if names.is_empty() {
            names.push(UNNAMED.to_owned());
        }
        for name in names {
            let (row, gpu_seconds) = (rows.entry(name.clone()).or_default(), sum.gpu_us as f64 / 1e6);
            row.held.name = name;
            row.held.leases += sum.leases;
            row.held.gpu_seconds += gpu_seconds;
            row.held.waited_seconds += sum.waited_us as f64 / 1e6;
            row.held.cost += rules.prices.cost(key.host.as_str(), gpu_seconds);
            row.in_use_seconds += sum.gpu_us.saturating_sub(total.rested_us) as f64 / 1e6;
        }
    }
    let mut rows: Vec<MeasuredRow> = rows.into_values().collect();
    rows.sort_by(|one, other| other.held.gpu_seconds.total_cmp(&one.held.gpu_seconds));
    Ok(rows)
}

/// A time ago, or a day or a time in UTC, as Unix microseconds.
fn moment(text: &str, now_us: u64) -> Result<u64, Error> {
    let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    if let Ok(ago) = humantime::parse_duration(text) {
        return Ok(now_us.saturating_sub(micros(ago)));
    }
    let time = ["", ":00", " 00:00:00"]
        .iter()
        .find_map(|rest| humantime::parse_rfc3339_weak(&format!("{text}{rest}")).ok());
    let time = time.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    time.map(micros).ok_or_else(|| {
        Error::BadRequest(format!(
            "`{text}` is not a valid time: write 7d, 12h, 2026-12-01 or 2026-12-01T08:00:00Z"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_people_write_them() {
        let read = |text| moment(text, 10 * 86_400_000_000).ok().map(|micros| micros / 60_000_000);
        for (text, minutes) in [
            ("7d", 4_320),
            ("1w", 4_320),
            ("90m", 14_310),
            ("99y", 0),
            ("1970-01-02", 1_440),
            ("1970-01-01 08:30", 510),
            ("1970-01-01T01:00:00Z", 60),
        ] {
            assert_eq!(read(text), Some(minutes), "{text}");
        }
        for text in ["", "7", "soon", "2026-13-01", "-1d"] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
