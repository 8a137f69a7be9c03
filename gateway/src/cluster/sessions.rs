//! Sessions: which notebook has which kernel.

use nbos_control::{SessionChange, SessionRecord};
use nbos_protocol::internal::{Coded, ErrorCode};
use nbos_web::Error;

use super::{CONTROL_WITHIN, Cluster};

impl Cluster {
    pub(crate) async fn change_session(&self, id: &str, change: SessionChange) -> Result<SessionRecord, Error> {
        let missing = || Error::NoSuchSession(id.to_owned());
        match self.control.change_session(id, change, CONTROL_WITHIN).await {
            Ok(session) => session.ok_or_else(missing),
            Err(error) if error.has_code(ErrorCode::SessionUnknown) => Err(missing()),
            Err(error) => Err(error.into()),
        }
    }

    pub(crate) async fn delete_session(&self, id: &str) -> Result<(), Error> {
        match self.control.delete_session(id.to_owned(), CONTROL_WITHIN).await {
            Ok(()) => Ok(()),
            Err(error) if error.has_code(ErrorCode::SessionUnknown) => Err(Error::NoSuchSession(id.to_owned())),
            Err(error) => Err(error.into()),
        }
    }
}
