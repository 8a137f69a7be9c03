//! A kernel with two clients. Every answer is judged, and goes to the oracle.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use nbos::client::Client;
use serde_json::{Deserializer, Value};
use tokio::sync::Notify;

use super::files::Files;
use super::model::{Cell, Model, Sort};
use super::oracle::Oracle;
use super::page::{Answer, Page};
use super::{Checked, PATIENCE, Tally, now};

/// Errors that say that a cell was cut or never began.
const CUT: [&str; 5] = [
    "ExecutorLost",
    "KernelDied",
    "KernelUnreachable",
    "StateNotStored",
    "SessionWentBack",
];

#[derive(Debug)]
pub(super) struct Session {
    pub kernel: String,
    pub oracle: Oracle,
    pub files: Files,
    pub pages: [Page; 2],
    /// The page that sends the next cells.
    pub page: usize,
    /// No fault of this round can cost a cell.
    pub is_calm: bool,
    /// An interrupt was sent in this round. A fault may hold it up until a later cell.
    pub is_interrupted: bool,
    /// Whether the cells with these notes have begun, as far as their answers tell.
    pub begun: BTreeMap<u64, bool>,
    pub tally: Tally,
    /// The cells and other acts, for the report of a finding.
    pub diary: Vec<String>,
    /// The pages that have lost cells, and have not been told yet.
    untold: BTreeSet<usize>,
}

impl Session {
    pub(super) fn new(client: &Client, kernel: String, oracle: Oracle, files: Files) -> Self {
        Self {
            kernel,
            oracle,
            files,
            pages: [0, 1].map(|index| Page::new(index, client.clone())),
            page: 0,
            is_calm: false,
            is_interrupted: false,
            begun: BTreeMap::new(),
            tally: Tally::default(),
            diary: Vec::new(),
            untold: BTreeSet::new(),
        }
    }

    pub(super) fn note(&mut self, act: &str) {
        self.diary.push(format!("{} {act}", now()));
    }

    /// A restart or a restore has put another state in the place of the one that lost cells.
    pub(super) fn forget_losses(&mut self) {
        self.untold.clear();
    }

    /// Compares all variables and files with the model. Returns the view.
    pub(super) async fn look(&mut self) -> Checked<Value> {
        let (began, mut is_told) = (Instant::now(), false);
        loop {
            let answer = self.until_done(&Model::look()).await?;
            let parse = |text| Deserializer::from_str(text).into_iter::<Value>().next()?.ok();
            let view = answer.text.rsplit("view ").find_map(parse);
            let view = view.ok_or("the output of a cell is lost")?;
            self.oracle.saw(&view["variables"])?;
            let differences = view.get("files").map(|files| self.files.differences(files));
            let Some(differences) = differences.filter(|it| !it.is_empty()) else {
                self.tally.add("comparisons");
                return Ok(view);
            };
            // A fault may keep a file from a host, if the user is told. The file has to come afterwards.
            is_told |= answer.says("NB0915") || answer.says("NB0938");
            if self.is_calm || !is_told || began.elapsed() >= PATIENCE {
                return Err(differences.join("; "));
            }
        }
    }

    /// Runs a cell again whenever it is cut.
    pub(super) async fn until_done(&mut self, cell: &Cell) -> Checked<Answer> {
        let began = Instant::now();
        while began.elapsed() < PATIENCE {
            let answer = self.run(cell).await?;
            if answer.end == "ok" {
                return Ok(answer);
            }
        }
        Err("a cell is cut again and again".to_owned())
    }

    pub(super) async fn run(&mut self, cell: &Cell) -> Checked<Answer> {
        Ok(self
            .run_all(std::slice::from_ref(cell), &Notify::new())
            .await?
            .remove(0))
    }

    /// Sends cells together. Each was drawn for the state after the one before it.
    pub(super) async fn run_all(&mut self, cells: &[Cell], cue: &Notify) -> Checked<Vec<Answer>> {
        self.note(&format!("page {} of {} sends", self.page, self.kernel));
        let codes: Vec<&str> = cells.iter().map(|cell| cell.code.as_str()).collect();
        let answers = Box::pin(self.pages[self.page].run(&self.kernel, &codes, cue));
        let answers = tokio::time::timeout(PATIENCE, answers).await;
        let answers = answers.map_err(|_| format!("no answer to {codes:?}"))?;
        for (code, it) in codes.iter().zip(&answers) {
            let early = it.safe_cell.map(|safe| format!(", safe [{safe}]")).unwrap_or_default();
            let (code, text) = (code.trim_end().replace('\n', " | "), it.text.trim_end());
            self.note(&format!("  [{}] {code}\n      -> {}{early} {text}", it.number, it.end));
        }
        let mut failed: Option<&Answer> = None;
        for (cell, answer) in cells.iter().zip(&answers) {
            // A gateway that reaches no replica gives each cell the same error.
            let is_stopped = ["aborted", "", "KernelUnreachable"].contains(&answer.end.as_str());
            match failed {
                Some(_) if is_stopped => {
                    self.begun.extend(cell.note.map(|note| (note, false)));
                    self.tally.add("cells stopped behind an error");
                }
                Some(failed) if failed.follows_all => {
                    return Err(format!("a cell behind {} has ended with {}", failed.end, answer.end));
                }
                _ => self.judge(cell, answer, failed)?,
            }
            failed = failed.or_else(|| (answer.end != "ok").then_some(answer));
        }
        Ok(answers)
    }

