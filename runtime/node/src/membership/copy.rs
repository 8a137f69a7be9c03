//! A node's own copy of the roster.
//!
//! A node needs the roster before it can read the control state: to know the control nodes, and to be known by them. So it keeps a copy on
//! its disk, and linked nodes pass the newer revision to each other. A node that was down so learns the new control nodes from any old peer.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::join_all;
use nbos_accounts::Meter;
use nbos_control::{ControlHandle, PEER_PATH, PeerRequest, Roster};
use nbos_files::Files;
use nbos_mesh::{Mesh, NodeName, PeerState, Post};
use nbos_supervision::{ChildSpec, Restart, SpawnTask as _};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::{Mutex, watch};

/// The copy's name in the node's directory.
pub(super) const FILE: &str = "members.json";

/// A peer answers from memory, after one small write at most.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// The pause before a peer that did not answer is asked again.
const ASK_AGAIN: Duration = Duration::from_millis(200);

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct RosterCopy(Arc<Inner>);

struct Inner {
    mesh: Mesh,
    file: PathBuf,
    roster: watch::Sender<Option<Arc<Roster>>>,
    /// Held while the file is written.
    writing: Mutex<()>,
    /// Whether any peer has told what it has.
    has_heard: watch::Sender<bool>,
    /// Set when the node has started as a host. The lock lets it fetch files for one question at a time.
    belongings: OnceLock<Mutex<Belongings>>,
}

/// The things of a host that a removal must not lose.
pub(crate) struct Belongings {
    pub(crate) files: Option<Files>,
    pub(crate) meter: Meter,
}

/// The place from which a roster comes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Peer,
    ControlState,
}

/// The copy in a node's directory. None if there is none that can be read; peers give the node another one.
pub(crate) fn read_roster(dir: &Path) -> Option<Arc<Roster>> {
    let file = dir.join(FILE);
    let roster = match std::fs::read_to_string(&file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
        text => text.ok().as_deref().and_then(Roster::from_json),
    };
    if roster.is_none() {
        tracing::warn!(file = %file.display(), "the list of members cannot be read");
    }
    roster.map(Arc::new)
}

impl RosterCopy {
    pub(crate) fn new(mesh: Mesh, dir: &Path, roster: Option<Arc<Roster>>) -> Self {
        Self(Arc::new(Inner {
            mesh,
            file: dir.join(FILE),
            roster: watch::Sender::new(roster),
            writing: Mutex::new(()),
            has_heard: watch::Sender::new(false),
            belongings: OnceLock::new(),
        }))
    }

    /// The actor that exchanges the roster with peers.
    pub(crate) fn child(&self) -> ChildSpec {
        ChildSpec::actor("roster", "roster", Restart::Permanent, || Exchange, self.clone())
    }

    /// A loop that takes each new roster from a view of the control state.
    pub(crate) fn follower(&self, name: &str, control: ControlHandle) -> ChildSpec {
        ChildSpec::task_with(name, (self.clone(), control), |(copy, control)| copy.follow(control))
    }

    pub(crate) fn mesh(&self) -> &Mesh {
        &self.0.mesh
    }

