//! Copies the book for a backup, and adds such a copy to the book of a new cluster.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{NodeName, Refusal};

use crate::accountant::AccountsRequest;
use crate::book::{Book, Booking, Use};
use crate::handle::Accounts;
use crate::machine::Stored;

impl Accounts {
    /// The book at or after this call, as its snapshots have it.
    pub async fn copy(&self) -> Result<Bytes, Refusal> {
        self.ask(&AccountsRequest::Copy).await
    }

    /// Adds the usage of a copy. A second call adds nothing.
    pub async fn restore(&self, copy: &[u8]) -> Result<(), Refusal> {
        let book = Book::read(copy).map_err(|error| ErrorCode::BackupDamaged.refusal(error))?;
        self.book(Booking::Restore(Box::new(book))).await.map(drop)
    }
}

impl Book {
    /// Leases that were open in the copy count until the copy's last news of them.
    pub(crate) fn add(&mut self, copy: Self) {
        let key = |(host, lease): &(NodeName, Use)| (host.clone(), lease.kernel, lease.asked_us, lease.began_us);
        let known: BTreeSet<_> = self.ended.iter().map(key).collect();
        let open = copy.open.into_iter().map(|(((host, _), _), (lease, _))| (host, lease));
        let leases = copy.ended.into_iter().chain(open);
        let mut ended: VecDeque<_> = leases
            .filter(|lease| !lease.1.devices.is_empty() && !known.contains(&key(lease)))
            .collect();
        ended.append(&mut self.ended);
        self.ended = ended;
        self.folded = self.folded.max(copy.folded);
        for (day, total) in copy.days {
            self.days.entry(day).or_insert(total);
        }
    }
}
