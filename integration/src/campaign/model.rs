//! The plain model of a session's variables as numbers, and the random cells that change them.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::{Value, json};

use super::files::{Files, Writes};
use crate::seed::Seed;

pub(super) const NAMES: [&str; 6] = ["v0", "v1", "v2", "v3", "v4", "v5"];

/// Modules whose import takes a second.
pub(super) const SLOW_MODULES: [&str; 2] = ["slow_a", "slow_b"];

/// The variables of a session at one moment. The default is a new or restarted session.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Model {
    pub has_imports: bool,
    /// Several names may stand for one object.
    variables: BTreeMap<&'static str, u64>,
    objects: BTreeMap<u64, Object>,
    /// The user was told that these variables are stale. Each has one of these lists of numbers.
    pub stale: BTreeMap<&'static str, Vec<Value>>,
    /// A cell has run on other values than it was drawn for, and its user knows that.
    pub is_unknown: bool,
}

/// A cell with all that it does.
#[derive(Clone, Debug, Default)]
pub(super) struct Cell {
    pub code: String,
    /// The variables after each statement or iteration. A cell that changes none needs no stage.
    pub stages: Vec<Model>,
    pub writes: Writes,
    pub sort: Sort,
    /// The number that the cell notes outside the session when it begins.
    pub note: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Sort {
    #[default]
    Plain,
    /// The cell works on any state, and leaves a known one.
    Repair,
    /// The cell fails whole where its generator is lost.
    UsesPin,
    /// Each stage may be a save point.
    Training,
    Undo(usize),
    Redo,
}

/// The objects of a session that are hard to copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Burden {
    /// Pinned objects keep a session awake, and draw cells to their host. They do not go back with the session.
    Pins,
    /// The capture of these objects takes long enough for an interrupt.
    SlowCaptures,
    /// Such a capture may also be short of memory.
    FailingCaptures,
}

#[derive(Clone, Debug, PartialEq)]
struct Object {
    kind: Kind,
    numbers: Vec<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    List,
    Array,
    Box,
    Heavy,
    /// A box with a generator, which has last given this number.
    Pinned(u64),
}

impl Model {
    /// A cell of one to three changes. It writes numbers from `number` to `number + 99`, which no other cell may have.
    pub(super) fn draw(&mut self, files: &mut Files, burden: Burden, number: u64, seed: &mut Seed) -> Cell {
        let name = *seed.one_of(&NAMES);
        if seed.between(0, 1) == 0
            && let Some(cell) = self.use_pin(name)
        {
            return cell;
        }
        let mut cell = Cell::default();
        for change in 0..seed.between(1, 3) {
            let number = number + change * 30;
            if seed.between(0, 2) == 0 {
                let (line, writes) = files.draw(number, seed);
                files.write(&writes);
                cell.writes.extend(writes);
                cell.code += &line;
            } else {
                cell.code += &self.change(burden, number, seed);
            }
            cell.stages.push(self.clone());
            // The pause lets faults fall between two changes.
            cell.code += *seed.one_of(&["\n", "\n", "\ntime.sleep(0.05)\n", "\ntime.sleep(0.4)\n"]);
        }
        cell
    }

    /// A loop with save points, which lasts long enough for two of them.
    pub(super) fn train(&mut self, number: u64, seed: &mut Seed) -> Cell {
        let (name, resume, end) = (*seed.one_of(&NAMES), seed.one_of(&["True", "False"]), number + 6);
        let stage = |last| {
            self.bind(name, Kind::List, (number..=last).collect());
            self.clone()
        };
        Cell {
            code: format!(
                "{name} = [{number}]\nfor step in nbos_kernel.steps(range({number} + 1, {end}), resume={resume}):\n    \
                 {name}.append(step); time.sleep(0.4)\n"
            ),
            stages: (number..end).map(stage).collect(),
            sort: Sort::Training,
            ..Cell::default()
        }
    }

    /// Whether cells can be drawn for this state.
    pub(super) fn is_sound(&self) -> bool {
        self.has_imports && self.stale.is_empty() && !self.is_unknown
    }

    /// The cell that makes any state sound, by binding every name anew.
    pub(super) fn repair(library: &Path, number: u64) -> Cell {
        let mut model = Self {
            has_imports: true,
            ..Self::default()
        };
        let mut code = format!("import os, sys, time, nbos_kernel; sys.path.append({library:?}); import helpers\n");
        for (name, number) in NAMES.into_iter().zip(number..) {
            model.bind(name, Kind::List, vec![number]);
            code += &format!("{name} = [{number}]; ");
        }
        Cell {
            code,
            stages: vec![model],
            sort: Sort::Repair,
            ..Cell::default()
        }
    }

    /// The cell that prints the variables and files behind the word `view`.
    pub(super) fn look() -> Cell {
        let named = NAMES
            .map(|name| format!("{name}={name:?} in dir() and {name}"))
            .join(", ");
        Cell::of(&format!(
            "print('view', helpers.view({named}) if 'helpers' in dir() else '{{}}')"
        ))
    }

    /// The numbers of a variable, or null.
    pub(super) fn numbers(&self, name: &str) -> Value {
        json!(self.variables.get(name).map(|id| &self.objects[id].numbers))
    }

