//! Tasks, each with an owner that ends it.
//!
//! | the task | start it with | it ends |
//! |---|---|---|
//! | is a loop that the node depends on | [`ChildSpec::task`] | with its supervisor, which restarts it |
//! | works for an actor | [`SpawnTask::spawn_task`] | with the actor, which its panic restarts |
//! | works for a value | [`spawn_scoped`], or a `JoinSet` | when the handle is dropped |
//! | cleans up after its owner | [`spawn`] | by a deadline of its own |
#![allow(clippy::disallowed_methods, reason = "all other code starts its tasks here")]

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef};
use tokio::task::JoinHandle;
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument as _;

use crate::{ChildSpec, Restart};

/// The beginning of the reason with which an actor stops after a panic in one of its tasks. Its supervisor counts that as a failure.
pub(crate) const PANICKED: &str = "a task panicked: ";

/// A task that ends when this handle is dropped.
pub type ScopedTask<T = ()> = AbortOnDropHandle<T>;

/// Starts a task that nothing ends: only for work with a deadline that has to outlive its owner, such as giving back a lease.
///
/// The events of all tasks belong to the span that is entered at their start, so they name the kernel and the cell too.
pub fn spawn<F>(task: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    tokio::spawn(task.in_current_span())
}

/// Starts a task that ends when its handle is dropped.
pub fn spawn_scoped<F>(task: F) -> ScopedTask<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    AbortOnDropHandle::new(spawn(task))
}

/// Tasks that belong to an actor: `myself.spawn_task(async move { … })`.
pub trait SpawnTask {
    /// Starts a task that ends with the actor, however that ends. A panic in the task makes the actor fail.
    fn spawn_task(&self, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()>;
}

impl SpawnTask for ActorCell {
    fn spawn_task(&self, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        spawn_for(self.clone(), Box::pin(task))
    }
}

/// The task is boxed, because tokio's code for a task is compiled once for each type of future.
fn spawn_for(owner: ActorCell, task: BoxFuture<'static, ()>) -> JoinHandle<()> {
    spawn(async move {
        tokio::select! {
            biased;
            _ = owner.wait(None) => {}
            outcome = AssertUnwindSafe(task).catch_unwind() => if let Err(panic) = outcome {
                owner.stop(Some(format!("{PANICKED}{}", message_of(&*panic))));
            }
        }
    })
}

fn message_of(panic: &(dyn Any + Send)) -> &str {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    formatted
        .or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("no message")
}

impl ChildSpec {
    /// A child that is a loop. `start` makes it anew after a panic and when an admin restarts it. A loop that returns stays stopped.
    ///
    /// ```
    /// use nbos_supervision::{ChildSpec, Options, Supervisor, Tree};
    ///
    /// # #[tokio::main] async fn main() -> Result<(), nbos_supervision::Error> {
    /// let tree = Tree::new("node");
    /// let root = Supervisor::start(&tree, None, "", Options::one_for_one()).await?;
    /// root.add(ChildSpec::task("waiting", std::future::pending)).await?;
    /// assert_eq!(tree.snapshot().children[0].path, "node/waiting");
    /// # root.stop().await }
    /// ```
    pub fn task<S, F>(name: impl Into<String>, start: S) -> Self
    where
        S: Fn() -> F + Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        task_child(name.into(), Arc::new(move || Box::pin(start())))
    }

    /// As [`ChildSpec::task`], for a loop that takes a copy of `arguments` at each start.
    pub fn task_with<A, F>(name: impl Into<String>, arguments: A, start: fn(A) -> F) -> Self
    where
        A: Clone + Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        Self::task(name, move || start(arguments.clone()))
    }
}

type MakeTask = Arc<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>;

fn task_child(name: String, start: MakeTask) -> ChildSpec {
    ChildSpec::actor(name, "task", Restart::Transient, || Task, start)
}

/// The actor that stands for a loop in the tree.
struct Task;

impl Actor for Task {
    type Msg = ();
    type State = JoinHandle<()>;
    type Arguments = MakeTask;

    async fn pre_start(&self, myself: ActorRef<()>, start: MakeTask) -> Result<Self::State, ActorProcessingErr> {
        let actor = myself.get_cell();
        Ok(myself.spawn_task(async move {
            start().await;
            actor.stop(None);
        }))
    }

    async fn post_stop(&self, _: ActorRef<()>, task: &mut Self::State) -> Result<(), ActorProcessingErr> {
        // The next loop starts only when this one has let go of what it holds.
        task.abort();
        let _ = task.await;
        Ok(())
    }
}
