//! The version of each file that this host has in its directories. The record lags behind the index until a cell or a gateway
//! on this host needs the directory.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::entry::{Entry, Kind};
use crate::name::Name;

#[derive(Default)]
pub(crate) struct Had(Mutex<BTreeMap<Name, (u64, Entry)>>);

impl Had {
    /// This host has written or placed that version.
    pub(crate) fn note(&self, name: Name, version: u64, entry: &Entry) {
        let kind = match &entry.kind {
            Kind::File(_) => Kind::File(Vec::new()),
            kind => kind.clone(),
        };
        self.0.lock().insert(name, (version, Entry { kind, ..*entry }));
    }

    /// Zero for a file of which this host has no version.
    pub(crate) fn version(&self, name: &Name) -> u64 {
        self.0.lock().get(name).map_or(0, |(version, _)| *version)
    }

    /// Whether the disk still shows that version. A session may take it for a change, because it was placed after the session's last look.
    pub(crate) fn is_untouched(&self, name: &Name, found: &Entry) -> bool {
        self.0.lock().get(name).is_some_and(|(_, entry)| found.is(entry))
    }
}
