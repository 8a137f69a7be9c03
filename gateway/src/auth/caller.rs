//! The user whom the door has let in. Handlers take it as an argument.

use std::future::{Ready, ready};
use std::net::IpAddr;

use actix_web::{FromRequest, HttpMessage, HttpRequest, dev};
use nbos_protocol::users::{Access, Person};
use nbos_scheduler::{ControlState, KernelRecord, TokenHash};

use crate::error::Error;

#[derive(Clone, Debug)]
pub(crate) struct Caller {
    pub(crate) person: Person,
    pub(crate) is_admin: bool,
    pub(crate) proof: Proof,
    pub(crate) address: Option<IpAddr>,
}

/// Which token was shown.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Proof {
    Cluster,
    /// The user's own, or a proxy's.
    Named(TokenHash),
    Hub,
}

impl Caller {
    pub(crate) fn name(&self) -> &str {
        &self.person.name
    }

    pub(crate) fn has_cluster_token(&self) -> bool {
        matches!(self.proof, Proof::Cluster)
    }

    pub(crate) fn has_named_token(&self) -> bool {
        matches!(self.proof, Proof::Named(_))
    }

    /// The token as the audit log names it.
    pub(crate) fn token_name(&self) -> String {
        match &self.proof {
            Proof::Cluster => "cluster".to_owned(),
            Proof::Named(hash) => super::token_id(hash),
            Proof::Hub => "hub".to_owned(),
        }
    }

    /// What the caller may do with a kernel by this state; nothing once the token is removed.
    pub(crate) fn access(&self, state: &ControlState, kernel: &KernelRecord) -> Option<Access> {
        match &self.proof {
            Proof::Named(hash) if !state.people.tokens.contains_key(hash) => None,
            _ if self.is_admin => Some(Access::Own),
            _ => state.access(kernel, self.name()),
        }
    }

    /// Gives the caller's access if it is enough. A kernel that is not shared with the caller does not exist for them.
    pub(crate) fn require(&self, needed: Access, state: &ControlState, kernel: &KernelRecord) -> Result<Access, Error> {
        let owner = kernel.spec.owner();
        match self.access(state, kernel) {
            None => Err(Error::NoSuchKernel(kernel.id.to_string())),
            Some(access) if access >= needed => Ok(access),
            Some(Access::Read) => Err(Error::Forbidden(format!("{owner} shares this kernel to read only"))),
            Some(_) => Err(Error::Forbidden(format!(
                "only {owner}, who owns this kernel, may do this"
            ))),
        }
    }
}

impl FromRequest for Caller {
    type Error = Error;
    type Future = Ready<Result<Self, Error>>;

    fn from_request(request: &HttpRequest, _: &mut dev::Payload) -> Self::Future {
        ready(request.extensions().get::<Self>().cloned().ok_or(Error::Unauthorized))
    }
}
