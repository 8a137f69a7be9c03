//! Nodes whose stored state is damaged, older than it was, or of another group.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use nbos_protocol::{Code, Subcode};

use crate::replica::Metrics;
use crate::testing::{Cluster, Journal, LONG, leader, name, options, three};
use crate::{Group, GroupId, ReplicaId, put_log_aside};

/// Long enough for several elections.
const IN_VAIN: Duration = Duration::from_secs(2);

/// A group of three, with the commands that it has acknowledged.
struct Scene {
    cluster: Cluster,
    replicas: BTreeMap<u64, (Group, Journal)>,
    acknowledged: Vec<Bytes>,
    proposed: usize,
}

fn id() -> GroupId {
    GroupId::new("g").unwrap()
}

impl Scene {
    async fn new() -> Self {
        let cluster = Cluster::start(3).await;
        let replicas = (1..).zip(cluster.group("g", options()).await).collect();
        let mut scene = Self {
            cluster,
            replicas,
            acknowledged: Vec::new(),
            proposed: 0,
        };
        scene.propose(3).await;
        scene.all_sound().await;
        scene
    }

    async fn propose(&mut self, commands: usize) {
        for _ in 0..commands {
            self.proposed += 1;
            let command = Bytes::from(format!("command {}", self.proposed));
            let (group, _) = self.replicas.values().next().unwrap();
            group.propose(command.clone(), LONG).await.unwrap();
            self.acknowledged.push(command);
        }
    }

    async fn all_sound(&self) {
        for (node, (group, journal)) in &self.replicas {
            let is_sound = || {
                let mut applied = journal.commands();
                // A command whose leader changed may be in the log twice.
                applied.dedup();
                applied == self.acknowledged && group.counts()
            };
            eventually(&format!("replica {node} is sound"), is_sound).await;
        }
    }

    async fn follower(&self) -> u64 {
        let replicas: Vec<_> = self.replicas.values().cloned().collect();
        (leader(&replicas).await as u64 + 1) % 3 + 1
    }

    /// Makes a snapshot, and drops the entries that it has from the log.
    async fn fold(&self, node: u64) {
        let replica = &self.replicas[&node].0.replica;
        let (raft, deadline) = (replica.raft().unwrap(), tokio::time::Instant::now() + LONG);
        raft.trigger().snapshot().await.unwrap();
        let built = |now: &Metrics| now.snapshot.is_some();
        replica.wait_for(&raft, deadline, built).await.unwrap();
        raft.trigger().purge_log(2).await.unwrap();
        let purged = |now: &Metrics| now.purged.is_some();
        replica.wait_for(&raft, deadline, purged).await.unwrap();
    }

    async fn kill(&mut self, node: u64) {
        self.replicas.remove(&node);
        self.cluster.kill(node).await;
        let lock = fs::File::open(self.cluster.path(node).join("log/LOCK")).unwrap();
        eventually("the log is closed", || lock.try_lock().is_ok()).await;
    }

    async fn boot(&mut self, node: u64) {
        self.cluster.boot(node).await;
        let replica = self.cluster.found(&id(), node, options()).await;
        self.replicas.insert(node, replica);
    }

    /// Shows that the replica votes again: the group works without each of the other two.
    async fn counts(&mut self, node: u64) {
        self.all_sound().await;
        for other in (1..=3).filter(|other| *other != node) {
            self.kill(other).await;
            self.propose(1).await;
            self.boot(other).await;
            self.all_sound().await;
        }
    }

    fn snapshot(&self, node: u64) -> PathBuf {
        self.cluster.path(node).join(format!("snapshots/g-{node}.snapshot"))
    }

    fn aside(&self, node: u64) -> PathBuf {
        let mut places = fs::read_dir(self.cluster.path(node).join("aside")).unwrap();
        places.next().unwrap().unwrap().path()
    }

    /// Copies the directory of a node that runs and has nothing to write.
    fn copy(&self, node: u64) {
        copy(&self.cluster.path(node), &self.cluster.path(10 + node));
    }

    fn restore(&self, node: u64) {
        fs::remove_dir_all(self.cluster.path(node)).unwrap();
        fs::rename(self.cluster.path(10 + node), self.cluster.path(node)).unwrap();
    }
}

