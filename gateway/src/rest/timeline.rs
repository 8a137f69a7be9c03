//! `GET /api/cluster/timeline`: the GPUs that each user held over time, and the saving against a GPU for each open session.

use std::collections::BTreeMap;

use actix_web::{HttpResponse, web};
use nbos_accounts::Selection;
use nbos_protocol::KernelId;
use nbos_protocol::time::now_us;
use nbos_protocol::usage::UsageRecord;
use nbos_web::{Caller, Error};
use serde::{Deserialize, Serialize};

use crate::app::App;

const STEPS: usize = 96;

/// The accounts keep 20 pages of leases.
const MAX_PAGES: usize = 21;

const MAX_MINUTES: u64 = 31 * 24 * 60;

#[derive(Deserialize)]
pub(super) struct Window {
    /// The length of the time that ends now: 60 by default, and at most 31 days.
    minutes: Option<u64>,
}

/// Times are Unix seconds.
#[derive(Debug, Default, Serialize)]
struct Timeline {
    since: f64,
    until: f64,
    /// For each user, the mean number of GPUs in each of the equal steps.
    users: BTreeMap<String, Vec<f64>>,
    /// The number of open sessions, which the following figures are about.
    sessions: usize,
    /// The GPU-hours of a server that reserves for each of them its GPUs, and at least one.
    reserved_hours: f64,
    used_hours: f64,
    saved_cost: f64,
    currency: String,
}

pub(super) async fn get(
    window: web::Query<Window>,
    app: web::Data<App>,
    caller: Caller,
) -> Result<HttpResponse, Error> {
    let until_us = now_us();
    let selection = Selection {
        since_us: until_us - window.minutes.unwrap_or(60).clamp(1, MAX_MINUTES) * 60_000_000,
        until_us,
        user: (!caller.is_admin).then(|| caller.name().to_owned()),
    };
    let is_counted = |owner: &str| caller.is_admin || owner == caller.name();
    let (view, prices) = (app.cluster.view(), app.rules.get().prices);
    let mut timeline = Timeline {
        since: selection.since_us as f64 / 1e6,
        until: until_us as f64 / 1e6,
        currency: prices.currency.clone(),
        ..Timeline::default()
    };
    for kernel in view.kernels.values().filter(|kernel| is_counted(kernel.spec.owner())) {
        let open = until_us.saturating_sub(kernel.created_us.max(selection.since_us)) as f64 / 1e6;
        let seconds = open * f64::from(kernel.spec.gpus.max(1));
        timeline.sessions += 1;
        timeline.reserved_hours += seconds / 3_600.0;
        timeline.saved_cost += prices.cost(kernel.replicas.first().map_or("", |it| it.host.as_str()), seconds);
    }
    let mut leases = ended(&app, &selection).await?;
    for host in &app.observer.picture(&app).await.overview.hosts {
        for (gpu, lease) in host.gpus.iter().filter_map(|gpu| Some((gpu, gpu.lease.as_ref()?))) {
            let kernel = KernelId::parse(&lease.holder).and_then(|id| view.kernels.get(&id));
            leases.extend(
                kernel
                    .filter(|kernel| is_counted(kernel.spec.owner()))
                    .map(|kernel| UsageRecord {
                        number: 0,
                        user: kernel.spec.owner().to_owned(),
                        kernel: lease.holder.clone(),
                        host: host.name.clone(),
                        devices: vec![gpu.index],
                        asked: 0.0,
                        began: lease.since as f64 / 1e3,
                        ended: timeline.until,
                    }),
            );
        }
    }
    for lease in &leases {
        let seconds = timeline.add(lease);
        if KernelId::parse(&lease.kernel).is_some_and(|id| view.kernels.contains_key(&id)) {
            timeline.used_hours += seconds / 3_600.0;
            timeline.saved_cost -= prices.cost(&lease.host, seconds);
        }
    }
    Ok(HttpResponse::Ok().json(timeline))
}

async fn ended(app: &App, selection: &Selection) -> Result<Vec<UsageRecord>, Error> {
    let mut all: Vec<UsageRecord> = Vec::new();
    for _ in 0..MAX_PAGES {
        let after = all.last().map_or(0, |last| last.number);
        let page = app
            .accounts
            .records(selection.clone(), after)
            .await
            .map_err(Error::Refused)?;
        if page.is_empty() {
            break;
        }
        all.extend(page);
    }
    Ok(all)
}

impl Timeline {
    /// Spreads a lease over the steps, and gives its GPU-seconds within the window.
    fn add(&mut self, lease: &UsageRecord) -> f64 {
        let (gpus, step) = (lease.devices.len() as f64, (self.until - self.since) / STEPS as f64);
        let [from, to] = [lease.began, lease.ended].map(|time| ((time - self.since) / step).clamp(0.0, STEPS as f64));
        let means = self.users.entry(lease.user.clone()).or_insert_with(|| vec![0.0; STEPS]);
        for (number, mean) in means
            .iter_mut()
            .enumerate()
            .take(to.ceil() as usize)
            .skip(from as usize)
        {
            *mean += gpus * (to.min(number as f64 + 1.0) - from.max(number as f64)).max(0.0);
        }
        gpus * (to - from).max(0.0) * step
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_counts_in_each_step_as_far_as_it_lies_there() {
        let mut timeline = Timeline {
            since: 1_000.0,
            until: 1_960.0,
            ..Timeline::default()
        };
        let mut add = |began: f64, ended: f64| {
            let lease = serde_json::json!({"number": 1, "user": "ada", "kernel": "", "host": "", "devices": [0, 1],
                "asked": 0, "began": began, "ended": ended});
            timeline.add(&serde_json::from_value(lease).unwrap())
        };
        assert_eq!(
            [add(0.0, 1_015.0), add(1_955.0, 3_000.0), add(10.0, 20.0)],
            [30.0, 10.0, 0.0]
        );
        let means = &timeline.users["ada"];
        assert_eq!((&means[..3], means[STEPS - 1]), (&[2.0, 1.0, 0.0][..], 1.0));
    }
}
