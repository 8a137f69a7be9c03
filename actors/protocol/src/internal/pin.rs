//! The parts of a session that cannot leave their host.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Eq, Serialize, Deserialize)]
pub struct Pin {
    pub name: String,
    #[serde(rename = "type")]
    pub type_name: String,
    /// The reason for people. Decisions read `kind`.
    pub why: String,
    /// The host that has the live object. It is empty when the object has ended with its process.
    pub home: String,
    /// The execution count of the cell to run again when the home is gone.
    pub cell: u64,
    pub kind: PinKind,
}

/// The shim has the same names in `objects/pins.py`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PinKind {
    /// A variable has an object that cannot be copied.
    #[default]
    Object,
    /// A tensor's value travels, and its autograd graph does not.
    Autograd,
    /// A library has state that cannot be copied.
    Library,
    File,
}

impl Pin {
    /// A file is listed among the variables, so it needs a name that no variable has.
    pub fn name_of_file(path: &str) -> String {
        format!("./{path}")
    }

    pub fn is_file(&self) -> bool {
        self.kind == PinKind::File
    }

    /// A file needs no process. An autograd graph is not worth one, because most are never used.
    pub fn keeps_process_on(&self, host: &str) -> bool {
        self.home == host && matches!(self.kind, PinKind::Object | PinKind::Library)
    }
}

/// The kind does not count: an old format does not store it, and a replica must recognise its own command in the log.
impl PartialEq for Pin {
    fn eq(&self, other: &Self) -> bool {
        let [this, other] = [self, other].map(|it| (&it.name, &it.type_name, &it.why, &it.home, it.cell));
        this == other
    }
}
