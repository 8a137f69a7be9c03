//! A session's points and variables, as the API shows them and as people read them.

use serde::{Deserialize, Serialize};

use crate::table::table;

/// The earlier states of a session that are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct History {
    /// Oldest first.
    pub points: Vec<Point>,
}

/// One kept state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Point {
    /// Its name in commands and routes, such as `v12`.
    pub id: String,
    /// The point from which this state came.
    pub parent: Option<String>,
    /// The reason why it is kept, in words: `before cell [7]`.
    pub what: String,
    /// In the form of Jupyter's headers.
    pub time: String,
    pub marks: Vec<String>,
    /// The size of the session at this point.
    pub bytes: u64,
    /// The cell or the restart that followed this point has no part in the present state.
    pub undone: bool,
    /// The cell that ran on this state, if the point was made for one.
    pub cell: Option<PointCell>,
}

/// The cell that followed a point.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PointCell {
    /// Its execution count.
    pub number: Option<u64>,
    /// Its id in the notebook, if the front end has sent one.
    pub id: Option<String>,
    /// The first line of its code.
    pub line: String,
}

/// The variables that a listing has. By default these are all variables of the newest stored state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct VariablesQuery {
    /// List the variables at this point: a mark, an id such as `v12`, or a number for the state before that cell.
    pub at: Option<String>,
    /// List only the variables that differ from those at this point.
    pub since: Option<String>,
    /// List only the variables that the cell with this number has changed. It excludes `at` and `since`.
    pub cell: Option<u64>,
}

/// A variable of a session.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Variable {
    pub name: String,
    /// None if an earlier version of nbos has stored the variable.
    #[serde(rename = "type")]
    pub type_name: Option<String>,
    /// The type of the elements of an array or a tensor.
    pub dtype: Option<String>,
    /// The shape of an array or a table, or the length of a container or a text.
    pub shape: Option<Vec<u64>>,
    /// The value of a number, as Python writes it.
    pub value: Option<String>,
    /// The stored size of the variable, or of its whole group.
    pub bytes: u64,
    /// Variables that share objects are stored together. This is the first name of such a group.
    pub group: Option<String>,
    /// The variable has an object that cannot be stored, so this object has no history.
    pub pinned: bool,
    /// In a comparison, the difference from the earlier state.
    pub change: Option<Change>,
}

/// The difference of a variable between two states.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Change {
    Added,
    Removed,
    Changed,
    /// Its group has changed, and the stored bytes do not tell which of the variables has.
    MaybeChanged,
}

/// The answer to a checkout, a mark or a request to forget.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Report {
    /// The same text that the magic prints in a cell.
    pub text: String,
    /// The same facts for programs: `metadata.nbos.history` of the magic's reply.
    pub details: serde_json::Value,
}

impl History {
    pub fn new(points: Vec<Point>) -> Self {
        Self { points }
    }

    /// One line for each point.
    pub fn table(&self) -> String {
        let row = |point: &Point| {
            [
                point.id.clone(),
                point.time.chars().take(19).collect::<String>().replace('T', " "),
                format!("{}{}", point.what, if point.undone { " (undone)" } else { "" }),
                size(point.bytes),
                point.marks.join(", "),
                point.cell.as_ref().map(|cell| cell.line.clone()).unwrap_or_default(),
            ]
        };
        let rows: Vec<_> = self.points.iter().map(row).collect();
        table(["POINT", "TIME (UTC)", "STATE", "SIZE", "MARKS", "CODE"], &rows)
    }
}

impl PointCell {
    pub fn new(number: Option<u64>, id: Option<String>, line: String) -> Self {
        Self { number, id, line }
    }
}

impl Variable {
    /// A variable of which only the name is known.
    pub fn named(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            ..Self::default()
        }
    }

    /// One line for each variable.
    pub fn table(variables: &[Self]) -> String {
        let rows: Vec<_> = variables.iter().map(Self::row).collect();
        table(["NAME", "TYPE", "SHAPE", "VALUE", "SIZE", "NOTE"], &rows)
    }

    fn row(&self) -> [String; 6] {
        let type_name = self.type_name.as_deref().unwrap_or("?");
        let shape = self.shape.iter().flatten().map(u64::to_string);
        let notes = [
            self.change.map(|change| change.words().to_owned()),
            self.pinned.then(|| "pinned".to_owned()),
            self.group.as_ref().map(|group| format!("in the group of {group}")),
        ];
        [
            self.name.clone(),
            (self.dtype.as_ref()).map_or_else(|| type_name.to_owned(), |dtype| format!("{type_name}[{dtype}]")),
            shape.collect::<Vec<_>>().join(" x "),
            self.value.clone().unwrap_or_default(),
            size(self.bytes),
            notes.into_iter().flatten().collect::<Vec<_>>().join(", "),
        ]
    }
}

impl Change {
    fn words(self) -> &'static str {
        match self {
            Self::Added => "added",
            Self::Removed => "removed",
            Self::Changed => "changed",
            Self::MaybeChanged => "may have changed",
        }
    }
}

impl Report {
    pub fn new(text: String, details: serde_json::Value) -> Self {
        Self { text, details }
    }
}

/// `312 B`, `1.5 GiB`
fn size(bytes: u64) -> String {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    match units.into_iter().find(|(bits, _)| bytes >> bits > 0) {
        Some((bits, unit)) => format!("{:.1} {unit}", bytes as f64 / (1_u64 << bits) as f64),
        None => format!("{bytes} B"),
    }
}
