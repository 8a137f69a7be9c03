use nbos_protocol::Code;
use nbos_supervision::{ChildSpec, Restart, Supervisor};
use ractor::{Actor, ActorProcessingErr, ActorRef, pg};

use super::*;
use crate::{Post, router};

const WITHIN: Duration = Duration::from_secs(10);

struct Doubler;

impl Actor for Doubler {
    type Msg = Post;
    type State = ();
    type Arguments = Mesh;

    async fn pre_start(&self, myself: ActorRef<Post>, mesh: Mesh) -> Result<(), ActorProcessingErr> {
        mesh.register("double", myself.get_derived());
        Ok(())
    }

    async fn handle(&self, _: ActorRef<Post>, post: Post, (): &mut ()) -> Result<(), ActorProcessingErr> {
        if let Some((number, caller)) = post.0.question::<u64>() {
            caller.answer(&(2 * number));
        }
        Ok(())
    }
}

/// Starts a node with an endpoint, which answers also after it was killed.
async fn serve(listen: SocketAddr) -> Mesh {
    let (tree, strategy) = (Tree::new("a"), nbos_supervision::Options::one_for_one());
    let root = Supervisor::start(&tree, None, "", strategy).await.unwrap();
    let options = MeshOptions {
        local: "a".into(),
        listen,
        peers: BTreeMap::new(),
        secret: Secret::new(*b"a secret of the test"),
        options: Options::default(),
    };
    let mesh = Mesh::start(options, &tree, &root).await.unwrap();
    let doubler = ChildSpec::actor("doubler", "test", Restart::Permanent, || Doubler, mesh.clone());
    root.add(doubler).await.unwrap().kill_and_wait(None).await.unwrap();
    let deadline = Instant::now() + WITHIN;
    while mesh.ask(mesh.local(), "double", &21_u64, WITHIN).await.ok() != Some(42_u64) {
        assert!(Instant::now() < deadline, "the endpoint has not come back");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let unreadable = mesh.ask::<_, u64>(mesh.local(), "double", &"text", WITHIN).await;
    assert!(matches!(unreadable, Err(Error::Remote(refusal)) if refusal.code == Code::MessageUnreadable));
    mesh
}

#[test]
fn a_second_node_starts_on_the_port_of_one_whose_runtime_has_ended() {
    let node = |listen| tokio::runtime::Runtime::new().unwrap().block_on(serve(listen));
    let first = node(([127, 0, 0, 1], 0).into());
    assert!(pg::get_scoped_members(&router::SCOPE.to_owned(), &router::group(&first.0.me)).is_empty());
    node(first.address().unwrap());
}
