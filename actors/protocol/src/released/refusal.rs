//! Why a request was not carried out, as it travels between nodes and to users.
//!
//! This form has a field for the general code only. A special code begins the message, and this file alone reads it from there.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::internal::{Coded, CodedError, ErrorCode};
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
        match split_special(&self.message) {
            Some(_) => f.write_str(&self.message),
            None => write!(f, "{}: {}", self.code, self.message),
        }
    }
}

impl Coded for Refusal {
    fn error_code(&self) -> ErrorCode {
        // A special code of another general code belongs to a cause that the message quotes.
        let (general, special) = (self.code.working(), split_special(&self.message).map(|(code, _)| code));
        special.filter(|code| code.general() == general).unwrap_or(general)
    }
}

impl From<Refusal> for CodedError {
    fn from(refusal: Refusal) -> Self {
        refusal.coded()
    }
}

impl From<CodedError> for Refusal {
    fn from(error: CodedError) -> Self {
        match error.code.is_special() {
            true => Self::new(error.code.into(), error.to_string()),
            false => Self::new(error.code.into(), error.message),
        }
    }
}

impl CodedError {
    /// Reads `NB0417: why` from a released format that has only a text for an error, such as the `evalue` of a reply.
    pub fn from_text(text: &str) -> Option<Self> {
        split(text).map(|(code, why)| code.error(why))
    }

    /// Reads a refusal's message, if it has a special code.
    pub fn from_special(message: &str) -> Option<Self> {
        split_special(message).map(|(code, why)| code.error(why))
    }
}

pub(super) fn split_special(message: &str) -> Option<(ErrorCode, &str)> {
    split(message).filter(|(code, _)| code.is_special())
}

fn split(text: &str) -> Option<(ErrorCode, &str)> {
    let (code, why) = text.split_once(": ")?;
    Some((ErrorCode::parse(code)?, why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_comes_back_from_a_refusal() {
        for code in ErrorCode::ALL {
            assert_eq!(
                CodedError::from(code.refusal("why")),
                code.error("why"),
                "a new code needs `of`"
            );
        }
    }

    #[test]
    fn a_released_special_code_makes_the_refusal_that_it_made() {
        for released in Subcode::ALL {
            let code = ErrorCode::parse(released.as_str()).unwrap();
            assert_eq!(code.refusal("why"), released.refusal("why"));
        }
    }

    #[test]
    fn a_code_that_a_message_only_quotes_decides_nothing() {
        for message in [
            "NB0417: a file's name",
            "NB0405: a file's name",
            "see NB0175: this",
            "NB: no code",
        ] {
            let refusal = Refusal::new(Code::BadRequest, message);
            assert_eq!(refusal.coded(), ErrorCode::BadRequest.error(message));
            assert_eq!(refusal.refusal(), refusal);
        }
    }
}
