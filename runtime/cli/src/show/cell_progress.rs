//! A notebook's run.

use std::time::Duration;

use indicatif::ProgressBar;

use super::bar::bar;

/// How far a run is, on standard error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shown {
    /// A bar on a terminal, a line a cell elsewhere.
    Usual,
    /// A line a cell, between what the cells write.
    Lines,
    Nothing,
}

#[derive(Debug)]
pub(crate) struct CellProgress {
    shown: Shown,
    bar: Option<ProgressBar>,
    cells: usize,
}

impl CellProgress {
    pub(crate) fn new(cells: usize, shown: Shown) -> Self {
        let bar = match shown {
            Shown::Usual => bar(cells, "{spinner} {bar:40} {pos}/{len} cells  {msg}  {elapsed}"),
            Shown::Lines | Shown::Nothing => None,
        };
        Self { shown, bar, cells }
    }

    /// A cell begins; `source` is what it runs.
    pub(crate) fn begin(&self, source: &str) {
        if let Some(bar) = &self.bar {
            let line = source.lines().find(|line| !line.trim().is_empty()).unwrap_or_default();
            let described = source.split_once("papermill_description=");
            let line = described
                .and_then(|(_, rest)| rest.split_whitespace().next())
                .unwrap_or(line);
            bar.set_message(line.chars().take(40).collect::<String>());
        }
    }

    /// The cell with this number, from 1, has ended.
    pub(crate) fn end(&self, number: usize, took: Duration) {
        match &self.bar {
            Some(bar) => bar.inc(1),
            None if self.shown == Shown::Nothing => {}
            None => eprintln!("cell {number}/{} took {:.2} s", self.cells, took.as_secs_f64()),
        }
    }

    /// Leaves the screen to what follows.
    pub(crate) fn finish(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}
