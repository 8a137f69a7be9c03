//! How others talk to a supervisor.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use ractor::rpc::CallResult;
use ractor::{ActorCell, ActorRef, RpcReplyPort, SpawnErr};

use crate::supervisor::Message;
use crate::{ChildSpec, Error, Options, Restart, Supervisor, Tree};

/// Longest wait for a supervisor's answer: one child start (30 s) queued behind another one.
const ASK_DEADLINE: Duration = Duration::from_secs(60);

/// A cheap clone that addresses whatever supervisor runs at its path, so it stays good across restarts of the
/// supervisor itself. Only a supervisor of [`SupervisorHandle::nest`] gets its children back after such a restart; for
/// others, the code that starts the supervisor has to add them again.
#[derive(Debug, Clone)]
pub struct SupervisorHandle {
    tree: Tree,
    path: String,
    /// The supervisor this handle was made for; used once it has left the tree.
    first: ActorRef<Message>,
    /// The children to start again with a nested supervisor. The parent owns the list, because children may hold this handle.
    kept: Weak<Children>,
}

type Children = Mutex<Vec<ChildSpec>>;

impl SupervisorHandle {
    pub(crate) fn new(tree: Tree, path: String, first: ActorRef<Message>) -> Self {
        Self {
            tree,
            path,
            first,
            kept: Weak::new(),
        }
    }

    /// Starts a supervisor as a child. When it is restarted, it starts all children again that it had, in their order.
    ///
    /// # Errors
    /// As [`SupervisorHandle::add`].
    pub async fn nest(&self, name: &str, options: Options) -> Result<Self, Error> {
        let (path, children) = (self.child_path(name), Arc::default());
        let kept = Arc::downgrade(&children);
        let spec = nested(name, (self.tree.clone(), path.clone()), options, children);
        let first = self.add(spec).await?.into();
        Ok(Self {
            tree: self.tree.clone(),
            path,
            first,
            kept,
        })
    }

    /// Starts a child and keeps it running.
    ///
    /// # Errors
    /// [`Error::Start`] when its first start failed: it is not kept then. [`Error::AlreadyThere`],
    /// [`Error::BadName`], [`Error::Gone`].
    pub async fn add(&self, spec: ChildSpec) -> Result<ActorCell, Error> {
        let path = self.child_path(&spec.name);
        let lasting = (spec.restart != Restart::Temporary).then(|| spec.clone());
        let cell = ask(&self.current(), &path, |reply| Message::Add { spec, reply }).await?;
        if let (Some(spec), Some(kept)) = (lasting, self.kept.upgrade()) {
            let mut kept = kept.lock();
            kept.retain(|other| other.name != spec.name);
            kept.push(spec);
        }
        Ok(cell)
    }

    /// Stops a child for good and takes it out of the tree. Nothing happens when it is not there.
    pub async fn remove(&self, name: &str) -> Result<(), Error> {
        if let Some(kept) = self.kept.upgrade() {
            kept.lock().retain(|other| other.name != name);
        }
        let path = self.child_path(name);
        ask(&self.current(), &path, |reply| Message::Remove {
            name: name.to_owned(),
            reply,
        })
        .await
    }

    /// Stops a child and starts it again now; see [`Tree::restart`].
    pub async fn restart(&self, name: &str) -> Result<(), Error> {
        let path = self.child_path(name);
        ask(&self.current(), &path, |reply| Message::Restart {
            name: name.to_owned(),
            reply,
        })
        .await
    }

    /// Stops the children, newest first, then the supervisor; returns when it has ended.
    ///
    /// # Errors
    /// [`Error::Gone`] when that took longer than a minute.
    pub async fn stop(&self) -> Result<(), Error> {
        let cell = self.cell();
        cell.stop(None);
        cell.wait(Some(ASK_DEADLINE))
            .await
            .map_err(|_| Error::Gone(self.path.clone()))
    }

    /// Waits until the supervisor has ended, by a stop or by escalation. For the root's owner, who has no other way
    /// to learn that the node gave up.
    pub async fn ended(&self) {
        // Without a deadline there is no error to handle.
        let _ = self.cell().wait(None).await;
    }

    /// The supervisor's actor, to be the parent of another supervisor.
    pub fn cell(&self) -> ActorCell {
        self.current().get_cell()
    }

    /// The running child of this name.
    pub fn child(&self, name: &str) -> Option<ActorCell> {
        self.tree.cell(&self.child_path(name))
    }

    /// Where the supervisor stands in the tree.
    pub fn path(&self) -> &str {
        &self.path
    }

    fn current(&self) -> ActorRef<Message> {
        self.tree.supervisor(&self.path).unwrap_or_else(|| self.first.clone())
    }

    fn child_path(&self, name: &str) -> String {
        join(&self.path, name)
    }
}

fn nested(name: &str, (tree, path): (Tree, String), options: Options, children: Arc<Children>) -> ChildSpec {
    ChildSpec::new(name, "supervisor", Restart::Permanent, move |parent| {
        let (tree, path, children) = (tree.clone(), path.clone(), children.lock().clone());
        async move {
            let failed = |error: Error| SpawnErr::StartupFailed(error.into());
            let supervisor = Supervisor::start(&tree, Some(parent), &path, options)
                .await
                .map_err(failed)?;
            for child in children {
                match supervisor.add(child).await {
                    // The child's owner may have missed it meanwhile, and added it.
                    Ok(_) | Err(Error::AlreadyThere(_)) => {}
                    Err(error) => {
                        supervisor.cell().kill();
                        return Err(failed(error));
                    }
                }
            }
            Ok(supervisor.cell())
        }
    })
}

/// The path of a child below a path.
pub(crate) fn join(path: &str, name: &str) -> String {
    if path.is_empty() {
        name.to_owned()
    } else {
        format!("{path}/{name}")
    }
}

/// One request to a supervisor, with its deadline.
pub(crate) async fn ask<T: Send + 'static>(
    supervisor: &ActorRef<Message>,
    path: &str,
    message: impl FnOnce(RpcReplyPort<Result<T, Error>>) -> Message,
) -> Result<T, Error> {
    match supervisor.call(message, Some(ASK_DEADLINE)).await {
        Ok(CallResult::Success(result)) => result,
        Ok(CallResult::Timeout | CallResult::SenderError) | Err(_) => Err(Error::Gone(path.to_owned())),
    }
}
