//! The states that a session may have, after all that its clients were told. Pure.
//!
//! An answer may leave several possible: an interrupt falls between any two statements, for example. A look must show one of them, and rules
//! the others out. Only an error or a notice makes a state possible that lacks acknowledged work.

use std::collections::BTreeSet;

use serde_json::Value;

use super::model::{Cell, Model, NAMES, Sort};
use super::page::Answer;

/// The points that are remembered. No series of undos goes further back.
const DEPTH: usize = 64;

#[derive(Clone, Debug)]
pub(super) struct Oracle {
    histories: Vec<History>,
    /// The histories before the last undo.
    undone: Vec<History>,
    /// Every history since a fork or a backup was asked for.
    trail: Option<Vec<History>>,
}

/// The states that lead to the present one, which is the last.
#[derive(Clone, Debug, PartialEq)]
struct History(Vec<Point>);

/// The state after a cell that has changed a variable.
#[derive(Clone, Debug, Default, PartialEq)]
struct Point {
    model: Model,
    /// The later cells that have changed no variable of the model. An undo may count them or pass over them.
    quiet_cells: usize,
    /// The cell has its reply, and its change is not known to be safe.
    early: Option<Early>,
    /// The cell has said that a variable was not stored.
    is_uncaptured: bool,
    save_points: Vec<Model>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct Early {
    number: u64,
    page: usize,
}

impl Default for Oracle {
    fn default() -> Self {
        Self {
            histories: vec![History(vec![Point::default()])],
            undone: Vec::new(),
            trail: None,
        }
    }
}

impl Oracle {
    /// The variables, if only one state is possible.
    pub(super) fn model(&self) -> Option<&Model> {
        let first = &self.histories[0].now().model;
        self.histories
            .iter()
            .all(|it| it.now().model == *first)
            .then_some(first)
    }

    /// A cell has left the session at one of these stages.
    pub(super) fn ran(&mut self, cell: &Cell, stages: &[Option<&Model>], answer: &Answer) {
        let (number, page) = (answer.number, answer.page);
        self.replace(|history| {
            let after = |stage: &Option<&Model>| {
                let mut history = history.clone();
                history.add(Point {
                    model: stage.cloned().unwrap_or_else(|| history.now().model.clone()),
                    quiet_cells: 0,
                    early: answer.safe_cell.map(|_| Early { number, page }),
                    is_uncaptured: answer.says("NB0906") || answer.says("NB0901"),
                    save_points: match cell.sort {
                        Sort::Training => cell.stages.clone(),
                        _ => Vec::new(),
                    },
                });
                history
            };
            stages.iter().map(after).collect()
        });
    }

    /// A reply has promised that the cells since the last restart are safe, up to this one.
    pub(super) fn secured(&mut self, safe: u64) {
        for History(points) in &mut self.histories {
            for point in points.iter_mut().rev().take_while(|it| it.model.has_imports) {
                point.early.take_if(|early| early.number <= safe);
            }
        }
    }

    pub(super) fn restarted(&mut self) {
        self.histories.iter_mut().for_each(|it| it.add(Point::default()));
    }

    /// An undo has ended well.
    pub(super) fn undid(&mut self, cells: usize) -> Result<(), String> {
        self.undone.clone_from(&self.histories);
        self.replace(|History(points)| {
            let (mut possible, mut quiet) = (Vec::new(), 0);
            for (back, point) in points.iter().rev().enumerate().take(cells + 1) {
                quiet += point.quiet_cells;
                if back + quiet >= cells {
                    possible.push(History(points[..points.len() - back].to_vec()));
                }
            }
            possible
        });
        match self.histories.is_empty() {
            true => Err(format!("the session has no {cells} cells to undo")),
            false => Ok(()),
        }
    }

    pub(super) fn redid(&mut self) {
        self.histories.clone_from(&self.undone);
    }

    /// An error has named the cells after `safe`, up to `newest`, as lost. Returns the pages that have certainly lost a change.
    pub(super) fn lost(&mut self, safe: u64, newest: u64) -> BTreeSet<usize> {
        let mut losers = Vec::new();
        self.replace(|history| {
            let is_lost = |it: &Point| it.early.is_some_and(|it| (safe + 1..=newest).contains(&it.number));
            let end = history.0.iter().rposition(is_lost).map_or(0, |last| last + 1);
            let lost = history.0[..end].iter().rev().take_while(|it| is_lost(it));
            losers.push(BTreeSet::from_iter(lost.clone().filter_map(|it| Some(it.early?.page))));
            history.without(end - lost.count(), end)
        });
        losers
            .into_iter()
            .reduce(|one, other| &one & &other)
            .unwrap_or_default()
    }

    /// A notice has said that the state may lack cells, or the end of one.
    pub(super) fn lacks(&mut self, notice: &str) {
        self.replace(|history| {
            let end = history.0.len();
            let early = history.0.iter().rev().take_while(|it| it.early.is_some()).count();
            let mut possible: Vec<_> = (end - early..=end)
                .flat_map(|from| history.without(from, end))
                .collect();
            if notice.contains("save point") {
                possible.extend(history.at_save_points(end - 1, end));
            }
            possible
        });
    }

    /// A notice or an error may have named stale variables.
    pub(super) fn hear_stale(&mut self, notice: &str) {
        for name in NAMES.into_iter().filter(|name| notice.contains(&format!("`{name}`"))) {
            self.replace(|history| vec![history.clone().with_stale(name)]);
        }
    }

