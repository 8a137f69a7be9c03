//! The record of all that a session's stored state lacks, although its user has seen it happen.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// More variables than these are counted, not named.
const MOST_NAMED: usize = 20;

/// Images and exports store it as JSON, so that later versions can add fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Gaps {
    /// Cells that had their replies before their changes were stored, the oldest loss first.
    pub cells: Vec<LostCells>,
    /// Variables whose capture has failed, each with the number of the first cell whose change it may lack.
    pub stale: BTreeMap<String, u64>,
    /// A living process has the newest values of stale variables, so a later copy can be complete.
    pub is_pending: bool,
    pub unfinished: Option<Unfinished>,
    /// The state has these variables, but no process has compared their copies with the originals yet. They count as no gap.
    pub unchecked: Vec<String>,
}

/// The cells after `safe`, up to `newest`, by the numbers that their user sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LostCells {
    pub safe: u64,
    pub newest: u64,
}

/// The state is a save point in the middle of a cell.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Unfinished {
    /// The position in the cell, for people: "after epoch = 36".
    pub place: String,
    pub can_resume: bool,
}

impl Gaps {
    /// The key of the group in which an image has the record.
    pub const KEY: &'static str = "@gaps";

    pub fn is_empty(&self) -> bool {
        self.cells.is_empty() && self.stale.is_empty() && self.unfinished.is_none()
    }

    /// The line below a listing of the session.
    pub fn unchecked_line(&self) -> Option<String> {
        let names = self.unchecked.join(", ");
        (!names.is_empty()).then(|| format!("Copied, but not yet checked: {}\n", names.escape_debug()))
    }

    /// Adds gaps that have come later.
    pub fn add(&mut self, mut later: Self) {
        later.cells.retain(|cells| !self.cells.contains(cells));
        self.cells.append(&mut later.cells);
        later.stale.append(&mut self.stale);
        self.stale = later.stale;
        self.unfinished = later.unfinished.or_else(|| self.unfinished.take());
    }

    fn stale_sentence(&self) -> Option<String> {
        let first = self.stale.values().min()?;
        let named = self.stale.keys().take(MOST_NAMED).map(|name| format!("`{name}`"));
        let more = (self.stale.len() > MOST_NAMED).then(|| format!("{} more", self.stale.len() - MOST_NAMED));
        let names: Vec<String> = named.chain(more).collect();
        Some(format!(
            "{} may lack the changes of cell [{first}] and of later cells, because the capture was interrupted or short of memory",
            names.join(", ")
        ))
    }
}

impl LostCells {
    pub fn new(safe: u64, newest: u64) -> Self {
        Self { safe, newest }
    }
}

impl Unfinished {
    pub fn new(place: String, can_resume: bool) -> Self {
        Self { place, can_resume }
    }
}

/// One line. Users have chosen the names in it, so it has nothing that could steer an admin's terminal.
impl fmt::Display for Gaps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cells = self.cells.iter().map(LostCells::to_string);
        let unfinished = self.unfinished.iter().map(Unfinished::to_string);
        let sentences: Vec<String> = cells.chain(self.stale_sentence()).chain(unfinished).collect();
        f.write_str(&sentences.join("; ").replace(char::is_control, " "))
    }
}

impl fmt::Display for LostCells {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = match self.safe {
            0 => "its beginning".to_owned(),
            safe => format!("its last safe cell, [{safe}]"),
        };
        let cells = match self.safe.saturating_add(1) {
            first if first < self.newest => format!("cells [{first}] to [{}]", self.newest),
            first if first == self.newest => format!("cell [{first}]"),
            _ => "the code that ran after it".to_owned(),
        };
        write!(
            f,
            "the session is back at {place}. Run {cells} again: with `%nbos durable later` the reply came before the change was on other \
             hosts"
        )
    }
}

impl fmt::Display for Unfinished {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the session is in the middle of a cell, at its save point {}",
            self.place
        )?;
        f.write_str(match self.can_resume {
            true => ", and `%resume` goes on from there",
            false => "",
        })
    }
}
