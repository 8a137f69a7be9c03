//! The GPUs of a foreign kernel, which it has for as long as its process lives.

use std::time::Duration;

use nbos_accounts::{Meter, Metered};
use nbos_gpu::{Gpus, Lease, LeaseRequest};
use nbos_protocol::KernelId;
use nbos_protocol::internal::{Coded, CodedError, ErrorCode};
use nbos_protocol::users::Person;

/// Three times within the ledger's term of ten seconds.
const RENEW_EVERY: Duration = Duration::from_secs(3);

pub(crate) struct Wanted {
    pub(crate) gpus: Gpus,
    pub(crate) meter: Meter,
    pub(crate) person: Person,
    pub(crate) kernel: KernelId,
    pub(crate) request: LeaseRequest,
}

impl Wanted {
    /// Waits for room in the owner's limit as it does for the devices.
    pub(crate) async fn lease(&self) -> Result<Held, CodedError> {
        let began = tokio::time::Instant::now();
        let (mut metered, _) = loop {
            match self
                .meter
                .ask(self.person.clone(), self.kernel, self.request.count, began.elapsed())
                .await
            {
                Err(why) if !why.has_code(ErrorCode::LimitReached) && began.elapsed() < self.request.within => {
                    tokio::time::sleep(RENEW_EVERY).await
                }
                answer => break answer?,
            }
        };
        let lease = self.gpus.lease_among(self.request.clone(), None).await;
        let lease = lease.map_err(|error| error.coded())?;
        metered.lent(lease.devices.iter().map(|device| device.index));
        Ok(Held {
            gpus: self.gpus.clone(),
            lease,
            _metered: metered,
        })
    }
}

/// GPUs of this host, given back when the process has ended.
pub(crate) struct Held {
    gpus: Gpus,
    pub(crate) lease: Lease,
    _metered: Metered,
}

impl Held {
    /// Returns when the lease cannot be renewed any more.
    pub(crate) async fn renew(&self) -> String {
        loop {
            tokio::time::sleep(RENEW_EVERY).await;
            if let Err(error @ nbos_gpu::Error::Refused(_)) = self.gpus.renew(self.lease.id).await {
                return format!("its GPUs were taken back: {}: {error}", error.error_code());
            }
        }
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        let (gpus, lease) = (self.gpus.clone(), self.lease.id);
        nbos_supervision::spawn(async move { gpus.release(lease).await });
    }
}
