//! The plain model of a session: its variables and files as numbers, and the random cells that change them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::seed::Seed;

const NAMES: [&str; 6] = ["v0", "v1", "v2", "v3", "v4", "v5"];

/// Files have one of these beginnings, and a generation after it.
const PLACES: [&str; 6] = ["a", "b", ".env", "data/c", "data/.d", ".hidden/e"];

/// Bytes of a file. Most files have the same size, so that a new one is hard to tell from the old.
const SIZES: [u64; 5] = [64, 64, 64, 70_000, 1_500_000];

/// The number of a file that holds what no cell has written, as in `helpers.py`.
const GARBLED: u64 = 0;

/// Modules whose import takes a second.
pub(super) const SLOW_MODULES: [&str; 2] = ["slow_a", "slow_b"];

/// The state that a session must have after the cells that were acknowledged.
#[derive(Clone, Debug, Default)]
pub(super) struct Model {
    /// Several names may stand for one object.
    variables: BTreeMap<&'static str, u64>,
    objects: BTreeMap<u64, Object>,
    files: BTreeMap<String, u64>,
    /// A cut cell may leave its files on its host. No later cell uses them, and they may show any of these contents, or be missing (`None`).
    doubtful: BTreeMap<String, BTreeSet<Option<u64>>>,
    /// Sessions without pinned objects sleep, and run their cells wherever they are sent.
    may_pin: bool,
}

/// A cell, and the model that holds once it is acknowledged.
#[derive(Debug)]
pub(super) struct Cell {
    pub code: String,
    pub after: Model,
    /// The contents that each file has while the cell runs.
    touched: Vec<(String, Option<u64>)>,
}

#[derive(Clone, Debug)]
struct Object {
    kind: Kind,
    numbers: Vec<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    List,
    Array,
    Box,
    /// A box with a generator, which has last given this number.
    Pinned(u64),
}

impl Model {
    pub(super) fn with_pins() -> Self {
        Self {
            may_pin: true,
            ..Self::default()
        }
    }

    /// A cell of one to three changes. It writes numbers from `number` to `number + 99`, which no other cell may have.
    pub(super) fn draw(&self, number: u64, seed: &mut Seed) -> Cell {
        let mut cell = Cell {
            code: String::new(),
            after: self.clone(),
            touched: Vec::new(),
        };
        let name = *seed.one_of(&NAMES);
        if seed.between(0, 1) == 0 && cell.use_pin(name) {
            return cell;
        }
        for change in 0..seed.between(1, 3) {
            let number = number + change * 30;
            let line = match seed.between(0, 2) {
                0 => cell.change_file(number, seed),
                _ => cell.change_variable(number, seed),
            };
            // The pause lets faults fall between two changes.
            cell.code += &format!("{line}; time.sleep({})\n", seed.one_of(&[0.0, 0.0, 0.05, 0.4]));
        }
        cell
    }

    /// Takes note of a cell that was cut: the variables are as before it.
    pub(super) fn cut(&mut self, cell: &Cell) {
        for (path, content) in &cell.touched {
            let before = self.files.remove(path);
            let doubtful = self.doubtful.entry(path.clone());
            doubtful.or_insert_with(|| BTreeSet::from([before])).insert(*content);
        }
    }

    /// The cell that prints what [`Model::differences`] reads.
    pub(super) fn look(&self) -> String {
        let named: String = self.variables.keys().map(|name| format!(", {name}={name}")).collect();
        format!("print(json.dumps(helpers.view(dir(){named})))")
    }

    /// One line for each variable or file that is not as it must be.
    pub(super) fn differences(&self, view: &Value) -> Vec<String> {
        let mut found = Vec::new();
        for name in NAMES {
            let expected = self.variables.get(name).map(|id| {
                let first = self.variables.iter().find(|(_, other)| *other == id);
                json!([first.map(|(name, _)| name), self.objects[id].numbers])
            });
            let seen = view["variables"].get(name);
            if seen != expected.as_ref() {
                found.push(format!("{name} is {}, not {}", json!(seen), json!(expected)));
            }
        }
        let shown = view["files"].as_object().into_iter().flat_map(|files| files.keys());
        let paths: BTreeSet<&String> = shown.chain(self.files.keys()).chain(self.doubtful.keys()).collect();
        for path in paths {
            let seen = view["files"][path].as_u64();
            let original = path
                .split_once(".kept-")
                .map_or(path.as_str(), |(original, _)| original);
            let certain = BTreeSet::from([self.files.get(path).copied()]);
            let allowed = self.doubtful.get(original).unwrap_or(&certain);
            if !allowed.contains(&seen) {
                found.push(format!("file {path} is {seen:?}, not one of {allowed:?}"));
            }
        }
        found
    }

    /// The file of a place that no cut cell has touched.
    fn path(&self, place: &str) -> String {
        let mut paths = (0..).map(|generation| format!("{place}{generation}"));
        let free = paths.find(|path| !self.doubtful.contains_key(path));
        free.expect("invariant: generations have no end")
    }
}

impl Cell {
    /// Makes this the cell that asks the generator of a pinned object, if the name has one. It fails whole where the generator is lost.
    fn use_pin(&mut self, name: &str) -> bool {
        let id = self.after.variables.get(name);
        let Some(Object {
            kind: Kind::Pinned(last),
            numbers,
        }) = id.and_then(|id| self.after.objects.get_mut(id))
        else {
            return false;
        };
        *last += 1;
        numbers.push(*last);
        self.code = format!("{name}.numbers.append(next({name}.counter))\n");
        true
    }