    /// `failed` is an earlier cell that ended before this one had arrived.
    fn judge(&mut self, cell: &Cell, answer: &Answer, failed: Option<&Answer>) -> Checked {
        self.tally.add(&format!("cells that ended with {}", answer.end));
        match (cell.sort, answer.end.as_str()) {
            (Sort::Undo(cells), "ok") => self.oracle.undid(cells)?,
            (Sort::Redo, "ok") => self.oracle.redid(),
            _ => {}
        }
        self.hear_notices(answer)?;

        let mut unknown = Model::default();
        (unknown.has_imports, unknown.is_unknown) = (true, true);
        let is_sound = failed.is_none() && self.oracle.model().is_some_and(Model::is_sound);
        let is_astray = !is_sound && !cell.stages.is_empty();
        let is_magic = matches!(cell.sort, Sort::Undo(_) | Sort::Redo);
        let has_save_point = answer.text.replace("no save point", "").contains("save point");
        let all = cell.stages.iter().map(Some);
        let stages: Vec<Option<&Model>> = match answer.end.as_str() {
            "ok" if is_magic => return Ok(()),
            "HistoryError" if is_magic && answer.says("NB0450") => return Ok(()),
            "HistoryError" if is_magic && answer.says("NB0454") && !self.is_calm => return Ok(()),
            "ok" if !is_astray || cell.sort == Sort::Repair => vec![cell.stages.last()],
            end if CUT.contains(&end) && !has_save_point => vec![None],
            _ if is_astray => vec![Some(&unknown), None],
            end if CUT.contains(&end) && cell.sort == Sort::Training => all.collect(),
            end if CUT.contains(&end) => vec![None],
            "KeyboardInterrupt" if self.is_interrupted => all.chain([None]).collect(),
            "PinnedError" if cell.sort == Sort::UsesPin => vec![None],
            end => return Err(format!("a cell has ended with {end}: {}", answer.text)),
        };
        self.oracle.ran(cell, &stages, answer);
        if answer.end == "ok" {
            self.oracle.secured(answer.safe_cell.unwrap_or(u64::MAX));
            self.begun.extend(cell.note.map(|note| (note, true)));
        }
        match answer.end == "ok" && failed.is_none() && !answer.says("NB0906: files") {
            true => self.files.write(&cell.writes),
            false => self.files.doubt(&cell.writes),
        }
        Ok(())
    }

    fn hear_notices(&mut self, answer: &Answer) -> Checked {
        let codes = ["NB0480", "NB0482", "NB0904", "NB0906", "NB0915", "NB0936"];
        for code in codes.into_iter().filter(|code| answer.says(code)) {
            self.tally.add(&format!("cells that were told {code}"));
        }
        let losses = answer.notice("NB0480").unwrap_or_default();
        for loss in losses
            .split("is back at")
            .filter_map(|it| Some(it.split_once(" again:")?.0))
        {
            let numbers = loss.split(['[', ']']).filter_map(|it| it.parse::<u64>().ok());
            let safe = numbers.clone().next().filter(|_| !loss.contains("its beginning"));
            let losers = self.oracle.lost(safe.unwrap_or(0), numbers.max().unwrap_or(0));
            if self.is_calm && !losers.is_empty() {
                return Err(format!("cells are lost without a fault{losses}"));
            }
            self.untold.extend(losers);
            self.untold.remove(&answer.page);
        }
        if answer.end == "ok" && self.untold.contains(&answer.page) {
            return Err(format!("page {} was not told of its lost cells", answer.page));
        }
        if let Some(notice) = answer.notice("NB0482") {
            self.oracle.lacks(&notice);
            self.oracle.hear_stale(&notice);
        }
        self.oracle.hear_stale(&losses);
        Ok(())
    }
}
