//! Has this host run the foreign kernels that the control state places here.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::join_all;
use nbos_kernel::HostServices;
use nbos_protocol::internal::Specification;
use nbos_protocol::{InstalledKernel, KernelId, NodeName, ReplicaInfo};
use nbos_scheduler::{ControlState, KernelRecord};
use nbos_supervision::{ChildSpec, Restart, SupervisorHandle, Tree};
use ractor::rpc::CallResult;
use ractor::{Actor, ActorRef};

use crate::actor::{Arguments, Identity, Message, Replica};
use crate::specs::installed;

/// A kernel's actor answers at once or is hung.
const ANSWER_WITHIN: Duration = Duration::from_millis(400);

/// The services that the foreign kernels of a host share.
#[derive(Clone)]
pub struct Services {
    pub host: HostServices,
    /// Where processes have their private directories; it goes with the node.
    pub sockets: PathBuf,
    /// Where is kept how often each kernel has begun.
    pub lives: PathBuf,
    /// The environment of the cluster's own Python, which may have kernelspecs.
    pub prefix: Option<PathBuf>,
}

/// Starts and stops the foreign kernels of a host.
pub struct Reconciler {
    services: Services,
    tree: Tree,
    supervisor: SupervisorHandle,
    /// Replica by kernel.
    running: BTreeMap<KernelId, u64>,
}

impl Reconciler {
    /// Kernels run below the supervisor, one child each.
    pub fn new(services: Services, tree: Tree, supervisor: SupervisorHandle) -> Self {
        Self {
            services,
            tree,
            supervisor,
            running: BTreeMap::new(),
        }
    }

    /// The kernelspecs of this host. Reads files.
    pub fn installed(&self) -> impl FnOnce() -> BTreeMap<String, InstalledKernel> + Send + use<> {
        let prefix = self.services.prefix.clone();
        move || installed(prefix.as_deref())
    }

    /// Starts and stops what the control state wants. False when something is to be tried again.
    pub async fn reconcile(&mut self, state: &ControlState) -> bool {
        let wanted = wanted(state, self.services.host.mesh.local());
        for kernel in over(&self.running, &wanted) {
            self.running.remove(&kernel);
            if let Err(error) = self.supervisor.remove(&kernel.to_string()).await {
                tracing::warn!(%error, %kernel, "foreign kernel not stopped in time");
            }
            // Where that fails, a note of a few bytes stays.
            let _ = fs::remove_file(self.services.lives.join(kernel.to_string()));
        }
        let mut is_done = true;
        for (kernel, identity) in wanted {
            if !self.running.contains_key(&kernel) {
                is_done &= self.start(identity).await;
            }
        }
        is_done
    }

    async fn start(&mut self, identity: Identity) -> bool {
        let (kernel, replica) = (identity.kernel, identity.replica);
        let name = kernel.to_string();
        if let Some(left) = self.supervisor.child(&name) {
            // An earlier life of the host actor has left it. With its variables it stays, unless it is of an older placement.
            let left = ActorRef::<Message>::from(left);
            let answer = left.call(Message::Info, Some(ANSWER_WITHIN)).await;
            if matches!(answer, Ok(CallResult::Success(info)) if info.replica == replica) {
                self.running.insert(kernel, replica);
                return true;
            }
            let _ = self.supervisor.remove(&name).await;
        }
        let arguments = Arguments {
            identity,
            services: self.services.clone(),
            tree: self.tree.clone(),
            path: format!("{}/{name}", self.supervisor.path()),
        };
        match self.supervisor.add(child(name, arguments)).await {
            Ok(_) => {
                self.running.insert(kernel, replica);
                true
            }
            Err(error) => {
                tracing::warn!(%error, %kernel, replica, "foreign kernel not started");
                false
            }
        }
    }

    /// The kernel's directory or notebook has another path, with which its next process begins.
    #[doc(hidden)]
    pub fn set_spec(&self, kernel: KernelId, spec: Specification) {
        if let Some(actor) = self.supervisor.child(&kernel.to_string()) {
            let _ = ActorRef::<Message>::from(actor).cast(Message::Relocated(Box::new(spec)));
        }
    }

    /// What the kernels here tell of themselves; those that do not answer in time are left out.
    pub fn infos(&self, within: Duration) -> impl Future<Output = Vec<ReplicaInfo>> + Send + use<> {
        let kernels = self.running.keys();
        let actors = kernels.filter_map(|kernel| self.supervisor.child(&kernel.to_string()));
        let actors: Vec<ActorRef<Message>> = actors.map(ActorRef::from).collect();
        async move {
            let asked = actors.iter().map(|actor| actor.call(Message::Info, Some(within)));
            let answers = join_all(asked).await.into_iter();
            let infos = answers.filter_map(|answer| match answer {
                Ok(CallResult::Success(info)) => Some(info),
                Ok(CallResult::Timeout | CallResult::SenderError) | Err(_) => None,
            });
            infos.collect()
        }
    }
}

