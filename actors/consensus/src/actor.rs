//! The actor of one replica: it runs openraft, tells what it sees, and ends when openraft does, so that its supervisor
//! starts it anew from the log.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use nbos_protocol::internal::Coded;
use nbos_supervision::SpawnTask as _;
use openraft::async_runtime::watch::WatchReceiver;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::replica::{Raft, Replica};

/// A group that did not agree to rest is asked again after this long.
const ASK_AGAIN: Duration = Duration::from_secs(5);

pub(crate) struct RaftGroup;

#[derive(Debug)]
pub(crate) enum Message {
    /// No command has come for a while: the group may be parked.
    Idle,
    /// The replica may be able to lie dormant.
    Drowsy,
    /// A request has come for the dormant replica.
    Roused,
    /// openraft ended by itself.
    Ended(String),
}

/// Local only: never sent to another node.
impl ractor::Message for Message {}

pub(crate) struct Running {
    replica: Arc<Replica>,
    /// None while the replica is dormant.
    raft: Option<Raft>,
    /// These tasks end with openraft, so also when the replica becomes dormant.
    tasks: Vec<JoinHandle<()>>,
}

impl Actor for RaftGroup {
    type Msg = Message;
    type State = Running;
    type Arguments = Arc<Replica>;

    async fn pre_start(&self, myself: ActorRef<Message>, replica: Arc<Replica>) -> Result<Running, ActorProcessingErr> {
        let mut running = Running {
            replica,
            raft: None,
            tasks: Vec::new(),
        };
        // An actor that was killed has left its openraft running, and two must never write one log.
        running.end().await;
        running.start(myself).await?;
        Ok(running)
    }

    async fn handle(
        &self,
        myself: ActorRef<Message>,
        message: Message,
        running: &mut Running,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            Message::Idle => {
                if let Some(raft) = &running.raft {
                    // Boxed, as the other large futures here: the actor's task would keep their size while it is dormant.
                    Box::pin(running.replica.park(raft)).await;
                }
                Ok(())
            }
            Message::Drowsy if running.raft.is_some() && running.replica.may_lie_dormant() => {
                running.end().await;
                let is_dormant = &running.replica.dormancy.is_dormant;
                is_dormant.send_replace(true);
                let mut is_dormant = is_dormant.subscribe();
                running.tasks.push(myself.get_cell().spawn_task(async move {
                    let _ = is_dormant.wait_for(|is_dormant| !is_dormant).await;
                    let _ = myself.cast(Message::Roused);
                }));
                Ok(())
            }
            Message::Drowsy => Ok(()),
            Message::Roused => running.start(myself).await,
            Message::Ended(why) => {
                running.end().await;
                if let Some(error) = running.replica.machine.failure() {
                    // A new start would apply the same command again, and fail again. This group stays stopped; the node's other groups go
                    // on.
                    tracing::error!(code = %error.error_code(), %error, "replica stays stopped");
                    running.replica.trouble.send_replace(Some(error));
                    myself.stop(Some(why));
                    return Ok(());
                }
                Err(why.into())
            }
        }
    }

    async fn post_stop(&self, _myself: ActorRef<Message>, running: &mut Running) -> Result<(), ActorProcessingErr> {
        running.end().await;
        Ok(())
    }
}

impl Running {
    async fn start(&mut self, myself: ActorRef<Message>) -> Result<(), ActorProcessingErr> {
        let raft = self.raft.insert(Box::pin(self.replica.start()).await?).clone();
        let (actor, replica) = (myself.get_cell(), self.replica.clone());
        let watches = actor.spawn_task(watch(myself.clone(), replica.clone(), raft.clone()));
        let recalls = actor.spawn_task(replica.clone().keep_recalling(raft.clone()));
        let folds = actor.spawn_task(async move {
            loop {
                replica.drowsy().await;
                if let Err(error) = replica.fold_log(&raft).await {
                    tracing::info!(group = %replica.group(), %error, "the log of a dormant replica stays in memory");
                }
                let _ = myself.cast(Message::Drowsy);
            }
        });
        self.tasks = vec![watches, recalls, folds];
        Ok(())
    }

    async fn end(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
        join_all(self.tasks.drain(..)).await;
        self.raft = None;
        if let Some(raft) = self.replica.raft.send_replace(None)
            && let Err(error) = Box::pin(raft.shutdown()).await
        {
            tracing::warn!(group = %self.replica.group(), %error, "openraft did not end in order");
        }
    }
}

/// Follows openraft's metrics until it ends.
async fn watch(actor: ActorRef<Message>, replica: Arc<Replica>, raft: Raft) {
    let mut metrics = raft.metrics();
    let mut not_before = Instant::now();
    let why = loop {
        let rest_at = {
            let now = metrics.borrow_and_update();
            replica.publish(&now);
            if let Err(fatal) = &now.running_state {
                break fatal.to_string();
            }
            replica.rest_at(&now).map(|at| at.max(not_before))
        };
        if replica.wants_snapshot()
            && let Err(fatal) = raft.trigger().snapshot().await
        {
            break fatal.to_string();
        }
        let rest = async {
            match rest_at {
                Some(at) => tokio::time::sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            changed = metrics.changed() => {
                if changed.is_err() {
                    break "openraft is gone".into();
                }
            }
            () = rest => {
                not_before = Instant::now() + ASK_AGAIN;
                // When the actor is gone, the message is not needed.
                let _ = actor.cast(Message::Idle);
            }
        }
    };
    tracing::warn!(group = %replica.group(), replica = %replica.me(), %why, "replica ended");
    // When the actor is gone, the message is not needed.
    let _ = actor.cast(Message::Ended(why));
}
