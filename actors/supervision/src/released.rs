//! Released items that working code no longer uses. They keep their paths and their behaviour.

use nbos_protocol::Code;
use nbos_protocol::internal::Coded;

impl crate::Error {
    /// The stable code; its page is `docs/errors/CODE.md`.
    pub fn code(&self) -> Code {
        self.error_code().into()
    }
}