    /// One line for each variable that is not as it must be. The view of a session without imports is null.
    pub(super) fn differences(&self, view: &Value) -> Vec<String> {
        if self.is_unknown {
            return Vec::new();
        }
        let difference = |name: &str| {
            let seen = &view[name];
            if let Some(older) = self.stale.get(name) {
                // A placeholder has no numbers. It may stand for a variable that was never stored.
                return (!older.contains(&seen[1])).then(|| format!("stale {name} is {seen}, not of {}", json!(older)));
            }
            let expected = json!(self.variables.get(name).map(|id| {
                let first = self.variables.iter().find(|(_, other)| *other == id);
                json!([first.map(|(name, _)| name), self.numbers(name)])
            }));
            let has_stale_alias = seen[0].as_str().is_some_and(|first| self.stale.contains_key(first));
            let is_right = *seen == expected || (has_stale_alias && seen[1] == expected[1]);
            (!is_right).then(|| format!("{name} is {seen}, not {expected}"))
        };
        let imports = (view.is_null() == self.has_imports).then(|| format!("imports: not {}", self.has_imports));
        NAMES.into_iter().filter_map(difference).chain(imports).collect()
    }

    /// The cell that asks the generator of a pinned object, if the name has one.
    fn use_pin(&mut self, name: &str) -> Option<Cell> {
        let Object { kind, numbers } = self.objects.get_mut(self.variables.get(name)?)?;
        let Kind::Pinned(last) = kind else { return None };
        *last += 1;
        numbers.push(*last);
        Some(Cell {
            code: format!("{name}.numbers.append(next({name}.counter))\n"),
            stages: vec![self.clone()],
            sort: Sort::UsesPin,
            ..Cell::default()
        })
    }

    fn change(&mut self, burden: Burden, number: u64, seed: &mut Seed) -> String {
        let (name, other) = (*seed.one_of(&NAMES), *seed.one_of(&NAMES));
        let code = match (seed.between(0, 10), self.variables.get(name).copied()) {
            (0, Some(_)) => {
                self.variables.remove(name);
                format!("del {name}")
            }
            (1, Some(id)) => {
                self.variables.insert(other, id);
                format!("{other} = {name}")
            }
            (2..=6, Some(id)) => {
                let object = self.objects.get_mut(&id).expect("invariant: a name has its object");
                object.change(name, burden, number, seed)
            }
            _ => self.make(name, burden, number, seed),
        };
        self.collect_garbage();
        code
    }

    fn make(&mut self, name: &'static str, burden: Burden, number: u64, seed: &mut Seed) -> String {
        let (blocks, slow) = (seed.between(1, 20), seed.one_of(&SLOW_MODULES));
        let (kind, code) = match seed.between(0, 5) {
            0 | 1 => (Kind::Array, format!("{name} = helpers.array({number}, {blocks})")),
            2 => (Kind::Box, format!("import {slow}; {name} = {slow}.Box({number})")),
            3 | 4 if burden != Burden::Pins => (Kind::Heavy, format!("{name} = helpers.Heavy({number})")),
            3 => (
                Kind::Pinned(number),
                format!("{name} = helpers.Box({number}); {name}.counter = helpers.counter({number})"),
            ),
            _ => (Kind::List, format!("{name} = [{number}]")),
        };
        let count = if kind == Kind::Array { blocks } else { 1 };
        self.bind(name, kind, (number..number + count).collect());
        code
    }

    fn bind(&mut self, name: &'static str, kind: Kind, numbers: Vec<u64>) {
        self.variables.insert(name, numbers[0]);
        self.objects.insert(numbers[0], Object { kind, numbers });
        self.collect_garbage();
    }

    fn collect_garbage(&mut self) {
        self.objects.retain(|id, _| self.variables.values().any(|it| it == id));
    }
}

impl Cell {
    /// A cell that changes no variable and no file.
    pub(super) fn of(code: &str) -> Self {
        Self {
            code: code.to_owned(),
            ..Self::default()
        }
    }
}

impl Object {
    fn change(&mut self, name: &str, burden: Burden, number: u64, seed: &mut Seed) -> String {
        if self.kind == Kind::Array {
            let at = seed.between(0, self.numbers.len() as u64 - 1) as usize;
            self.numbers[at] = number;
            return format!(
                "{name}[{at} * helpers.BLOCK:{} * helpers.BLOCK] = helpers.content({number})",
                at + 1
            );
        }
        self.numbers.push(number);
        let starves = burden == Burden::FailingCaptures && seed.between(0, 2) == 0;
        match self.kind {
            Kind::List => format!("{name}.append({number})"),
            Kind::Heavy if starves => format!("{name}.append_without_memory({number})"),
            _ => format!("{name}.numbers.append({number})"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_doubled_or_changed_value_is_a_difference() {
        let mut model = Model {
            has_imports: true,
            stale: BTreeMap::from([("v3", vec![json!([7])])]),
            ..Model::default()
        };
        model.bind("v0", Kind::List, vec![1, 2]);
        model.variables.insert("v1", 1);
        let right = json!({"v0": ["v0", [1, 2]], "v1": ["v0", [1, 2]], "v3": ["v3", [7]]});
        assert_eq!(model.differences(&right), [""; 0]);
        for (name, value) in [
            ("v0", json!(["v0", [1]])),
            ("v0", json!(["v0", [1, 2, 2]])),
            ("v0", Value::Null),
            ("v1", json!(["v1", [1, 2]])),
            ("v2", json!("a placeholder")),
            ("v3", json!("a placeholder")),
        ] {
            let mut view = right.clone();
            view[name] = value;
            assert_eq!(model.differences(&view).len(), 1, "{name}");
        }
    }
}
