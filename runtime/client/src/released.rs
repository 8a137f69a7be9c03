//! The codes of the released [`Error`], which has a gateway's code only within its message.

use nbos_protocol::internal::{Coded, CodedError, ErrorCode};

use crate::Error;

impl Error {
    /// The stable code; its page is `docs/errors/CODE.md`.
    pub fn code(&self) -> &'static str {
        self.error_code().as_str()
    }

    /// The gateway's reason, if it has refused with a special code.
    #[doc(hidden)]
    pub fn special_refusal(&self) -> Option<CodedError> {
        let Self::Refused { message, .. } = self else {
            return None;
        };
        CodedError::from_special(message)
    }

    /// Whether the gateway has refused with this code.
    #[doc(hidden)]
    pub fn is_refused_with(&self, code: ErrorCode) -> bool {
        matches!(self, Self::Refused { message, .. } if message.contains(code.as_str()))
    }
}
