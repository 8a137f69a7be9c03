//! One picture of the cluster, from which `nbos status`, `nbos top`, the page `/cluster` and the metrics all answer.
//!
//! The picture is taken only when a client asks, and all clients share it. `diagnosis` finds its problems.

pub(crate) mod diagnosis;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use nbos_control::{ControlState, KernelRecord};
use nbos_protocol::health::{KernelRow, Overview, Summary, Vitals};
use nbos_protocol::time::now_us;
use nbos_protocol::{KernelId, NodeName, ReplicaInfo, admin};
use tokio::sync::Mutex;

use self::diagnosis::Facts;
use crate::app::App;
use crate::model;
use crate::rest::notebook;

/// A picture serves for this long, and longer with each kernel, so that its cost stays a small share of a core.
const FRESH_FOR: Duration = Duration::from_secs(1);
const FRESH_FOR_EACH: Duration = Duration::from_millis(2);
const FRESH_AT_MOST: Duration = Duration::from_secs(8);

/// The replicas of a new kernel have this long to come up.
const STARTING_FOR_US: u64 = 20_000_000;

/// A replica lags when its log is so many entries behind. A cell makes two.
const LAGS_FROM: u64 = 50;

#[derive(Default)]
pub(crate) struct Observer(Mutex<Option<Arc<Picture>>>);

pub(crate) struct Picture {
    taken: Instant,
    /// The overview as admins see it.
    pub(crate) overview: Overview,
    json: OnceLock<Bytes>,
    pub(crate) vitals: BTreeMap<NodeName, Vitals>,
    /// The number of kernels with a replica that lags.
    pub(crate) lagging: usize,
    epochs: BTreeMap<KernelId, u64>,
    /// The changes of executors that this gateway's pictures have shown.
    pub(crate) takeovers: u64,
}

impl Observer {
    pub(crate) async fn picture(&self, app: &App) -> Arc<Picture> {
        let mut last = self.0.lock().await;
        if let Some(fresh) = last
            .as_ref()
            .filter(|it| it.taken.elapsed().as_millis() < it.overview.fresh_for_ms.into())
        {
            return Arc::clone(fresh);
        }
        let picture = Box::pin(Picture::take(app, last.as_deref())).await;
        Arc::clone(last.insert(Arc::new(picture)))
    }
}

impl Picture {
    pub(crate) fn json(&self) -> Bytes {
        let write = || {
            serde_json::to_vec(&self.overview)
                .expect("invariant: an overview is JSON")
                .into()
        };
        self.json.get_or_init(write).clone()
    }

    async fn take(app: &App, before: Option<&Self>) -> Self {
        let (cluster, view, now_us) = (&app.cluster, app.cluster.view(), now_us());
        let (hosts, infos, vitals) =
            tokio::join!(cluster.hosts(), cluster.infos(view.kernels.values()), cluster.vitals());
        let (notebooks, replicas) = (notebook::Index::of(&view), app.rules.get().replicas);
        let (mut kernels, mut epochs) = (Vec::new(), BTreeMap::new());
        for record in view.kernels.values() {
            let infos = infos.get(&record.id).map(Vec::as_slice).unwrap_or_default();
            let kernel = model::kernel_record(record, notebooks.get(record), infos);
            let known = before.and_then(|before| before.epochs.get(&record.id).copied());
            // Replicas that do not answer tell no epoch.
            epochs.extend(
                known
                    .max(infos.iter().map(|info| info.epoch.0).max())
                    .map(|epoch| (record.id, epoch)),
            );
            let wanted = if view.foreign.contains(&record.id) { 1 } else { replicas };
            let is_new = now_us.saturating_sub(record.created_us) < STARTING_FOR_US;
            kernels.push(row(record, kernel, wanted, |host| {
                is_new && cluster.is_up(&host.into())
            }));
        }
        let voters = cluster.control.voters();
        let facts = Facts {
            now: now_us / 1_000_000,
            down: awaited_nodes(app, &view).filter(|node| !cluster.is_up(node)).collect(),
            start_failure: nbos_control::internal::start_failure(&view),
            voters: &voters,
            replicas,
            hosts: &hosts,
            kernels: &kernels,
            vitals: &vitals,
        };
        let summary = Summary {
            problems: diagnosis::problems(&facts),
            leader: vitals
                .iter()
                .find(|(_, it)| it.leads && facts.has_majority())
                .map(|(node, _)| node.clone()),
            voters: voters.len(),
            voters_up: facts.voters_up(),
            hosts: count(hosts.iter().map(|host| host.status.as_str())),
            gpus: count(
                hosts
                    .iter()
                    .flat_map(|host| &host.gpus)
                    .map(|gpu| diagnosis::state_of(gpu.state)),
            ),
            kernels: count(kernels.iter().map(|kernel| kernel.state.as_str())),
            versions: count(vitals.values().map(|it| it.version.as_str())),
        };
        let fresh_for = FRESH_AT_MOST.min(FRESH_FOR + FRESH_FOR_EACH * kernels.len() as u32);
        Self {
            taken: Instant::now(),
            overview: Overview {
                now_ms: now_us / 1_000,
                fresh_for_ms: fresh_for.as_millis() as u64,
                summary,
                hosts,
                kernels,
            },
            json: OnceLock::new(),
            vitals,
            lagging: infos.values().filter(|infos| lags(infos)).count(),
            takeovers: before.map_or(0, |before| before.takeovers + before.takeovers_until(&epochs)),
            epochs,
        }
    }

