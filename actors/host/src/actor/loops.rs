//! The host's loops. Their supervisor is a child of the host actor, so they end with it, and each start of the actor has loops of its own.

use std::time::{Duration, Instant};

use nbos_objects::SWEEP_GRACE;
use nbos_supervision::{ChildSpec, Error, Options, Supervisor};
use ractor::ActorRef;
use tokio::sync::broadcast::error::RecvError;

use super::{Arguments, COLLECT_AGAIN, Message, RETRY, SWEEP_TOGETHER};
use crate::garbage::Collection;
use crate::{load, memory, trespass};

/// The control group may be electing; registration goes on until it succeeds.
const REGISTER_WITHIN: Duration = Duration::from_secs(5);

/// Objects live ten minutes at least (the store's grace), so looking more often finds nothing.
const COLLECT_EVERY: Duration = Duration::from_secs(600);

/// The host may be starting many replicas.
const OFFER_WITHIN: Duration = Duration::from_secs(60);

/// Save points and checkpoints replace their chunks every few seconds. A store is swept whenever it has grown by so many bytes, as soon as
/// the grace of a sweep allows.
const SWEEP_AFTER_BYTES: u64 = 256 << 20;

/// Their supervisor stands beside that of the replicas.
pub(super) fn path(arguments: &Arguments) -> String {
    let above = arguments.replicas.path().rsplit_once('/');
    above.map_or_else(|| "loops".to_owned(), |(above, _)| format!("{above}/loops"))
}

pub(super) async fn start(arguments: &Arguments, host: &ActorRef<Message>) -> Result<(), Error> {
    let (path, parent) = (path(arguments), Some(host.get_cell()));
    let supervisor = Supervisor::start(&arguments.tree, parent, &path, Options::one_for_one()).await?;
    let with = (arguments, host);
    let mut loops = vec![
        task("placements", with, follow_placements),
        task("hibernation", with, pass_offers),
        task("garbage", with, collect_old),
        task("sweeps", with, sweep_growth),
        task("heap", with, |it, _| it.services.sleepers.trim_heap()),
        task("load", with, |it, _| load::report(it.services.gpus, it.control)),
        task("memory", with, |it, _| {
            memory::spare(
                it.services.mesh.local().clone(),
                it.control,
                it.replicas,
                it.services.gpus,
            )
        }),
    ];
    if arguments.services.options.is_isolated() {
        loops.push(task("trespass", with, |it, _| trespass::watch(it.services, it.control)));
    }
    for child in loops {
        supervisor.add(child).await?;
    }
    Ok(())
}

fn task<F: Future<Output = ()> + Send + 'static>(
    name: &str,
    (arguments, host): (&Arguments, &ActorRef<Message>),
    run: fn(Arguments, ActorRef<Message>) -> F,
) -> ChildSpec {
    let (arguments, host) = (arguments.clone(), host.clone());
    ChildSpec::task(name, move || run(arguments.clone(), host.clone()))
}

async fn follow_placements(arguments: Arguments, host: ActorRef<Message>) {
    let mut view = arguments.control.watch();
    while host.cast(Message::Reconcile).is_ok() && view.changed().await.is_ok() {}
}

/// Passes on one offer at a time, so that a session that wakes does not wait behind many that fall asleep.
async fn pass_offers(arguments: Arguments, host: ActorRef<Message>) {
    let mut offers = arguments.services.sleepers.offers();
    loop {
        match offers.recv().await {
            Ok(kernel) => {
                let offer = |done| Message::Hibernate(kernel, done);
                let _ = host.call(offer, Some(OFFER_WITHIN)).await;
            }
            Err(RecvError::Lagged(_)) => {}
            Err(RecvError::Closed) => return,
        }
    }
}

async fn collect_old(_: Arguments, host: ActorRef<Message>) {
    loop {
        tokio::time::sleep(COLLECT_EVERY).await;
        let _ = host.cast(Message::CollectGarbage(Collection::Old, COLLECT_AGAIN));
    }
}

/// Orders a sweep whenever the store has grown much since the last one.
async fn sweep_growth(arguments: Arguments, host: ActorRef<Message>) {
    let objects = arguments.services.objects;
    let (mut least, mut swept) = (objects.stats().stored_bytes, Instant::now());
    loop {
        tokio::time::sleep(SWEEP_TOGETHER).await;
        let stored = objects.stats().stored_bytes;
        least = least.min(stored);
        if stored >= least + SWEEP_AFTER_BYTES && swept.elapsed() >= SWEEP_GRACE {
            (least, swept) = (stored, Instant::now());
            let _ = host.cast(Message::CollectGarbage(Collection::Sweep, COLLECT_AGAIN));
        }
    }
}

/// Tells the control group of this host, until it has heard.
pub(super) async fn register(Arguments { services, control, .. }: Arguments) {
    let (host, incarnation, gpus) = (
        services.mesh.local(),
        services.mesh.incarnation().0,
        services.gpus.installed(),
    );
    while let Err(error) = control
        .register_host(host.clone(), incarnation, gpus, REGISTER_WITHIN)
        .await
    {
        tracing::info!(%error, "host not registered yet");
        tokio::time::sleep(RETRY).await;
    }
    tracing::info!(gpus, "host registered");
}
