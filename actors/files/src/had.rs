//! The version of each file that this host has in its directories. The record lags behind the index until a cell or a gateway
//! on this host needs the directory.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use parking_lot::{Mutex, MutexGuard};

use crate::entry::{Entry, Kind};
use crate::name::Name;

#[derive(Default)]
pub(crate) struct Had {
    versions: Mutex<BTreeMap<Name, (u64, Entry)>>,
    /// Files share these locks by the hash of their names.
    turns: [Mutex<()>; 32],
}

impl Had {
    /// The lock under which a file is placed and noted.
    pub(crate) fn turn(&self, name: &Name) -> MutexGuard<'_, ()> {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(name.as_path());
        self.turns[hash as usize % self.turns.len()].lock()
    }

    /// This host has written or placed that version. A late note of an earlier one does not count.
    pub(crate) fn note(&self, name: Name, version: u64, entry: &Entry) {
        let kind = match &entry.kind {
            Kind::File(_) => Kind::File(Vec::new()),
            kind => kind.clone(),
        };
        let mut versions = self.versions.lock();
        if versions.get(&name).is_none_or(|(had, _)| *had <= version) {
            versions.insert(name, (version, Entry { kind, ..*entry }));
        }
    }

    /// Zero for a file of which this host has no version.
    pub(crate) fn version(&self, name: &Name) -> u64 {
        self.versions.lock().get(name).map_or(0, |(version, _)| *version)
    }

    /// Whether the disk still shows that version. A session may take it for a change, because it was placed after the session's last look.
    pub(crate) fn is_untouched(&self, name: &Name, found: &Entry) -> bool {
        self.versions.lock().get(name).is_some_and(|(_, entry)| found.is(entry))
    }
}
