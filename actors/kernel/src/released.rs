//! Released items that working code no longer uses, and the old formats of the log.

mod log;
pub mod model;

use nbos_protocol::{KernelId, KernelSpec, Member, Membership};
use nbos_supervision::{StartFuture, Tree};
use ractor::ActorCell;

use crate::internal::{Assignment, start_replica};
use crate::state::ReplicaNumber;
use crate::{HostServices, ReplicaHandle};

/// Which replica this is.
#[derive(Clone, Debug)]
pub struct Identity {
    pub kernel: KernelId,
    pub replica: ReplicaNumber,
    pub spec: KernelSpec,
    pub membership: Membership,
    /// Members of the group at its birth; a replica among them may form it.
    pub founders: Vec<Member>,
}

/// Starts a replica under a supervisor. `path` is its place in the tree.
pub fn spawn(
    identity: Identity,
    services: HostServices,
    tree: Tree,
    path: String,
    supervisor: ActorCell,
) -> StartFuture {
    let assignment = Assignment {
        kernel: identity.kernel,
        replica: identity.replica,
        spec: (&identity.spec).into(),
        membership: identity.membership,
        founders: identity.founders,
        is_new: false,
    };
    start_replica(assignment, services, tree, path, supervisor)
}

impl ReplicaHandle {
    /// The kernel's directory or notebook has another path.
    pub fn relocate(&self, spec: KernelSpec) {
        self.set_spec((&spec).into());
    }
}
