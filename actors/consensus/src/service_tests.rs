//! A group of one on a real mesh, with a service and its client.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use nbos_mesh::{Mesh, MeshOptions, Secret, codec};
use nbos_protocol::{Code, Refusal};
use nbos_supervision::{Options, Supervisor, SupervisorHandle, Tree};
use tokio::time::Instant;

use crate::service::{Answer, Client, Handler, Service, read};
use crate::testing::{Journal, LONG, options};
use crate::{Group, GroupId, Groups, LogOptions, ReplicaId};

/// Answers with as many bytes as it is asked for.
#[derive(Clone)]
struct Filler(Mesh, Group);

impl Handler for Filler {
    const PATH: &str = "filler";

    fn replica(&self) -> (&Mesh, &Group) {
        (&self.0, &self.1)
    }

    fn answer<'a>(&'a self, request: &'a [u8]) -> BoxFuture<'a, Answer> {
        Box::pin(async move { Ok(codec::to_bytes(&Bytes::from(vec![7; read(request)?]))) })
    }
}

/// Gives the supervisor of the group, and that of the mesh.
async fn start(dir: &tempfile::TempDir) -> (Filler, [SupervisorHandle; 2]) {
    let tree = Tree::new("n1");
    let supervisor = |path| Supervisor::start(&tree, None, path, Options::one_for_one());
    let (root, below) = (supervisor("").await.unwrap(), supervisor("consensus").await.unwrap());
    let mesh_options = MeshOptions {
        local: "n1".into(),
        listen: "127.0.0.1:0".parse().unwrap(),
        peers: BTreeMap::new(),
        secret: Secret::new(*b"0123456789abcdef0123456789abcdef"),
        options: Default::default(),
    };
    let mesh = Mesh::start(mesh_options, &tree, &root).await.unwrap();
    let groups = Groups::on_mesh(dir.path(), mesh.clone(), below.clone(), LogOptions::default());
    let (groups, members) = (groups.await.unwrap(), BTreeMap::from([(ReplicaId(1), "n1".into())]));
    let journal = Box::new(Journal::default());
    let group = groups.found(GroupId::control(), ReplicaId(1), &members, journal, options());
    let group = group.await.unwrap();
    (Filler(mesh, group), [below, root])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_of_one_works_on_the_mesh_outlives_a_kill_and_garbage_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (Filler(mesh, group), [below, root]) = start(&dir).await;
    assert_eq!(group.propose(Bytes::from_static(b"x"), LONG).await.unwrap(), "1");
    let garbage = mesh.call(mesh.local(), crate::mesh::PATH, Bytes::from_static(b"garbage"), LONG);
    let refused = garbage.await.unwrap_err();
    assert!(matches!(refused, nbos_mesh::Error::Remote(Refusal { code, .. }) if code == Code::MessageUnreadable));

    let (old, mut running) = (group.replica.raft().unwrap(), group.replica.raft.subscribe());
    below.child(group.id().as_str()).unwrap().kill();
    running.changed().await.unwrap();
    running.wait_for(Option::is_some).await.unwrap();
    assert!(old.trigger().heartbeat().await.is_err(), "two openrafts write one log");
    assert_eq!(group.propose(Bytes::from_static(b"y"), LONG).await.unwrap(), "2");
    below.stop().await.unwrap();
    root.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_gets_answers_of_any_size_also_from_a_service_that_was_killed() {
    let dir = tempfile::tempdir().unwrap();
    let (filler, [below, root]) = start(&dir).await;
    let client = Client::new(filler.0.clone(), Filler::PATH, vec!["n1".into()]);
    let actor = root.add(Service::child(filler)).await.unwrap();
    let why = client.ask::<Bytes>(&()).await.unwrap_err();
    assert!(why.starts_with("the request is not readable"), "{why}");
    actor.kill();
    for size in [3, codec::ALWAYS_READABLE + 1] {
        let answer: Bytes = client.ask_until(&size, Instant::now() + LONG).await.unwrap();
        assert!(answer == vec![7; size]);
    }
    below.stop().await.unwrap();
    root.stop().await.unwrap();
}
