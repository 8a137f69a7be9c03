//! `GET /metrics`

use std::collections::BTreeMap;

use actix_web::{HttpResponse, web};
use nbos_protocol::health::{KernelRow, Vitals};
use nbos_protocol::histogram;
use nbos_protocol::internal::TokenRole;
use nbos_web::Caller;
use serde::Deserialize;

use super::usage;
use crate::app::App;
use crate::health::{Picture, diagnosis};
use crate::metrics::{self, Exposition};

// A state that nothing is in has the value 0, so that its series has no gaps.
const HOST_STATES: [&str; 7] = ["up", "paused", "draining", "suspected", "down", "starting", "stopping"];
const GPU_STATES: [&str; 5] = ["free", "leased", "clearing", "quarantined", "failed"];
const KERNEL_STATES: [&str; 7] = ["busy", "waiting", "idle", "asleep", "starting", "restarting", "dead"];

#[derive(Deserialize)]
pub(super) struct Scope {
    /// `true` has this gateway describe the whole cluster, also if another one does. With `false`, it says nothing of
    /// the cluster then. Without the parameter, it gives admins the basic series.
    cluster: Option<bool>,
}

pub(super) async fn get(scope: web::Query<Scope>, app: web::Data<App>, caller: Caller) -> HttpResponse {
    let mut text = Exposition::of(&app.metrics);
    text.single(metrics::BRIDGES, app.bridges.registry().all().len());
    if scope.cluster == Some(true) || app.cluster.speaks_for_all() {
        let (picture, ()) = tokio::join!(app.observer.picture(&app), usage::expose(&app, &mut text));
        basics(&app, &mut text);
        of_cluster(&app, &picture, &mut text);
        of_kernels(&picture, &mut text);
        of_nodes(&picture, &mut text);
    } else if scope.cluster.is_none() && caller.token_role() != Some(TokenRole::Metrics) {
        // Scrapers that are older than the role `metrics` have an admin's token, and expect these series of any gateway. Those with
        // the role add up all gateways, and must get each series once.
        usage::expose(&app, &mut text).await;
        basics(&app, &mut text);
    }
    HttpResponse::Ok()
        .content_type("text/plain; version=0.0.4; charset=utf-8")
        .body(text.finish())
}

/// The series for which a gateway need not ask the other nodes.
fn basics(app: &App, text: &mut Exposition) {
    let (view, nodes) = (app.cluster.view(), app.cluster.nodes());
    text.single(metrics::KERNELS, view.kernels.len());
    text.single(metrics::HOSTS, view.hosts.len());
    let is_up = |node| u8::from(app.cluster.is_up(node));
    text.series(
        metrics::NODE_UP,
        nodes.iter().map(|node| ([node.as_str()], is_up(node))),
    );
    let replicas = view.replicas_by_host().into_iter();
    text.series(
        metrics::REPLICAS,
        replicas.map(|(host, count)| ([host.as_str()], count)),
    );
}

fn of_cluster(app: &App, picture: &Picture, text: &mut Exposition) {
    let (summary, nodes) = (&picture.overview.summary, app.cluster.nodes());
    text.series(
        metrics::PROBLEM,
        summary.problems.iter().map(|it| ([&it.kind, &it.node], 1)),
    );
    text.single(metrics::MAJORITY, u8::from(summary.voters_up > summary.voters / 2));
    let leads = |node| u8::from(summary.leader.as_ref() == Some(node));
    text.series(metrics::LEADER, nodes.iter().map(|node| ([node.as_str()], leads(node))));
    text.series(
        metrics::HOST_STATES,
        HOST_STATES.map(|state| ([state], summary.hosts.get(state).unwrap_or(&0))),
    );
    let gpus = picture
        .overview
        .hosts
        .iter()
        .filter(|host| !host.gpus.is_empty())
        .flat_map(|host| {
            let count = |state| {
                host.gpus
                    .iter()
                    .filter(|gpu| diagnosis::state_of(gpu.state) == state)
                    .count()
            };
            GPU_STATES.map(|state| ([host.name.as_str(), state], count(state)))
        });
    text.series(metrics::GPUS, gpus);
}

fn of_kernels(picture: &Picture, text: &mut Exposition) {
    let (kernels, states) = (&picture.overview.kernels, &picture.overview.summary.kernels);
    text.series(
        metrics::KERNEL_STATES,
        KERNEL_STATES.map(|state| ([state], states.get(state).unwrap_or(&0))),
    );
    text.single(
        metrics::UNDER_REPLICATED,
        kernels.iter().filter(|it| it.lacking > 0).count(),
    );
    text.single(metrics::LAGGING, picture.lagging);
    text.single(metrics::MOVES, kernels.iter().filter(|it| it.moving.is_some()).count());
    text.single(metrics::TAKEOVERS, picture.takeovers);
    let mut by_user = |metric, amount: fn(&KernelRow) -> u32| {
        let mut sums: BTreeMap<&str, u32> = BTreeMap::new();
        kernels
            .iter()
            .for_each(|it| *sums.entry(&it.owner).or_default() += amount(it));
        text.series(metric, sums.into_iter().map(|(user, sum)| ([user], sum)));
    };
    by_user(metrics::WAITING, |kernel| kernel.awaited.is_some().into());
    by_user(metrics::HELD, |kernel| kernel.gpus);
}

fn of_nodes(picture: &Picture, text: &mut Exposition) {
    let nodes = || picture.vitals.iter().map(|(node, vitals)| (node.as_str(), vitals));
    text.series(metrics::NODE_INFO, nodes().map(|(node, it)| ([node, &it.version], 1)));
    let mut add =
        |metric, value: fn(&Vitals) -> u64| text.series(metric, nodes().map(|(node, it)| ([node], value(it))));
    add(metrics::RESTARTS, |it| it.restarts);
    add(metrics::MEMORY, |it| it.memory.total);
    add(metrics::MEMORY_AVAILABLE, |it| it.memory.available);
    let disks = || nodes().flat_map(|(node, it)| it.disks.iter().map(move |(name, room)| ([node, name], room)));
    text.series(metrics::DISK, disks().map(|(labels, room)| (labels, room.total)));
    text.series(
        metrics::DISK_AVAILABLE,
        disks().map(|(labels, room)| (labels, room.available)),
    );
    let ends = nodes().flat_map(|(node, it)| {
        it.certificates
            .iter()
            .map(move |(name, life)| ([node, name], life.until))
    });
    text.series(metrics::CERTIFICATE, ends);
    for (metric, source) in [
        (metrics::CELLS, &histogram::CELLS),
        (metrics::COMMITS, &histogram::COMMITS),
        (metrics::STARTS, &histogram::STARTS),
        (metrics::GPU_WAITS, &histogram::GPU_WAITS),
    ] {
        text.histogram(
            metric,
            nodes().filter_map(|(node, it)| Some((node, it.histograms.get(source.name)?))),
        );
    }
}
