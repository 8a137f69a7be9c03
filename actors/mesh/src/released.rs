//! Released items that working code no longer uses. They keep their paths and their behaviour.

mod replica_calls;

use nbos_protocol::Code;
use nbos_protocol::internal::Coded;

impl crate::Error {
    /// The stable code; its page is `docs/errors/CODE.md`.
    pub fn code(&self) -> Code {
        self.error_code().into()
    }
}

impl crate::StartError {
    /// The stable code; its page is `docs/errors/CODE.md`.
    pub fn code(&self) -> Code {
        self.error_code().into()
    }
}

impl crate::codec::Error {
    /// The stable code; its page is `docs/errors/CODE.md`.
    pub fn code(&self) -> Code {
        self.error_code().into()
    }
}
