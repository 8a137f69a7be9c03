//! The host's loops. Their supervisor is a child of the host actor, so they end with it, and each start of the actor has loops of its own.

use std::time::{Duration, Instant};

use nbos_supervision::{BackOff, ChildSpec, Error, Options, Supervisor};
use ractor::ActorRef;
use ractor::rpc::CallResult;
use tokio::sync::broadcast::error::RecvError;

use super::{Arguments, Message, RETRY};
use crate::extensions::Extensions;
use crate::garbage::Collection;
use crate::{load, memory, memory_guard, ports, trespass};

/// The control group may be electing; registration goes on until it succeeds.
const REGISTER_WITHIN: Duration = Duration::from_secs(5);

/// Objects live ten minutes at least (the store's grace), so looking more often finds nothing.
const COLLECT_EVERY: Duration = Duration::from_secs(600);

/// The host may be starting many replicas.
const OFFER_WITHIN: Duration = Duration::from_secs(60);

/// How often a collection of old chunks is tried: a replica may disturb it by hibernating or waking.
const COLLECT_ATTEMPTS: u32 = 4;

/// The pauses between sweeps while garbage is left. A replica that is behind catches up within the first, and holds end after some of the last.
const SWEEP_AGAIN: BackOff = BackOff::from_millis(50, 4_000);

/// After a sweep the host rests for as long as it took, up to this time, so that sweeps leave most of a processor to cells.
const LONGEST_REST: Duration = Duration::from_millis(200);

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
        task("sweeps", with, sweep),
        task("heap", with, |it, _| it.services.sleepers.trim_heap()),
        task("load", with, |it, _| load::report(it.services.gpus, it.control)),
        Extensions::child(arguments.clone()),
        task("ports", with, |it, _| ports::serve(it.services, it.replicas)),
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
    if memory_guard::is_wanted() {
        loops.push(task("memory-guard", with, |_, _| memory_guard::guard()));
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
        for _ in 0..COLLECT_ATTEMPTS {
            if collect(&host, Collection::Old).await {
                break;
            }
            tokio::time::sleep(RETRY).await;
        }
    }
}

/// Sweeps when a replica has replaced chunks or room is short, and again until no garbage is left.
async fn sweep(arguments: Arguments, host: ActorRef<Message>) {
    let objects = arguments.services.objects;
    let mut attempts: Option<u32> = None;
    loop {
        let again = tokio::time::sleep(SWEEP_AGAIN.pause(attempts.unwrap_or_default()));
        let next = tokio::select! {
            () = objects.sweep_wanted() => 0,
            () = again, if attempts.is_some() => attempts.unwrap_or_default().saturating_add(1),
        };
        let began = Instant::now();
        let is_empty = objects.stats().blobs == 0;
        let is_done = is_empty || collect(&host, Collection::Sweep).await && !objects.has_leftovers();
        attempts = (!is_done).then_some(next);
        tokio::time::sleep(began.elapsed().min(LONGEST_REST)).await;
    }
}

/// False when the host does not know all its chunks now.
async fn collect(host: &ActorRef<Message>, collection: Collection) -> bool {
    let answer = host.call(|done| Message::CollectGarbage(collection, done), None).await;
    matches!(answer, Ok(CallResult::Success(true)))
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
