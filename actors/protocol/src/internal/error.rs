//! Errors that have a code.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::ErrorCode;
use crate::Refusal;

/// A code for decisions, and a reason for people.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(from = "Refusal", into = "Refusal")]
#[error("{code}: {message}")]
pub struct CodedError {
    pub code: ErrorCode,
    pub message: String,
}

/// An error type that knows the code of each of its values.
pub trait Coded: fmt::Display {
    fn error_code(&self) -> ErrorCode;

    /// Whether the error has this code, or a special case of it.
    fn has_code(&self, code: ErrorCode) -> bool {
        let own = self.error_code();
        own == code || own.general() == code
    }

    fn coded(&self) -> CodedError {
        let (code, text) = (self.error_code(), self.to_string());
        // Some errors show their code themselves, and it must not appear twice.
        code.error(text.strip_prefix(&format!("{code}: ")).unwrap_or(&text))
    }

    /// The error for a public function or message.
    fn refusal(&self) -> Refusal {
        self.coded().into()
    }
}

impl Coded for CodedError {
    fn error_code(&self) -> ErrorCode {
        self.code
    }
}

impl ErrorCode {
    pub fn error(self, why: impl fmt::Display) -> CodedError {
        CodedError {
            code: self,
            message: why.to_string(),
        }
    }

    /// An error for a public function or message.
    pub fn refusal(self, why: impl fmt::Display) -> Refusal {
        self.error(why).into()
    }
}
