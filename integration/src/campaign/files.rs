//! The plain model of a session's folder. Files never go back, so they have no history.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::seed::Seed;

/// Files have one of these beginnings, and a generation after it.
const PLACES: [&str; 6] = ["a", "b", ".env", "data/c", "data/.d", ".hidden/e"];

/// Bytes of a file. Most files have the same size, so that a new one is hard to tell from the old.
const SIZES: [u64; 5] = [64, 64, 64, 70_000, 1_500_000];

/// The number of a file that holds what no cell has written, as in `helpers.py`.
const GARBLED: u64 = 0;

/// The contents that files get, in their order. `None` is a deletion.
pub(super) type Writes = Vec<(String, Option<u64>)>;

#[derive(Clone, Debug, Default)]
pub(super) struct Files {
    certain: BTreeMap<String, u64>,
    /// A cut cell may leave its files on its host. No later cell uses them, and they may show any of these contents.
    doubtful: BTreeMap<String, BTreeSet<Option<u64>>>,
}

impl Files {
    /// A statement that changes a file.
    pub(super) fn draw(&self, number: u64, seed: &mut Seed) -> (String, Writes) {
        let [path, other] = [*seed.one_of(&PLACES), *seed.one_of(&PLACES)].map(|place| self.path(place));
        let size = *seed.one_of(&SIZES);
        match (seed.between(0, 6), self.content(&path)) {
            (0, Some(_)) => (format!("os.remove({path:?})"), vec![(path, None)]),
            // The shell may get an interrupt that Python does not see.
            (1, Some(_)) => (
                format!("if os.system('rm {path}') == 2: raise KeyboardInterrupt"),
                vec![(path, None)],
            ),
            (2, Some(content)) => (
                format!("helpers.rename({path:?}, {other:?})"),
                vec![(path, None), (other, Some(content))],
            ),
            (choice, _) => {
                let how = if choice < 5 { "unpack" } else { "write" };
                let code = format!("helpers.{how}({path:?}, {number}, {size})");
                (code, vec![(path.clone(), Some(GARBLED)), (path, Some(number))])
            }
        }
    }

    /// Two paths that a gateway serves, in either order.
    pub(super) fn served(&self, seed: &mut Seed) -> [String; 2] {
        seed.one_of(&[[0, 1], [1, 0]]).map(|place| self.path(PLACES[place]))
    }

    pub(super) fn content(&self, path: &str) -> Option<u64> {
        self.certain.get(path).copied()
    }

    /// Takes note of writes that were acknowledged.
    pub(super) fn write(&mut self, writes: &Writes) {
        if writes.iter().any(|(path, _)| self.doubtful.contains_key(path)) {
            return self.doubt(writes);
        }
        for (path, content) in writes {
            match content {
                Some(number) => self.certain.insert(path.clone(), *number),
                None => self.certain.remove(path),
            };
        }
    }

    /// Takes note of writes that may have happened.
    pub(super) fn doubt(&mut self, writes: &Writes) {
        // A rename gives its target whichever content its source had.
        let mut moved = BTreeSet::new();
        for (path, content) in writes {
            let before = self.certain.remove(path);
            let doubtful = self.doubtful.entry(path.clone());
            let contents = doubtful.or_insert_with(|| BTreeSet::from([before]));
            contents.append(&mut moved);
            if content.is_none() {
                moved.extend(contents.iter().filter(|it| it.is_some()));
            }
            contents.insert(*content);
        }
    }

    /// One line for each file that is not as it must be.
    pub(super) fn differences(&self, view: &Value) -> Vec<String> {
        let shown = view.as_object().into_iter().flat_map(|files| files.keys());
        let paths: BTreeSet<&String> = shown.chain(self.certain.keys()).chain(self.doubtful.keys()).collect();
        let difference = |path: &String| {
            let original = path.split(".kept-").next().unwrap_or(path);
            let (seen, certain) = (view[path].as_u64(), BTreeSet::from([self.content(path)]));
            let allowed = self.doubtful.get(original).unwrap_or(&certain);
            (!allowed.contains(&seen)).then(|| format!("file {path} is {seen:?}, not one of {allowed:?}"))
        };
        paths.into_iter().filter_map(difference).collect()
    }

    /// The file of a place that no cut cell has touched.
    fn path(&self, place: &str) -> String {
        let mut paths = (0..).map(|generation| format!("{place}{generation}"));
        let free = paths.find(|path| !self.doubtful.contains_key(path));
        free.expect("invariant: generations have no end")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_lost_doubled_or_changed_file_is_a_difference() {
        let mut files = Files::default();
        files.write(&vec![("a0".to_owned(), Some(3)), ("b0".to_owned(), Some(4))]);
        files.doubt(&vec![("b0".to_owned(), None)]);
        for (view, differences) in [
            (json!({"a0": 3}), 0),
            (json!({"a0": 3, "b0": 4}), 0),
            (json!({}), 1),
            (json!({"a0": GARBLED}), 1),
            (json!({"a0": 3, "a0.kept-1": 3}), 1),
            (json!({"a0": 3, "b0": 5}), 1),
            (json!({"a0": 3, "c0": 3}), 1),
        ] {
            assert_eq!(files.differences(&view).len(), differences, "{view}");
        }
    }
}