    pub(crate) fn get(&self) -> Option<Arc<Roster>> {
        self.0.roster.borrow().clone()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Option<Arc<Roster>>> {
        self.0.roster.subscribe()
    }

    /// Waits until a peer has told which roster it has, or for this long. False when none has.
    pub(crate) async fn hear_a_peer(&self, within: Duration) -> bool {
        let mut has_heard = self.0.has_heard.subscribe();
        let heard = has_heard.wait_for(|has_heard| *has_heard);
        tokio::time::timeout(within, heard).await.is_ok()
    }

    pub(crate) fn set_belongings(&self, belongings: Belongings) {
        self.0.belongings.get_or_init(|| Mutex::new(belongings));
    }

    async fn follow(self, control: ControlHandle) {
        let (mut states, mut seen) = (control.watch(), None);
        loop {
            let members = states.borrow_and_update().membership().cloned();
            if members != seen {
                self.learn(members.as_deref().cloned(), Source::ControlState).await;
                seen = members;
            }
            if states.changed().await.is_err() {
                return;
            }
        }
    }

    async fn learn(&self, new: Option<Roster>, source: Source) {
        let Some(new) = new else {
            return;
        };
        let _writing = self.0.writing.lock().await;
        let is_news = self.get().is_none_or(|old| match old.id == new.id {
            true => new.revision > old.revision,
            // The control nodes have lost their state, and have founded another cluster.
            false => source == Source::ControlState,
        });
        if !is_news {
            return;
        }
        let (file, text) = (self.0.file.clone(), new.to_json());
        let writing = tokio::task::spawn_blocking(move || nbos_private::write(&file, text.as_bytes()));
        if let Err(error) = writing.await.map_err(io::Error::other).flatten() {
            tracing::warn!(%error, "the list of members is not stored; the next start has an older one");
        }
        self.0.roster.send_replace(Some(Arc::new(new)));
    }

    /// Exchanges the roster with each peer, once for each link and revision.
    async fn spread(self) {
        let (mut rosters, mut peers) = (self.watch(), self.0.mesh.subscribe());
        let mut told = BTreeMap::new();
        loop {
            let text = rosters.borrow_and_update().as_ref().map(|roster| roster.to_json());
            let states = Arc::clone(&peers.borrow_and_update());
            told.retain(|node, (since, sent)| *sent == text && states.get(node).is_some_and(|it| it.since == *since));
            let up = states.iter().filter(|(_, it)| matches!(it.state, PeerState::Up { .. }));
            let untold: Vec<_> = up.filter(|(node, _)| !told.contains_key(*node)).collect();
            let asks: Vec<_> = untold
                .iter()
                .map(|(node, _)| self.exchange(node, text.clone()))
                .collect();
            let answered = join_all(asks).await;
            for ((node, status), _) in untold.iter().zip(&answered).filter(|(_, answered)| **answered) {
                told.insert((*node).clone(), (status.since, text.clone()));
            }
            tokio::select! {
                _ = rosters.changed() => {}
                _ = peers.changed() => {}
                () = tokio::time::sleep(ASK_AGAIN), if answered.contains(&false) => {}
            }
        }
    }

    /// False if the peer has not answered.
    async fn exchange(&self, node: &NodeName, own: Option<String>) -> bool {
        let question = PeerRequest::Exchange(own);
        let answer = self
            .0
            .mesh
            .ask::<_, Option<String>>(node, PEER_PATH, &question, ANSWER_WITHIN);
        let Ok(theirs) = answer.await else { return false };
        self.hear(theirs).await;
        true
    }

    async fn hear(&self, theirs: Option<String>) {
        self.learn(theirs.as_deref().and_then(Roster::from_json), Source::Peer)
            .await;
        self.0.has_heard.send_replace(true);
    }

    /// A leaving host must have reported its usage. Any other host must have its share of the files.
    async fn may_go(&self, leaving: &NodeName) -> bool {
        let Some(belongings) = self.0.belongings.get() else {
            // This node was a host once, or has not started as one yet.
            let is_host = |roster: Arc<Roster>| roster.members.get(self.0.mesh.local()).is_none_or(|it| it.is_host);
            return !self.get().is_none_or(is_host);
        };
        let Ok(belongings) = belongings.try_lock() else {
            return false;
        };
        match &belongings.files {
            _ if leaving == self.0.mesh.local() => belongings.meter.has_reported_all(),
            Some(files) => files.keep_without(leaving).await,
            None => true,
        }
    }
}

/// Answers each [`PeerRequest`].
struct Exchange;

impl Actor for Exchange {
    type Msg = Post;
    type State = RosterCopy;
    type Arguments = RosterCopy;

    async fn pre_start(&self, myself: ActorRef<Post>, copy: RosterCopy) -> Result<RosterCopy, ActorProcessingErr> {
        copy.0.mesh.register(PEER_PATH, myself.get_derived());
        myself.spawn_task(copy.clone().spread());
        Ok(copy)
    }

    async fn handle(
        &self,
        myself: ActorRef<Post>,
        Post(delivery): Post,
        copy: &mut RosterCopy,
    ) -> Result<(), ActorProcessingErr> {
        match delivery.question::<PeerRequest>() {
            Some((PeerRequest::Exchange(theirs), caller)) => {
                copy.hear(theirs).await;
                caller.answer(&copy.get().map(|roster| roster.to_json()));
            }
            Some((PeerRequest::MayGo(leaving), caller)) => {
                let copy = copy.clone();
                myself.spawn_task(async move { caller.answer(&copy.may_go(&leaving).await) });
            }
            None => {}
        }
        Ok(())
    }
}