    /// Keeps the states that agree with a look. An error has the differences to the nearest one.
    pub(super) fn saw(&mut self, view: &Value) -> Result<(), String> {
        let differences = |history: &History| history.now().model.differences(view);
        let nearest = self.histories.iter().map(differences).min_by_key(Vec::len);
        if let Some(nearest) = nearest.filter(|nearest| !nearest.is_empty()) {
            let mut earlier = self.histories[0].0.iter().rev();
            let back = earlier.position(|it| !it.model.is_unknown && it.model.differences(view).is_empty());
            let back = back.map(|back| format!("; the session is {back} changes too far back"));
            return Err(nearest.join("; ") + &back.unwrap_or_default());
        }
        self.histories.retain(|history| differences(history).is_empty());
        Ok(())
    }

    /// A fork or a backup is asked for.
    pub(super) fn begin_copy(&mut self) {
        self.trail = Some(self.histories.clone());
    }

    /// The oracle of the copy, which may have any state since [`Oracle::begin_copy`].
    pub(super) fn end_copy(&mut self) -> Self {
        Self {
            histories: self.trail.take().expect("invariant: a copy has begun"),
            ..Self::default()
        }
    }

    fn replace(&mut self, successors: impl FnMut(&History) -> Vec<History>) {
        for history in std::mem::take(&mut self.histories).iter().flat_map(successors) {
            if !self.histories.contains(&history) {
                self.histories.push(history);
            }
        }
        if let Some(trail) = &mut self.trail {
            trail.extend(self.histories.iter().cloned());
        }
    }
}

impl History {
    fn now(&self) -> &Point {
        self.0.last().expect("invariant: the first point stays")
    }

    fn add(&mut self, point: Point) {
        match self.0.last_mut() {
            Some(now) if now.model == point.model => {
                now.quiet_cells += 1;
                now.is_uncaptured |= point.is_uncaptured;
            }
            _ => self.0.push(point),
        }
        if self.0.len() > DEPTH {
            self.0.remove(0);
            self.0[0].early = None;
        }
    }

    /// The histories that lack these points. A save point of the first of them may be left.
    fn without(&self, from: usize, end: usize) -> Vec<Self> {
        let mut rest = self.clone();
        if from == end {
            return vec![rest];
        }
        let cells: usize = rest.0.drain(from..end).map(|it| 1 + it.quiet_cells).sum();
        rest.0[from - 1].quiet_cells += cells;
        self.at_save_points(from, end).chain([rest]).collect()
    }

    /// The histories in which a save point of the first of these points takes their place.
    fn at_save_points(&self, from: usize, end: usize) -> impl Iterator<Item = Self> {
        self.0[from].save_points.iter().map(move |model| {
            let mut history = self.clone();
            history.0.drain(from + 1..end);
            (history.0[from].model, history.0[from].early) = (model.clone(), None);
            history
        })
    }

    /// A stale variable is no older than the first failed capture. Later failures have no notice of their own.
    fn with_stale(mut self, name: &'static str) -> Self {
        let failed = self.0.iter().position(|it| it.is_uncaptured).unwrap_or(self.0.len());
        let since = self.0[failed.saturating_sub(1)..].iter();
        let mut older = Vec::new();
        for model in since.flat_map(|point| point.save_points.iter().chain([&point.model])) {
            older.push(model.numbers(name));
        }
        older.dedup();
        let now = self.0.last_mut().expect("invariant: the first point stays");
        now.model.stale.insert(name, older);
        self
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use serde_json::json;

    use super::*;

    /// Cells [1] to [4] have bound every name. The last two have early replies, and the capture of [4] was interrupted.
    fn session() -> Oracle {
        let mut oracle = Oracle::default();
        for number in 1..=4 {
            let cell = Model::repair(Path::new(""), number * 100);
            let answer = Answer {
                number,
                page: number as usize % 2,
                safe_cell: (number > 2).then_some(2),
                text: if number == 4 { "NB0906" } else { "" }.to_owned(),
                ..Answer::default()
            };
            oracle.ran(&cell, &[cell.stages.last()], &answer);
        }
        oracle
    }

    fn after(cell: u64) -> Value {
        let variables = NAMES.into_iter().zip(cell * 100..);
        variables
            .map(|(name, number)| (name, json!([name, [number]])))
            .collect()
    }

    fn possible(oracle: &Oracle) -> Vec<u64> {
        (1..=4)
            .filter(|cell| oracle.clone().saw(&after(*cell)).is_ok())
            .collect()
    }

    #[test]
    fn an_undo_goes_back_by_exactly_its_cells() {
        let mut oracle = session();
        oracle.undid(2).unwrap();
        assert_eq!(possible(&oracle), [2]);
        oracle.redid();
        assert_eq!(possible(&oracle), [4]);
        assert!(oracle.undid(5).is_err());
    }

    #[test]
    fn only_named_cells_with_early_replies_may_be_lost() {
        let mut oracle = session();
        assert_eq!((oracle.lost(3, 4), possible(&oracle)), ([0].into(), vec![3]));
        assert_eq!((oracle.lost(0, 4), possible(&oracle)), ([1].into(), vec![2]));
    }

    #[test]
    fn a_stale_variable_needs_a_notice_and_has_its_last_stored_value() {
        let (mut oracle, mut view) = (session(), after(4));
        view["v0"] = after(3)["v0"].take();
        assert!(oracle.saw(&view).is_err());
        oracle.hear_stale("`v0`");
        assert!(oracle.saw(&view).is_ok());
        view["v0"] = after(2)["v0"].take();
        assert!(oracle.saw(&view).is_err());
    }
}
