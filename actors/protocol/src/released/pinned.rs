//! A pin without a field for its kind. This file alone reads the kind from the name and the reason.

use serde::{Deserialize, Serialize};

use crate::internal::{Pin, PinKind};

/// A variable that lives on one replica only because it could not be pickled, or a file that is on one host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pinned {
    pub name: String,
    #[serde(rename = "type")]
    pub type_name: String,
    pub why: String,
    /// Host that holds the live object; empty when it has ended with its process.
    pub home: String,
    /// Execution count of the cell to run again when the home is gone.
    pub cell: u64,
}

/// Begins the names of files among them: no variable has such a name.
const FILE: &str = "./";

/// Begins the reason of a tensor whose value travels, and whose history does not (`objects/pins.py` of the shim).
const HISTORY: &str = "its history, through which gradients flow";

/// Ends the name under which the state of a library is listed.
const LIBRARY: &str = ".*";

impl Pinned {
    /// A file that is on one host alone is listed like a variable, by its path from the session's directory.
    pub fn name_of_file(path: &str) -> String {
        format!("{FILE}{path}")
    }

    /// Whether it is a file, which needs its host and no process.
    pub fn is_file(&self) -> bool {
        self.name.starts_with(FILE)
    }

    /// Whether it is a reason to keep the Python process on this host. A file needs no process. The history of a tensor is not worth one,
    /// because most are never used.
    pub fn keeps_process_on(&self, host: &str) -> bool {
        self.home == host && !self.is_file() && !self.why.starts_with(HISTORY)
    }
}

impl From<Pinned> for Pin {
    fn from(old: Pinned) -> Self {
        let kind = if old.is_file() {
            PinKind::File
        } else if old.why.starts_with(HISTORY) {
            PinKind::Autograd
        } else if old.name.ends_with(LIBRARY) {
            PinKind::Library
        } else {
            PinKind::Object
        };
        Self {
            name: old.name,
            type_name: old.type_name,
            why: old.why,
            home: old.home,
            cell: old.cell,
            kind,
        }
    }
}

impl From<Pin> for Pinned {
    fn from(pin: Pin) -> Self {
        Self {
            name: pin.name,
            type_name: pin.type_name,
            why: pin.why,
            home: pin.home,
            cell: pin.cell,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_pin_gets_the_kind_that_keeps_its_effect() {
        let graph = "its history, through which gradients flow, exists only in the process that computed it";
        for (name, why, kind) in [
            ("lock", "it cannot be pickled", PinKind::Object),
            ("loss", graph, PinKind::Autograd),
            ("duckdb.*", "it cannot be pickled", PinKind::Library),
            ("./data.*", "it is on that host alone", PinKind::File),
        ] {
            let old = Pinned {
                name: name.into(),
                type_name: "type".into(),
                why: why.into(),
                home: "h1".into(),
                cell: 3,
            };
            let pin = Pin::from(old.clone());
            assert_eq!(
                (pin.kind, pin.keeps_process_on("h1")),
                (kind, old.keeps_process_on("h1"))
            );
            assert_eq!(Pinned::from(pin), old);
        }
    }
}
