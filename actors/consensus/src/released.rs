//! Released items that working code no longer uses. They keep their paths and their behaviour.

use nbos_protocol::internal::Coded;
use nbos_protocol::{Code, Subcode};

impl crate::Error {
    /// The stable code; its page is `docs/errors/CODE.md`.
    pub fn code(&self) -> Code {
        self.error_code().into()
    }

    /// The special case of the code, if there is one.
    pub fn subcode(&self) -> Option<Subcode> {
        let Self::Internal { why, .. } = self else { return None };
        Subcode::split(why).map(|(subcode, _)| subcode)
    }
}

impl crate::Health {
    /// The code of what is wrong, if something is; its page is `docs/errors/CODE.md`.
    pub fn code(&self) -> Option<Code> {
        match self {
            Self::Good => None,
            Self::Full => Some(Code::LogDiskFull),
            Self::Failed(_) => Some(Code::LogFailed),
        }
    }
}

/// Lets a unit struct stand for `Service<$handler>`. Released programs name our three services by such structs; a new one needs none.
#[doc(hidden)]
#[macro_export]
macro_rules! named_service {
    ($name:ident, $handler:ty) => {
        const _: () = {
            use $crate::service::{Actor, ActorProcessingErr as Error, ActorRef, ChildSpec, Post, Service};

            impl $name {
                /// The child of a control node's supervisor.
                pub fn child(arguments: $handler) -> ChildSpec {
                    Service::child(arguments)
                }
            }

            impl Actor for $name {
                type Msg = Post;
                type State = <Service<$handler> as Actor>::State;
                type Arguments = $handler;

                async fn pre_start(&self, myself: ActorRef<Post>, handler: $handler) -> Result<Self::State, Error> {
                    Service::<$handler>::ACTOR.pre_start(myself, handler).await
                }

                async fn handle(&self, me: ActorRef<Post>, post: Post, state: &mut Self::State) -> Result<(), Error> {
                    Service::<$handler>::ACTOR.handle(me, post, state).await
                }

                async fn post_stop(&self, myself: ActorRef<Post>, state: &mut Self::State) -> Result<(), Error> {
                    Service::<$handler>::ACTOR.post_stop(myself, state).await
                }
            }
        };
    };
}
