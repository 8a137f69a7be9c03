//! The messages that an endpoint receives, and how it answers them.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use nbos_protocol::Refusal;
use nbos_protocol::internal::{Coded, ErrorCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;

use crate::link::Link;
use crate::shared::Shared;
use crate::wire::MAX_REASON;
use crate::{Peer, codec};

/// A message for a registered endpoint.
#[derive(Debug)]
pub struct Delivery {
    /// The sender.
    pub from: Peer,
    /// The body, as the sender encoded it.
    pub body: Bytes,
    /// Answers a call. None for a cast.
    pub reply: Option<Responder>,
}

impl Delivery {
    /// Reads the question of a [`Mesh::ask`](crate::Mesh::ask). None for a cast, and for a question that cannot be read: its caller gets a
    /// refusal.
    pub fn question<Q: DeserializeOwned>(self) -> Option<(Q, Responder)> {
        let responder = self.reply?;
        match codec::decode(&self.body) {
            Ok(question) => Some((question, responder)),
            Err(error) => {
                responder.send(Err(error.refusal()));
                None
            }
        }
    }
}

/// The message type of an actor that takes nothing but deliveries.
///
/// The actor registers its path at each start. An actor that has ended counts as not registered, so it needs no `post_stop`.
///
/// ```
/// use nbos_mesh::{Mesh, Post};
/// use ractor::{Actor, ActorProcessingErr, ActorRef};
///
/// struct Doubler;
///
/// impl Actor for Doubler {
///     type Msg = Post;
///     type State = ();
///     type Arguments = Mesh;
///
///     async fn pre_start(&self, myself: ActorRef<Post>, mesh: Mesh) -> Result<(), ActorProcessingErr> {
///         mesh.register("double", myself.get_derived());
///         Ok(())
///     }
///
///     async fn handle(&self, _: ActorRef<Post>, post: Post, _: &mut ()) -> Result<(), ActorProcessingErr> {
///         if let Some((number, caller)) = post.0.question::<u64>() {
///             caller.answer(&(2 * number));
///         }
///         Ok(())
///     }
/// }
/// ```
#[derive(Debug)]
pub struct Post(pub Delivery);

impl ractor::Message for Post {}

impl From<Delivery> for Post {
    fn from(delivery: Delivery) -> Self {
        Self(delivery)
    }
}

impl From<Post> for Delivery {
    fn from(post: Post) -> Self {
        post.0
    }
}

/// Cuts a reason to what fits an envelope's header.
pub(crate) fn trimmed(mut refusal: Refusal) -> Refusal {
    let text = &mut refusal.message;
    let mut end = text.len().min(MAX_REASON);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text.truncate(end);
    refusal
}

/// What a caller gets.
pub(crate) type Answer = Result<Bytes, Refusal>;

/// Answers one call, once. Dropped unanswered, the caller gets the refusal `NB0216`.
pub struct Responder(Option<Route>);

/// The way of an answer.
pub(crate) enum Route {
    Local(oneshot::Sender<Answer>),
    Remote {
        shared: Arc<Shared>,
        link: Arc<Link>,
        id: u64,
        /// When the caller stops waiting, on this node's clock in microseconds.
        expires: u64,
    },
}

impl Responder {
    pub(crate) fn new(route: Route) -> Self {
        Self(Some(route))
    }

    /// Sends the answer. Returns at once; a large answer is sent in the background until the caller's deadline.
    pub fn send(mut self, answer: Result<Bytes, Refusal>) {
        self.finish(answer);
    }

    /// Sends a value that [`Mesh::ask`](crate::Mesh::ask) reads.
    pub fn answer<A: Serialize>(self, answer: &A) {
        self.send(Ok(codec::to_bytes(answer)));
    }

    fn finish(&mut self, answer: Answer) {
        match self.0.take() {
            // The send fails when the caller has stopped waiting.
            Some(Route::Local(caller)) => drop(caller.send(answer)),
            Some(Route::Remote {
                shared,
                link,
                id,
                expires,
            }) => shared.reply(&link, id, expires, answer),
            None => {}
        }
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        self.finish(Err(ErrorCode::EndpointSilent.refusal("the endpoint did not answer")));
    }
}

impl fmt::Debug for Responder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Responder")
    }
}

#[cfg(test)]
mod tests {
    use nbos_protocol::Code;

    use super::*;

    #[test]
    fn a_dropped_responder_answers_with_a_refusal() {
        let (caller, mut answer) = oneshot::channel();
        drop(Responder::new(Route::Local(caller)));
        assert_eq!(answer.try_recv().unwrap().unwrap_err().code, Code::EndpointSilent);
    }

    #[test]
    fn long_reasons_are_cut_between_characters() {
        let refusal = trimmed(Refusal::new(Code::EndpointSilent, "ü".repeat(MAX_REASON)));
        assert!(refusal.message.len() <= MAX_REASON);
        assert!(refusal.message.chars().all(|char| char == 'ü'));
    }
}
