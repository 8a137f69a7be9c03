//! Keeps the messages for a path while its actor is away, and hands them over in their order when it is back.

use std::collections::HashMap;
use std::sync::Arc;

use nbos_protocol::internal::ErrorCode;
use parking_lot::Mutex;

use crate::Delivery;
use crate::shared::Shared;

/// Messages that wait at one path. The senders of further ones are told to try again.
const MOST: usize = 256;

/// Sees each message first, and gives back those that have to wait. It runs in the Router, so it must not block or call this node.
pub(crate) type Screen = Box<dyn Fn(Delivery) -> Option<Delivery> + Send + Sync>;

pub(crate) type Holds = HashMap<String, Held>;

pub(crate) struct Held {
    /// Tells this hold from a later one of the same path.
    number: u64,
    screen: Screen,
    waiting: Mutex<Vec<Delivery>>,
}

/// Dropping it passes the waiting messages to the actor that is then registered at the path.
pub struct Hold {
    shared: Arc<Shared>,
    path: String,
    number: u64,
}

impl Hold {
    pub(crate) fn new(shared: Arc<Shared>, path: &str, screen: Screen) -> Self {
        let (path, number) = (path.to_owned(), shared.number());
        let waiting = Mutex::default();
        shared.holds.write().insert(
            path.clone(),
            Held {
                number,
                screen,
                waiting,
            },
        );
        Self { shared, path, number }
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        // The lock keeps new messages behind those that have waited.
        let mut holds = self.shared.holds.write();
        if holds.get(&self.path).is_some_and(|held| held.number == self.number)
            && let Some(held) = holds.remove(&self.path)
        {
            for delivery in held.waiting.into_inner() {
                if let Err(delivery) = self.shared.pass(&self.path, delivery) {
                    refuse(delivery, ErrorCode::NoSuchPath, "the endpoint has not come back");
                }
            }
        }
    }
}

impl Held {
    pub(crate) fn take(&self, delivery: Delivery) {
        let Some(delivery) = (self.screen)(delivery) else {
            return;
        };
        let mut waiting = self.waiting.lock();
        if waiting.len() < MOST {
            waiting.push(delivery);
        } else {
            refuse(delivery, ErrorCode::NodeBusy, "too many messages wait for the endpoint");
        }
    }
}

fn refuse(delivery: Delivery, code: ErrorCode, why: &str) {
    if let Some(reply) = delivery.reply {
        reply.send(Err(code.refusal(why)));
    }
}

#[cfg(test)]
mod tests {
    use nbos_protocol::Code;
    use ractor::{Actor, ActorProcessingErr, ActorRef};
    use tokio::sync::{mpsc, oneshot};

    use super::*;
    use crate::delivery::Route;
    use crate::{Incarnation, Options, Peer, Post, Responder, Secret};

    struct Endpoint(mpsc::Sender<Delivery>);

    impl Actor for Endpoint {
        type Msg = Post;
        type State = ();
        type Arguments = ();

        async fn pre_start(&self, _: ActorRef<Post>, (): ()) -> Result<(), ActorProcessingErr> {
            Ok(())
        }

        async fn handle(&self, _: ActorRef<Post>, post: Post, (): &mut ()) -> Result<(), ActorProcessingErr> {
            Ok(self.0.send(post.0).await?)
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn messages_keep_their_order_while_holds_come_and_go() {
        let me = Peer {
            node: "a".into(),
            incarnation: Incarnation(1),
        };
        let shared = Arc::new(Shared::new(
            me,
            Options::default(),
            Secret::new(*b"a secret of the test"),
            None,
            ([127, 0, 0, 1], 0).into(),
            crate::Membership::default(),
        ));
        let send = |number: usize, reply| {
            let (from, body) = (shared.me.clone(), number.to_string().into());
            shared.deliver("p", Delivery { from, body, reply }).unwrap();
        };
        let (passed, mut arrived) = mpsc::channel(MOST);
        let (endpoint, _) = Actor::spawn(None, Endpoint(passed), ()).await.unwrap();
        shared.register("p", endpoint.get_derived());
        for _ in 0..100 {
            std::thread::scope(|threads| {
                let sender = threads.spawn(|| (0..MOST).for_each(|number| send(number, None)));
                while !sender.is_finished() {
                    let _hold = Hold::new(shared.clone(), "p", Box::new(Some));
                    shared.unregister("p");
                    shared.register("p", endpoint.get_derived());
                }
            });
            for number in 0..MOST {
                assert_eq!(arrived.recv().await.unwrap().body, number.to_string());
            }
        }

        let _hold = Hold::new(shared.clone(), "p", Box::new(Some));
        (0..MOST).for_each(|number| send(number, None));
        let (caller, mut answer) = oneshot::channel();
        send(MOST, Some(Responder::new(Route::Local(caller))));
        assert_eq!(answer.try_recv().unwrap().unwrap_err().code, Code::NodeBusy);
    }
}
