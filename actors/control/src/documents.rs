//! Small texts that a front end keeps for its users, such as settings and layouts of windows: every gateway has them. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use nbos_protocol::internal::{ADMIN, ErrorCode};
use serde::{Deserialize, Serialize};

use crate::state::{ControlState, Outcome, refused};

/// Longest text. A layout with a dozen open notebooks has some 10 KiB.
pub const MAX_DOCUMENT: usize = 128 * 1024;

/// Room of a shelf. Every gateway has all shelves in memory.
pub(crate) const MAX_SHELF: usize = 512 * 1024;

/// Counted for each document besides its name and text, so that empty ones are bounded too.
const OVERHEAD: usize = 256;

/// Names look like `SHELF/NAME`. Copies share the documents until one of them changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Documents(Arc<BTreeMap<String, Document>>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Document {
    pub text: Arc<str>,
    /// Unix time, microseconds.
    pub created_us: u64,
    pub changed_us: u64,
}

impl Documents {
    /// The name of a user's own shelf of a kind. The admin's has the name of the kind.
    pub fn shelf_of(user: &str, kind: &str) -> String {
        match user {
            ADMIN => kind.to_owned(),
            user => format!("~{user}:{kind}"),
        }
    }

    /// Whether a document is on a user's own shelf.
    pub(crate) fn is_personal(name: &str) -> bool {
        name.starts_with('~')
    }

    pub(crate) fn forget(&mut self, is_meant: impl Fn(&str) -> bool) {
        Arc::make_mut(&mut self.0).retain(|name, _| !is_meant(name));
    }

    pub fn get(&self, name: &str) -> Option<&Document> {
        self.0.get(name)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = (&str, &Document)> {
        self.0.iter().map(|(name, document)| (name.as_str(), document))
    }

    /// The documents of a shelf, by their names on it.
    pub fn shelf<'a>(&'a self, shelf: &'a str) -> impl Iterator<Item = (&'a str, &'a Document)> {
        let on_shelf = |(name, document)| Some((on_shelf(name, shelf)?, document));
        self.0
            .range(shelf.to_owned()..)
            .map(|(name, document)| (name.as_str(), document))
            .take_while(move |(name, _)| name.starts_with(shelf))
            .filter_map(on_shelf)
    }

    /// A shelf that is full loses what was changed longest ago.
    pub(crate) fn put(&mut self, name: String, text: Arc<str>, at_us: u64) {
        let shelf = name.split('/').next().unwrap_or_default().to_owned();
        let before = self.remove(&name);
        let created_us = before.as_ref().map_or(at_us, |before| before.created_us);
        // Clocks differ, and the writer waits until it sees this time or a later one.
        let changed_us = before.map_or(at_us, |before| at_us.max(before.changed_us));
        let needed = size(&name, &text);
        while needed + self.taken(&shelf) > MAX_SHELF {
            let oldest = self.shelf(&shelf).min_by_key(|(_, document)| document.changed_us);
            let Some(oldest) = oldest.map(|(name, _)| format!("{shelf}/{name}")) else {
                break;
            };
            self.remove(&oldest);
        }
        let document = Document {
            text,
            created_us,
            changed_us,
        };
        Arc::make_mut(&mut self.0).insert(name, document);
    }

    pub(crate) fn remove(&mut self, name: &str) -> Option<Document> {
        Arc::make_mut(&mut self.0).remove(name)
    }

    /// Room that the documents of a shelf take.
    pub(crate) fn taken(&self, shelf: &str) -> usize {
        self.shelf(shelf)
            .map(|(name, document)| size(name, &document.text))
            .sum()
    }
}

fn on_shelf<'a>(name: &'a str, shelf: &str) -> Option<&'a str> {
    name.strip_prefix(shelf)?.strip_prefix('/')
}

pub(crate) fn size(name: &str, text: &str) -> usize {
    name.len() + text.len() + OVERHEAD
}

pub(crate) fn too_large(name: &str, text: &str) -> Option<Outcome> {
    let why = || format!("a document has at most {MAX_DOCUMENT} bytes, its name included");
    (size(name, text) > MAX_DOCUMENT + OVERHEAD).then(|| refused(ErrorCode::CommandTooLarge, why()))
}

impl ControlState {
    pub(crate) fn put_document(&mut self, name: String, text: Arc<str>, at_us: u64) -> Outcome {
        let outcome = self.record_document(&name, Some(&text), at_us);
        outcome.or_else(|| too_large(&name, &text)).unwrap_or_else(|| {
            self.documents.put(name, text, at_us);
            Outcome::Done
        })
    }

    /// Also when there is none.
    pub(crate) fn delete_document(&mut self, name: &str) -> Outcome {
        self.documents.remove(name);
        self.record_document(name, None, 0).unwrap_or(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Command;

    fn put(state: &mut ControlState, name: &str, length: usize, at_us: u64) -> Outcome {
        state.apply(Command::PutDocument {
            name: name.to_owned(),
            text: "x".repeat(length).into(),
            at_us,
        })
    }

    #[test]
    fn a_full_shelf_loses_the_oldest_and_other_shelves_nothing() {
        let mut state = ControlState::default();
        assert_eq!(put(&mut state, "settings/theme", 10, 1), Outcome::Done);
        for at in 2..20 {
            assert_eq!(put(&mut state, &format!("layouts/{at:02}"), 100_000, at), Outcome::Done);
        }
        let kept: Vec<&str> = state.documents.shelf("layouts").map(|(name, _)| name).collect();
        assert_eq!(kept, ["15", "16", "17", "18", "19"]);
        assert_eq!(state.documents.shelf("settings").count(), 1);
        assert_eq!(state.documents.shelf("set").count(), 0);
        put(&mut state, "layouts/15", 5, 30);
        let changed = state.documents.get("layouts/15").expect("it is kept");
        assert_eq!(
            (changed.text.len(), changed.created_us, changed.changed_us),
            (5, 15, 30)
        );
    }

    #[test]
    fn a_text_that_is_too_long_changes_nothing() {
        let mut state = ControlState::default();
        put(&mut state, "settings/theme", 10, 1);
        let before = state.clone();
        assert!(matches!(
            put(&mut state, "settings/theme", MAX_DOCUMENT, 2),
            Outcome::Refused(_)
        ));
        assert_eq!(state, before);
        state.apply(Command::DeleteDocument {
            name: "settings/theme".to_owned(),
        });
        assert_eq!(state.documents, Documents::default());
    }
}
