//! Released items that working code no longer uses. They keep their paths and their behaviour.

mod format1;

use nbos_consensus::stored::{self, Unreadable};
use nbos_protocol::Refusal;

use crate::book::{Book, Entry};
use crate::machine::Stored;
use crate::{Accounts, Arguments, Detail, Selection, Sum, SumKey};

/// The service of the accounts.
pub struct Accountant;

nbos_consensus::named_service!(Accountant, Arguments);

impl Accounts {
    pub async fn sums(&self, selection: Selection, detail: Detail) -> Result<Vec<(SumKey, Sum)>, Refusal> {
        let totals = self.totals(selection, detail).await?;
        Ok(totals.into_iter().map(|(key, total)| (key, total.sum)).collect())
    }
}

impl Stored for Entry {
    fn read_released(bytes: &[u8]) -> Result<Self, Unreadable> {
        stored::decode::<format1::Entry>(1, bytes).map(Into::into)
    }
}

impl Stored for Book {
    fn read_released(bytes: &[u8]) -> Result<Self, Unreadable> {
        stored::decode::<format1::Book>(1, bytes).map(Into::into)
    }
}
