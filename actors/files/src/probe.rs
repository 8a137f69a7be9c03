//! Whether all hosts see one directory, as on NFS. They prove it by its mark, and nothing is copied then.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use nbos_consensus::service::read;
use nbos_mesh::codec::to_bytes;
use nbos_mesh::{Mesh, NodeName, Post};
use nbos_supervision::{ChildSpec, Restart};
use parking_lot::Mutex;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::time::Instant;

use crate::files::Files;
use crate::mark::Mark;

/// Its mesh path.
const PATH: &str = "marks";

const ASK_WITHIN: Duration = Duration::from_secs(1);

/// So long a directory counts as one host's own once another host has not seen it.
const APART: Duration = Duration::from_secs(60);

/// Answers hosts that ask whether this one sees the directory of a mark.
pub struct SharedDirectoryProbe;

impl SharedDirectoryProbe {
    /// The child of a node's supervisor.
    pub fn child(files: Files) -> ChildSpec {
        ChildSpec::actor("marks", "marks", Restart::Permanent, || Self, files)
    }
}

impl Actor for SharedDirectoryProbe {
    type Msg = Post;
    type State = Files;
    type Arguments = Files;

    async fn pre_start(&self, myself: ActorRef<Post>, files: Files) -> Result<Files, ActorProcessingErr> {
        files.0.mesh.register(PATH, myself.get_derived());
        Ok(files)
    }

    async fn handle(
        &self,
        _: ActorRef<Post>,
        Post(delivery): Post,
        files: &mut Files,
    ) -> Result<(), ActorProcessingErr> {
        let Some(caller) = delivery.reply else {
            return Ok(());
        };
        let files = files.clone();
        tokio::task::spawn_blocking(move || caller.send(read(&delivery.body).map(|mark| to_bytes(&files.sees(&mark)))));
        Ok(())
    }

    async fn post_stop(&self, _: ActorRef<Post>, files: &mut Files) -> Result<(), ActorProcessingErr> {
        files.0.mesh.unregister(PATH);
        Ok(())
    }
}

/// What other hosts have said of the directories of this one.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    /// They see it; that counts for good, also while they are away.
    seen_by: Mutex<BTreeMap<Mark, BTreeSet<NodeName>>>,
    /// When a host last did not.
    apart: Mutex<BTreeMap<Mark, Instant>>,
    /// Directories with changes that were not published, because all hosts saw them.
    unpublished: Mutex<BTreeSet<Mark>>,
}

impl Shared {
    /// Whether every one of these hosts sees the directory of a mark, which this host has made.
    pub(crate) async fn is_seen_by(&self, hosts: &[NodeName], mark: &Mark, mesh: &Mesh) -> bool {
        // One host alone proves nothing: others may have yet to register.
        let is_apart = self.apart.lock().get(mark).is_some_and(|since| since.elapsed() < APART);
        if is_apart || hosts.len() < 2 || !hosts.contains(mesh.local()) {
            return false;
        }
        let has_seen = |host: &NodeName| {
            let seen_by = self.seen_by.lock();
            host == mesh.local() || seen_by.get(mark).is_some_and(|hosts| hosts.contains(host))
        };
        let unknown: Vec<&NodeName> = hosts.iter().filter(|host| !has_seen(host)).collect();
        let asked = unknown
            .iter()
            .map(|host| mesh.ask::<Mark, bool>(host, PATH, mark, ASK_WITHIN));
        let answers = join_all(asked).await;
        let see: BTreeSet<NodeName> = unknown
            .iter()
            .zip(&answers)
            .filter(|(_, answer)| matches!(answer, Ok(true)))
            .map(|(host, _)| (*host).clone())
            .collect();
        let is_seen = see.len() == unknown.len();
        self.seen_by.lock().entry(mark.clone()).or_default().extend(see);
        if !is_seen {
            self.apart.lock().insert(mark.clone(), Instant::now());
        }
        is_seen
    }

    /// Changes there are not published.
    pub(crate) fn leave_out(&self, mark: Mark) {
        self.unpublished.lock().insert(mark);
    }

    /// Whether there are such changes, which are published from now on.
    pub(crate) fn take_unpublished(&self, mark: &Mark) -> bool {
        self.unpublished.lock().remove(mark)
    }
}
