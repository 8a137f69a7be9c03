//! Released items that working code no longer uses. They keep their paths and their behaviour.

pub mod model;

use nbos_protocol::Code;
use nbos_protocol::internal::Coded;

impl crate::Error {
    /// The stable code; its page is `docs/errors/CODE.md`.
    pub fn code(&self) -> Code {
        self.error_code().into()
    }
}

impl crate::Refusal {
    /// The stable code; its page is `docs/errors/CODE.md`.
    pub fn code(&self) -> Code {
        self.error_code().into()
    }
}

impl crate::checkpoint::Error {
    /// The stable code; its page is `docs/errors/CODE.md`.
    pub fn code(&self) -> Code {
        self.error_code().into()
    }
}

impl crate::Gpus {
    /// As [`Self::lease_among`], with any devices.
    ///
    /// # Errors
    /// As [`Self::lease_among`].
    pub async fn lease(&self, request: crate::LeaseRequest) -> Result<crate::Lease, crate::Error> {
        self.lease_among(request, None).await
    }
}
