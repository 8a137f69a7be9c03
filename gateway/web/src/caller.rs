//! The user whom an authenticator has recognised. Handlers take it as an argument.

use std::future::{Ready, ready};
use std::net::IpAddr;
use std::time::Duration;

use actix_web::{FromRequest, HttpMessage, HttpRequest, dev};
use nbos_control::{ControlState, KernelRecord, TokenHash};
use nbos_protocol::internal::TokenRole;
use nbos_protocol::users::{Access, Person};

use crate::Error;

#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Caller {
    pub person: Person,
    pub is_admin: bool,
    pub proof: Proof,
    pub address: Option<IpAddr>,
    token_role: Option<TokenRole>,
}

/// The way in which the caller came in.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Proof {
    Cluster,
    Named(TokenHash),
    Proxy(TokenHash),
    Hub,
    /// An embedder's authenticator, whose answer holds for so long on an open connection.
    Plugin(Duration),
}

impl Caller {
    pub fn new(person: Person, is_admin: bool, proof: Proof, address: Option<IpAddr>) -> Self {
        Self {
            person,
            is_admin,
            proof,
            address,
            token_role: None,
        }
    }

    #[doc(hidden)]
    pub fn with_token_role(self, token_role: Option<TokenRole>) -> Self {
        Self { token_role, ..self }
    }

    /// The role of the caller's own named token.
    #[doc(hidden)]
    pub fn token_role(&self) -> Option<TokenRole> {
        self.token_role
    }

    pub fn name(&self) -> &str {
        &self.person.name
    }

    pub fn has_cluster_token(&self) -> bool {
        matches!(self.proof, Proof::Cluster)
    }

    /// The token as the audit log names it.
    pub fn token_name(&self) -> String {
        match &self.proof {
            Proof::Cluster => "cluster".to_owned(),
            Proof::Named(hash) | Proof::Proxy(hash) => token_id(hash),
            Proof::Hub => "hub".to_owned(),
            Proof::Plugin(_) => "authenticator".to_owned(),
        }
    }

    /// What the caller may do with a kernel by this state; nothing once the token is removed.
    pub fn access(&self, state: &ControlState, kernel: &KernelRecord) -> Option<Access> {
        match &self.proof {
            Proof::Named(hash) | Proof::Proxy(hash) if !state.people.tokens.contains_key(hash) => None,
            _ if self.is_admin => Some(Access::Own),
            _ => state.access(kernel, self.name()),
        }
    }

    /// Gives the caller's access if it is enough. A kernel that is not shared with the caller does not exist for them.
    pub fn require(&self, needed: Access, state: &ControlState, kernel: &KernelRecord) -> Result<Access, Error> {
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

/// The name by which admins know a token.
pub fn token_id(hash: &TokenHash) -> String {
    blake3::Hash::from_bytes(*hash).to_hex()[..12].to_owned()
}