    /// A kernel's first epoch is no take-over.
    fn takeovers_until(&self, epochs: &BTreeMap<KernelId, u64>) -> u64 {
        let since = |(kernel, now): (&KernelId, &u64)| Some(now.saturating_sub(*self.epochs.get(kernel)?.max(&1)));
        epochs.iter().filter_map(since).sum()
    }
}

/// The number of times that each name occurs.
pub(crate) fn count<'a>(names: impl Iterator<Item = &'a str>) -> BTreeMap<String, usize> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    names.for_each(|name| *counts.entry(name).or_default() += 1);
    counts
        .into_iter()
        .map(|(name, count)| (name.to_owned(), count))
        .collect()
}

/// The nodes that should be up: all but added hosts that are still coming, or going.
fn awaited_nodes(app: &App, view: &ControlState) -> impl Iterator<Item = NodeName> {
    let nodes = app.cluster.nodes().into_iter();
    nodes.filter(|node| {
        !view.has_removed(node) && (view.hosts.contains_key(node) || !view.scaled.hosts.contains_key(node))
    })
}

/// `is_starting` excuses the replica on a host.
fn row(record: &KernelRecord, kernel: admin::Kernel, wanted: usize, is_starting: impl Fn(&str) -> bool) -> KernelRow {
    let moving = kernel.moves.into_iter().next();
    let is_target = |host: &str| moving.as_ref().is_some_and(|moving| moving.to == host);
    let is_silent = |replica: &&admin::Replica| replica.role == "joining" && !is_starting(&replica.host);
    let silent: Vec<_> = kernel
        .replicas
        .iter()
        .filter(is_silent)
        .map(|it| it.host.clone())
        .collect();
    let working = kernel.replicas.len() - silent.len();
    let state = match (&kernel.resources.awaited, kernel.asleep) {
        (Some(_), _) => "waiting".to_owned(),
        (None, true) => "asleep".to_owned(),
        (None, false) => kernel.state,
    };
    KernelRow {
        id: kernel.id,
        owner: kernel.owner,
        notebook: kernel.notebook.map(|notebook| notebook.path).unwrap_or_default(),
        state,
        executor: kernel.executor,
        hosts: kernel.replicas.into_iter().map(|replica| replica.host).collect(),
        silent: silent.into_iter().filter(|host| !is_target(host)).collect(),
        lacking: wanted.max(record.replicas.len()).saturating_sub(working),
        gpus: kernel.resources.leased,
        awaited: kernel.resources.awaited,
        moving,
    }
}

fn lags(infos: &[ReplicaInfo]) -> bool {
    let newest = infos.iter().map(|info| info.log).max().unwrap_or_default();
    infos
        .iter()
        .any(|info| info.lacks > 0 || newest - info.log >= LAGS_FROM)
}
