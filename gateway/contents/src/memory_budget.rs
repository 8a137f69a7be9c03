//! A budget of memory for large files, so that many clients that open and save at once do not take all of it.

use std::time::Duration;

use nbos_web::Error;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The budget is counted in pieces of this size; what is smaller needs none.
const PIECE: u64 = 1024 * 1024;

/// A large file takes seconds.
const WITHIN: Duration = Duration::from_secs(60);

/// As much as the largest file needs.
pub(crate) struct MemoryBudget {
    free: Semaphore,
    pieces: u32,
}

impl MemoryBudget {
    pub(crate) fn new(bytes: usize) -> Self {
        let pieces = u32::try_from(bytes as u64 / PIECE).unwrap_or(u32::MAX).max(1);
        Self {
            free: Semaphore::new(pieces as usize),
            pieces,
        }
    }

    /// Waits until so many bytes are free; they are free again when the permit goes.
    pub(crate) async fn take(&self, bytes: u64) -> Result<SemaphorePermit<'_>, Error> {
        let pieces = u32::try_from(bytes / PIECE).unwrap_or(u32::MAX).min(self.pieces);
        match tokio::time::timeout(WITHIN, self.free.acquire_many(pieces)).await {
            Ok(Ok(permit)) => Ok(permit),
            Ok(Err(_)) | Err(_) => Err(Error::NoRoom),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn large_files_wait_for_each_other_and_small_ones_for_none() {
        let budget = MemoryBudget::new(8 << 20);
        let first = budget.take(6 << 20).await.unwrap();
        assert!(budget.take(1000).await.is_ok());
        assert!(matches!(budget.take(u64::MAX).await, Err(Error::NoRoom)));
        drop(first);
        assert!(budget.take(u64::MAX).await.is_ok());
    }
}