async fn eventually(what: &str, mut check: impl FnMut() -> bool) {
    let waiting = async {
        while !check() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    assert!(tokio::time::timeout(LONG, waiting).await.is_ok(), "never: {what}");
}

fn copy(from: &Path, to: &Path) {
    let copied = std::process::Command::new("cp").arg("-a").args([from, to]).status();
    assert!(copied.unwrap().success());
}

/// Returns the damaged content.
fn flip(path: &Path, at: usize) -> Vec<u8> {
    let mut bytes = fs::read(path).unwrap();
    bytes[at] ^= 1;
    fs::write(path, &bytes).unwrap();
    bytes
}

fn code(group: &Group) -> Option<Code> {
    group.trouble().map(|trouble| trouble.code())
}

fn subcode(error: Option<impl ToString>) -> Option<Subcode> {
    Subcode::split(&error?.to_string()).map(|(subcode, _)| subcode)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_snapshot_is_put_aside_and_learned_again() {
    let mut scene = Scene::new().await;
    scene.fold(2).await;
    scene.kill(2).await;
    let damaged = flip(&scene.snapshot(2), 40);
    scene.propose(1).await;
    scene.cluster.net.silence(&name(2));
    scene.boot(2).await;
    assert_eq!(code(&scene.replicas[&2].0), Some(Code::LogLost));
    assert_eq!(fs::read(scene.aside(2).join("g-2.snapshot")).unwrap(), damaged);
    scene.cluster.net.heal();
    scene.counts(2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_snapshot_is_learned_again_from_a_leader_whose_own_was_damaged_while_it_ran() {
    let mut scene = Scene::new().await;
    let lost = scene.follower().await;
    for node in 1..=3 {
        scene.fold(node).await;
        flip(&scene.snapshot(node), 40);
    }
    scene.kill(lost).await;
    fs::remove_file(scene.snapshot(lost)).unwrap();
    scene.boot(lost).await;
    scene.all_sound().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_whose_snapshots_are_all_damaged_does_not_begin_empty() {
    let mut scene = Scene::new().await;
    for node in 1..=3 {
        scene.fold(node).await;
    }
    for node in 1..=3 {
        scene.kill(node).await;
        flip(&scene.snapshot(node), 40);
    }
    for node in 1..=3 {
        scene.boot(node).await;
    }
    assert!(scene.replicas[&1].0.propose("x".into(), IN_VAIN).await.is_err());
    assert!(
        scene
            .replicas
            .values()
            .all(|(group, _)| code(group) == Some(Code::LogLost))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_copy_of_a_state_stays_where_it_is() {
    let mut scene = Scene::new().await;
    scene.fold(1).await;
    scene.kill(1).await;
    let damaged = flip(&scene.snapshot(1), 40);
    scene.cluster.boot(1).await;
    let (alone, machine) = ([(ReplicaId(1), name(1))].into(), Box::new(Journal::default()));
    let founded = scene
        .cluster
        .groups(1)
        .found(id(), ReplicaId(1), &alone, machine, options());
    assert_eq!(
        founded.await.err().map(|error| error.code()),
        Some(Code::SnapshotDamaged)
    );
    assert_eq!(fs::read(scene.snapshot(1)).unwrap(), damaged);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_log_is_put_aside_and_learned_again() {
    let mut scene = Scene::new().await;
    scene.kill(2).await;
    let segment = "log/0000000000000001.wal";
    let damaged = flip(&scene.cluster.path(2).join(segment), 40);
    let place = put_log_aside(&scene.cluster.path(2)).unwrap();
    assert!(fs::read(place.join(segment)).unwrap() == damaged);
    scene.cluster.net.silence(&name(2));
    scene.boot(2).await;
    assert!(scene.replicas[&2].0.replica.past.has_lost_entries());
    scene.cluster.net.heal();
    scene.counts(2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_from_an_older_copy_gives_no_vote_until_it_has_learned_what_it_had_confirmed() {
    let mut scene = Scene::new().await;
    let old = scene.follower().await;
    scene.copy(old);
    scene.propose(20).await;
    scene.all_sound().await;
    scene.kill(old).await;
    scene.restore(old);
    // The replica cannot finish its recovery while it gets no answers.
    let leads = scene.replicas.values().next().unwrap().0.leader().unwrap().0.0;
    let third = 6 - old - leads;
    scene.cluster.net.deafen(&name(third));
    scene.boot(old).await;
    let group = scene.replicas[&old].0.clone();
    eventually("the replica notices", || code(&group) == Some(Code::LogLost)).await;
    assert!(group.replica.check_vote().await.is_err());
    drop(group);
    scene.cluster.net.heal();
    scene.counts(old).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_with_a_newer_copy_than_its_majority_puts_it_aside() {
    newer_copy(0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_newer_copy_with_higher_terms_does_not_depose_its_majority() {
    newer_copy(4).await;
}

async fn newer_copy(changes_of_leader: usize) {
    let mut scene = Scene::new().await;
    scene.copy(1);
    scene.copy(2);
    for _ in 0..changes_of_leader {
        let heir = scene.replicas[&scene.follower().await].0.clone();
        heir.transfer_to(heir.replica(), LONG).await.unwrap();
        scene.replicas[&1].0.linearize(LONG).await.unwrap();
    }
    let kept = scene.acknowledged.len();
    scene.propose(20).await;
    scene.all_sound().await;
    for node in 1..=3 {
        scene.kill(node).await;
    }
    scene.acknowledged.truncate(kept);
    for node in [1, 2] {
        scene.restore(node);
        scene.boot(node).await;
    }
    scene.propose(2).await;
    scene.boot(3).await;
    let tree = nbos_supervision::Tree::new("n3");
    let attending = scene.replicas[&3].0.attend(tree.clone(), "log".into());
    let trouble = tokio::time::timeout(LONG, attending).await.unwrap();
    assert_eq!(trouble.subcode(), Some(Subcode::LogWentBack), "{trouble}");
    assert!(
        tree.snapshot().children[0]
            .last_error
            .as_ref()
            .unwrap()
            .starts_with("NB0318")
    );
    scene.kill(3).await;
    scene.boot(3).await;
    let entries = fs::read(scene.aside(3).join("entries")).unwrap();
    assert!(entries.windows(10).any(|bytes| bytes == b"command 23"));
    scene.counts(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_entry_that_cannot_be_read_stops_its_replica_also_after_a_restart() {
    let mut scene = Scene::new().await;
    let leads = scene.replicas[&1].0.leader().unwrap().0.0;
    let (group, journal) = scene.replicas[&leads].clone();
    assert!(group.propose("unreadable".into(), IN_VAIN).await.is_err());
    eventually("the replica stops", || {
        subcode(group.trouble()) == Some(Subcode::EntryUnreadable)
    })
    .await;
    assert_eq!(journal.commands(), scene.acknowledged);
    let groups = scene.cluster.groups(leads).clone();
    groups.stop(&id()).await.unwrap();
    scene.replicas.clear();
    let again = groups.start(id(), ReplicaId(leads), Box::new(Journal::default()), options());
    assert_eq!(subcode(again.await.err()), Some(Subcode::EntryUnreadable));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stored_members_are_compared_with_the_wanted_ones() {
    let mut scene = Scene::new().await;
    scene.fold(2).await;
    let mut other = three();
    other.insert(ReplicaId(3), name(4));
    for node in [1, 2] {
        scene.kill(node).await;
        scene.cluster.boot(node).await;
        let groups = scene.cluster.groups(node);
        assert!(groups.check_members(&id(), &three()).await.unwrap());
        let refused = groups.check_members(&id(), &other).await.unwrap_err();
        assert_eq!(subcode(Some(&refused)), Some(Subcode::ControlGroupDiffers));
        assert!(
            refused
                .to_string()
                .contains("n1, n2, n3, but cluster.toml names n1, n2, n4")
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_new_members_do_not_found_a_group_beside_the_old_one() {
    let cluster = Cluster::start(3).await;
    let found = async |node: u64, members: BTreeMap<_, _>| {
        let machine = Box::new(Journal::default());
        let founded = cluster
            .groups(node)
            .found_fixed(id(), ReplicaId(node), &members, machine, options());
        founded.await.unwrap()
    };
    let alone = BTreeMap::from([(ReplicaId(1), name(1))]);
    let old = found(1, alone.clone()).await;
    old.propose("kept".into(), LONG).await.unwrap();
    cluster.net.silence(&name(1));
    let new = [found(2, three()).await, found(3, three()).await];
    assert!(new[0].propose("x".into(), IN_VAIN).await.is_err());
    cluster.net.heal();
    for group in &new {
        eventually("it is refused", || {
            subcode(group.trouble()) == Some(Subcode::ControlGroupDiffers)
        })
        .await;
    }
    old.propose("still".into(), LONG).await.unwrap();
    // The attempt leaves nothing that would keep the node from starting with the right file.
    cluster.groups(2).stop(&id()).await.unwrap();
    assert!(!cluster.groups(2).check_members(&id(), &alone).await.unwrap());
    assert_eq!(cluster.groups(2).known(), []);
}
