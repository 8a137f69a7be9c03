//! The actor that tells other nodes this node's version, and the digests of its configuration.

use nbos_mesh::{Mesh, Post};
use nbos_protocol::{NodeReport, REPORT_PATH};
use nbos_supervision::{ChildSpec, Restart};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::watch;

struct Reporter;

/// The child of the node's own supervisor.
pub fn reporter(mesh: Mesh, report: watch::Receiver<NodeReport>) -> ChildSpec {
    ChildSpec::actor("report", "report", Restart::Permanent, || Reporter, (mesh, report))
}

impl Actor for Reporter {
    type Msg = Post;
    type State = watch::Receiver<NodeReport>;
    type Arguments = (Mesh, Self::State);

    async fn pre_start(
        &self,
        myself: ActorRef<Post>,
        (mesh, report): Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        mesh.register(REPORT_PATH, myself.get_derived());
        Ok(report)
    }

    async fn handle(
        &self,
        _: ActorRef<Post>,
        Post(delivery): Post,
        report: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        if let Some(caller) = delivery.reply {
            let text = report.borrow().to_json();
            caller.answer(&text);
        }
        Ok(())
    }
}
