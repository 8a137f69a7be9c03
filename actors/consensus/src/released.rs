//! Released items that working code no longer uses. They keep their paths and their behaviour.

use nbos_protocol::internal::Coded;
use nbos_protocol::{Code, Subcode};

impl crate::Error {
    /// The stable code; its page is `docs/errors/CODE.md`.
    pub fn code(&self) -> Code {
        self.error_code().into()
    }

    /// The special case of the code, if there is one.
    pub fn subcode(&self) -> Option<Subcode> {
        let Self::Internal { why, .. } = self else { return None };
        Subcode::split(why).map(|(subcode, _)| subcode)
    }
}

impl crate::Health {
    /// The code of what is wrong, if something is; its page is `docs/errors/CODE.md`.
    pub fn code(&self) -> Option<Code> {
        match self {
            Self::Good => None,
            Self::Full => Some(Code::LogDiskFull),
            Self::Failed(_) => Some(Code::LogFailed),
        }
    }
}
