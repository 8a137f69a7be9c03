//! The permission that a route asks of its caller. Every row of the route table names one, and it is checked before the handler runs.

use actix_web::{FromRequest, HttpRequest};
use nbos_protocol::internal::TokenRole;
use nbos_protocol::users::Access;
use nbos_web::{Caller, Error};

use crate::app::App;
use crate::audit;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Permission {
    /// The login page and the probes.
    Public,
    /// The handler shows each user what is theirs.
    User,
    Admin,
    /// An admin, or a token that can do nothing else.
    Metrics,
    /// So much of the kernel `{id}`.
    Kernel(Access),
    /// The session `{id}` is the caller's.
    Session,
}

impl Permission {
    pub(crate) async fn check(self, request: &HttpRequest, app: &App) -> Result<(), Error> {
        let id = request.match_info().get("id").unwrap_or_default();
        match (self, Caller::extract(request).await) {
            (Self::Public, _) => Ok(()),
            (_, Err(error)) => Err(error),
            (_, Ok(caller)) if caller.token_role() == Some(TokenRole::Metrics) => match self {
                Self::Metrics => Ok(()),
                _ => Err(Error::Forbidden("this token can only read /metrics".to_owned())),
            },
            (Self::User, Ok(_)) => Ok(()),
            (Self::Admin | Self::Metrics, Ok(caller)) if caller.is_admin => Ok(()),
            (Self::Admin | Self::Metrics, Ok(_)) => Err(Error::Forbidden("this needs the role admin".to_owned())),
            (Self::Kernel(needed), Ok(caller)) => {
                let kernel = app.cluster.kernel(id).await?;
                audit::concerns(request, kernel.id);
                caller.require(needed, &app.cluster.view(), &kernel).map(drop)
            }
            (Self::Session, Ok(caller)) => {
                let state = app.cluster.current_view().await?;
                let session = state
                    .sessions
                    .get(id)
                    .inspect(|session| audit::concerns(request, session.kernel));
                let own = session.filter(|session| caller.is_admin || state.owner_of(session) == caller.name());
                own.map(drop).ok_or_else(|| Error::NoSuchSession(id.to_owned()))
            }
        }
    }
}
