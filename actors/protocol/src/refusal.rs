//! Why a request was not carried out, as it travels between nodes and to users.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{Code, Subcode};

/// What stands in the way: its stable code, and the reason for people.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub struct Refusal {
    pub code: Code,
    pub message: String,
}

impl Refusal {
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
        }
    }

    /// The special case of the code, if the message names one.
    pub fn subcode(&self) -> Option<Subcode> {
        Subcode::split(&self.message).map(|(subcode, _)| subcode)
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match crate::internal::split_code(&self.message) {
            Some(_) => f.write_str(&self.message),
            None => write!(f, "{}: {}", self.code, self.message),
        }
    }
}
