//! The parts that all HTTP handlers of a gateway share, in whichever crate they are: the caller, the request's body, the view of the
//! control state, and the errors.

mod body;
mod caller;
mod control;
mod error;
mod forward;
mod released;

pub use body::{Body, BodyLimit};
pub use caller::{Caller, Proof, token_id};
pub use control::{CONTROL_WITHIN, ControlView};
pub use error::{Error, FrameError, MAX_DEPTH};
pub use forward::{forward, is_upgrade, query_without_token};

/// Offers a crate's handlers to the gateway's route table, each as a function that returns its route. A handler that the table named
/// directly would be compiled in the gateway's crate.
#[macro_export]
macro_rules! routes {
    ($($name:ident = $handler:path,)+) => {
        $(pub fn $name() -> actix_web::Route {
            actix_web::web::to($handler)
        })+
    };
}