    fn change_variable(&mut self, number: u64, seed: &mut Seed) -> String {
        let (name, other) = (*seed.one_of(&NAMES), *seed.one_of(&NAMES));
        let model = &mut self.after;
        match (seed.between(0, 9), model.variables.get(name).copied()) {
            (0, Some(_)) => {
                model.variables.remove(name);
                format!("del {name}")
            }
            (1, Some(id)) => {
                model.variables.insert(other, id);
                format!("{other} = {name}")
            }
            (2..=7, Some(id)) => {
                let object = model.objects.get_mut(&id).expect("invariant: a name has its object");
                object.change(name, number, seed)
            }
            _ => {
                let (object, code) = Object::make(name, number, model.may_pin, seed);
                model.variables.insert(name, number);
                model.objects.insert(number, object);
                model
                    .objects
                    .retain(|id, _| model.variables.values().any(|it| it == id));
                code
            }
        }
    }

    fn change_file(&mut self, number: u64, seed: &mut Seed) -> String {
        let [path, other] = [*seed.one_of(&PLACES), *seed.one_of(&PLACES)].map(|place| self.after.path(place));
        let size = *seed.one_of(&SIZES);
        match (seed.between(0, 6), self.after.files.get(&path).copied()) {
            (0, Some(_)) => {
                self.set(&path, None);
                format!("os.remove({path:?})")
            }
            (1, Some(_)) => {
                self.set(&path, None);
                format!("os.system('rm {path}')")
            }
            (2, Some(content)) => {
                self.set(&path, None);
                self.set(&other, Some(content));
                format!("helpers.rename({path:?}, {other:?})")
            }
            (choice, _) => {
                self.set(&path, Some(GARBLED));
                self.set(&path, Some(number));
                let how = if choice < 5 { "unpack" } else { "write" };
                format!("helpers.{how}({path:?}, {number}, {size})")
            }
        }
    }

    fn set(&mut self, path: &str, content: Option<u64>) {
        self.touched.push((path.to_owned(), content));
        match content {
            Some(number) => self.after.files.insert(path.to_owned(), number),
            None => self.after.files.remove(path),
        };
    }
}

impl Object {
    fn make(name: &str, number: u64, may_pin: bool, seed: &mut Seed) -> (Self, String) {
        let (blocks, slow) = (seed.between(1, 20), seed.one_of(&SLOW_MODULES));
        let (kind, code) = match seed.between(0, 5) {
            0 | 1 => (Kind::Array, format!("{name} = helpers.array({number}, {blocks})")),
            2 => (Kind::Box, format!("import {slow}; {name} = {slow}.Box({number})")),
            3 if may_pin => (
                Kind::Pinned(number),
                format!("{name} = helpers.Box({number}); {name}.counter = helpers.counter({number})"),
            ),
            _ => (Kind::List, format!("{name} = [{number}]")),
        };
        let count = if kind == Kind::Array { blocks } else { 1 };
        let numbers = (number..number + count).collect();
        (Self { kind, numbers }, code)
    }

    fn change(&mut self, name: &str, number: u64, seed: &mut Seed) -> String {
        if self.kind == Kind::Array {
            let at = seed.between(0, self.numbers.len() as u64 - 1) as usize;
            self.numbers[at] = number;
            return format!(
                "{name}[{at} * helpers.BLOCK:{} * helpers.BLOCK] = helpers.content({number})",
                at + 1
            );
        }
        self.numbers.push(number);
        let list = if self.kind == Kind::List { "" } else { ".numbers" };
        format!("{name}{list}.append({number})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `v0` and `v1` are one list, `a0` is certain, and a cut cell was deleting `b0`.
    fn model() -> Model {
        let list = Object {
            kind: Kind::List,
            numbers: vec![1, 2],
        };
        let mut model = Model {
            variables: BTreeMap::from([("v0", 1), ("v1", 1)]),
            objects: BTreeMap::from([(1, list)]),
            files: BTreeMap::from([("a0".to_owned(), 3), ("b0".to_owned(), 4)]),
            ..Model::default()
        };
        model.cut(&Cell {
            code: String::new(),
            after: Model::default(),
            touched: vec![("b0".to_owned(), None)],
        });
        model
    }

    #[test]
    fn a_lost_doubled_or_changed_value_or_file_is_a_difference() {
        let right = json!({"variables": {"v0": ["v0", [1, 2]], "v1": ["v0", [1, 2]]}, "files": {"a0": 3}});
        let differences = |part: &str, name: &str, value: Value| {
            let mut view = right.clone();
            view[part][name] = value;
            model().differences(&view).len()
        };
        assert_eq!(model().differences(&right), [""; 0]);
        assert_eq!(differences("files", "b0", json!(4)), 0);
        for (part, name, value) in [
            ("variables", "v0", json!(["v0", [1]])),
            ("variables", "v0", json!(["v0", [1, 2, 2]])),
            ("variables", "v1", json!(["v1", [1, 2]])),
            ("variables", "v2", Value::Null),
            ("files", "a0", Value::Null),
            ("files", "a0", json!(GARBLED)),
            ("files", "a0.kept-1", json!(3)),
            ("files", "b0", json!(5)),
            ("files", "c0", json!(3)),
        ] {
            assert_eq!(differences(part, name, value), 1, "{name}");
        }
    }
}
