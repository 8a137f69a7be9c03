//! The surroundings that all parts of a replica share. A part's own state is not here.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use nbos_protocol::Level;
use nbos_supervision::{ScopedTask, SpawnTask, Status, Tree};
use ractor::ActorRef;
use tokio::task::JoinHandle;

use super::message::Message;
use super::{Assignment, HostServices};
use crate::core::{Event, Micros};

pub(super) struct Context {
    pub(super) identity: Assignment,
    pub(super) services: HostServices,
    pub(super) myself: ActorRef<Message>,
    pub(super) tree: Tree,
    pub(super) path: String,
}

/// A timer keeps the earliest time that it was set to, so most steps start no task.
#[derive(Default)]
pub(super) struct Timer(Option<(Micros, ScopedTask)>);

impl Context {
    /// Runs a task that ends with the actor, and gives the actor its result.
    pub(super) fn pipe<M: Into<Message>>(&self, task: impl Future<Output = M> + Send + 'static) -> JoinHandle<()> {
        let myself = self.myself.clone();
        self.myself.spawn_task(async move {
            let _ = myself.cast(task.await.into());
        })
    }

    /// The core hears of the event after its present step.
    pub(super) fn tell(&self, event: Event) {
        let _ = self.myself.cast(event.into());
    }

    /// The kernel's name in the GPU ledger and in the index of files.
    pub(super) fn session(&self) -> String {
        self.identity.kernel.to_string()
    }

    pub(super) fn level(&self) -> Level {
        self.services.mesh.levels().oldest
    }

    /// The Python process is not an actor, but people look for it in the tree.
    pub(super) fn note_python(&self, status: Status, error: Option<&str>) {
        self.tree
            .note(&format!("{}/python", self.path), "python", status, error);
    }
}

impl Timer {
    pub(super) fn set(&mut self, cx: &Context, at: Option<Micros>, message: fn() -> Message) {
        if let Some(at) = at.filter(|at| self.0.as_ref().is_none_or(|(set, _)| at < set)) {
            let pause = tokio::time::sleep(Duration::from_micros(at.saturating_sub(now())));
            self.0 = Some((at, ScopedTask::new(cx.pipe(pause.map(move |()| message())))));
        }
    }
}

/// Unix time that never jumps: the wall clock at the first call, carried on by the monotonic clock.
pub(super) fn now() -> Micros {
    static START: OnceLock<(Instant, Micros)> = OnceLock::new();
    let (start, wall) = START.get_or_init(|| (Instant::now(), nbos_protocol::time::now_us()));
    wall + Micros::try_from(start.elapsed().as_micros()).unwrap_or(Micros::MAX)
}