fn child(name: String, arguments: Arguments) -> ChildSpec {
    ChildSpec::new(name, "foreign-kernel", Restart::Permanent, move |supervisor| {
        let mut arguments = arguments.clone();
        let Identity { kernel, replica, .. } = arguments.identity;
        arguments.identity.lives = lives(&arguments.services.lives, kernel, replica);
        async move {
            let (actor, _) = Actor::spawn_linked(None, Replica, arguments, supervisor).await?;
            Ok(actor.get_cell())
        }
    })
}

/// The kernels that run and are not wanted any more, or not as this replica.
fn over(running: &BTreeMap<KernelId, u64>, wanted: &BTreeMap<KernelId, Identity>) -> Vec<KernelId> {
    let is_over = |kernel: &KernelId, replica: u64| wanted.get(kernel).is_none_or(|wanted| wanted.replica != replica);
    let over = running.iter().filter(|(kernel, replica)| is_over(kernel, **replica));
    over.map(|(kernel, _)| *kernel).collect()
}

/// The kernels that are to run on a host.
fn wanted(state: &ControlState, host: &NodeName) -> BTreeMap<KernelId, Identity> {
    let records = state.foreign.iter().filter_map(|kernel| state.kernels.get(kernel));
    let here = records.filter_map(|record| Some((record.id, identity(state, record, host)?)));
    here.collect()
}

fn identity(state: &ControlState, record: &KernelRecord, host: &NodeName) -> Option<Identity> {
    let placement = record.replicas.iter().find(|placement| placement.host == *host)?;
    // Where the kernel was before is kept in the place of its founders.
    let before = record.founders.iter().find(|before| *before != placement);
    Some(Identity {
        kernel: record.id,
        replica: placement.replica,
        spec: (*state.spec_of(record)).clone(),
        lives: 0,
        lost: before.map(|before| before.host.clone()),
    })
}

/// How often this replica has begun before now. Without the file, which a full disk may forbid, it counts as new.
fn lives(dir: &Path, kernel: KernelId, replica: u64) -> u64 {
    let file = dir.join(kernel.to_string());
    let kept = fs::read_to_string(&file).unwrap_or_default();
    let mut numbers = kept.split(' ').map(str::parse::<u64>);
    let lives = match (numbers.next(), numbers.next()) {
        (Some(Ok(of)), Some(Ok(lives))) if of == replica => lives,
        _ => 0,
    };
    let written = fs::create_dir_all(dir).and_then(|()| fs::write(&file, format!("{replica} {}", lives + 1)));
    if let Err(error) = written {
        tracing::warn!(%error, %kernel, "it is not kept that a foreign kernel has begun");
    }
    lives
}

#[cfg(test)]
mod tests {
    use nbos_scheduler::Command;

    use super::*;

    #[test]
    fn a_kernel_runs_where_it_is_placed_and_knows_the_host_that_was_lost() {
        let (one, other) = (NodeName::from("h1"), NodeName::from("h2"));
        let mut state = ControlState::default();
        for host in [&one, &other] {
            state.apply(Command::RegisterHost {
                host: host.clone(),
                incarnation: 1,
                gpus: 0,
            });
        }
        let id = KernelId::random();
        let spec = nbos_protocol::KernelSpec::default();
        state.apply(Command::CreateForeign {
            id,
            spec: spec.clone(),
            host: one.clone(),
            at_us: 1,
        });
        state.apply(Command::CreateKernel {
            id: KernelId::random(),
            spec,
            hosts: vec![one.clone()],
            at_us: 1,
        });
        assert!(wanted(&state, &other).is_empty());
        let first = wanted(&state, &one).remove(&id).expect("it runs here");
        assert_eq!((wanted(&state, &one).len(), first.lost), (1, None));
        state.apply(Command::Rehome {
            kernel: id,
            from: first.replica,
            to: other.clone(),
        });
        assert!(wanted(&state, &one).is_empty());
        let second = wanted(&state, &other).remove(&id).expect("it runs there");
        assert_eq!(second.lost, Some(one));
        assert!(second.replica > first.replica);
    }

    #[test]
    fn lives_are_counted_for_each_replica() {
        let dir = tempfile::tempdir().expect("a directory");
        let kernel = KernelId::random();
        let count = |replica| lives(&dir.path().join("lives"), kernel, replica);
        assert_eq!([count(3), count(3), count(3), count(4), count(4)], [0, 1, 2, 0, 1]);
    }
}
