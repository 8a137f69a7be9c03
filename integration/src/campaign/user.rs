//! A person with one session, who runs random cells and compares what they see with the model.

use std::collections::{BTreeSet, VecDeque};
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use nbos::client::{Client, Execute, ExecuteOutcome, Framing, KernelSession, StartOptions};

use super::machines::Machines;
use super::model::Model;
use super::{PATIENCE, Tally};
use crate::seed::Seed;
use crate::wait::{eventually, holds};

/// Errors that say that a cell was cut or never began, and that the variables are as before it.
const CUT: [&str; 4] = ["ExecutorLost", "KernelDied", "KernelUnreachable", "StateNotStored"];

/// Cells that a failure shows.
const SHOWN: usize = 25;

#[derive(Debug)]
pub(super) struct User {
    pub kernel: String,
    pub tally: Tally,
    client: Client,
    session: Option<KernelSession>,
    model: Model,
    /// The file in which cells note that they have run.
    runs: PathBuf,
    /// The acknowledged cells that have made such a note.
    noted: BTreeSet<u64>,
    cells: u64,
    last: VecDeque<String>,
}

impl User {
    /// Starts a session in a directory of this name.
    pub(super) async fn start(machines: &Machines, name: &str, model: Model) -> Self {
        let (client, dir) = (machines.client(), machines.project().join(name));
        // Hosts that share a disk do not make the directory.
        fs::create_dir_all(&dir).expect("a directory is made");
        let options = StartOptions {
            path: Some(dir.display().to_string()),
            ..StartOptions::default()
        };
        let started = async || client.start_kernel(&options).await.ok();
        let mut user = Self {
            kernel: eventually("a kernel starts", PATIENCE, started).await.id,
            tally: Tally::default(),
            client,
            session: None,
            model,
            runs: machines.path(&format!("{name}.runs")),
            noted: BTreeSet::new(),
            cells: 0,
            last: VecDeque::new(),
        };
        let library = machines.library();
        let imports = format!("import json, os, sys, time; sys.path.append({library:?}); import helpers");
        user.until_done(&imports).await;
        user
    }

    /// Runs a few cells through the gateways of this client.
    pub(super) async fn work(&mut self, client: Client, mut seed: Seed) {
        (self.client, self.session) = (client, None);
        for _ in 0..seed.between(3, 7) {
            // The next cell's choices do not depend on how this one ends.
            let mut seed = seed.fork();
            tokio::time::sleep(seed.up_to(Duration::from_millis(300))).await;
            match seed.between(0, 4) {
                0 => self.look().await,
                _ => self.change(&mut seed).await,
            }
        }
    }

    /// Compares all variables and files with the model, and the cells that have run with those that were acknowledged.
    pub(super) async fn look(&mut self) {
        let shown = self.until_done(&self.model.look()).await;
        let view = serde_json::from_str(&shown).unwrap_or_else(|error| panic!("not JSON ({error}): {shown}"));
        let mut differences = self.model.differences(&view);
        let (runs, mut once) = (fs::read_to_string(&self.runs).unwrap_or_default(), BTreeSet::new());
        for cell in runs.lines().filter_map(|line| line.parse::<u64>().ok()) {
            if !once.insert(cell) {
                differences.push(format!("cell {cell} has run twice"));
            }
        }
        differences.extend(
            self.noted
                .difference(&once)
                .map(|cell| format!("cell {cell} never ran")),
        );
        assert!(differences.is_empty(), "kernel {}: {differences:#?}", self.kernel);
        self.tally.add("comparisons");
    }

    /// Closes the connection, which keeps a session from hibernating.
    pub(super) fn leave(&mut self) {
        self.session = None;
    }

    async fn change(&mut self, seed: &mut Seed) {
        self.cells += 1;
        let is_noted = seed.between(0, 1) == 0;
        let cell = self.model.draw(self.cells * 100, seed);
        let note = is_noted.then(|| format!("helpers.note({:?}, {})\n", self.runs, self.cells));
        let outcome = self.run(&(note.unwrap_or_default() + &cell.code)).await;
        match outcome.error() {
            None => {
                self.model = cell.after;
                self.noted.extend(is_noted.then_some(self.cells));
                self.tally.add("cells acknowledged");
            }
            Some(error) if CUT.contains(&error.ename.as_str()) || error.ename == "PinnedError" => {
                assert!(
                    error.ename != "PinnedError" || cell.code.contains("next("),
                    "a cell that uses no pinned object: {error:?}"
                );
                self.model.cut(&cell);
                self.tally.add(&format!("cells that ended with {}", error.ename));
            }
            Some(error) => panic!("kernel {}: {}: {}", self.kernel, error.ename, error.evalue),
        }
    }

    /// Runs a cell again whenever it is cut; gives what it printed.
    async fn until_done(&mut self, code: &str) -> String {
        eventually("a cell is not cut", PATIENCE, async || {
            let outcome = self.run(code).await;
            match outcome.error() {
                None => Some(outcome.stdout()),
                Some(error) if CUT.contains(&error.ename.as_str()) => None,
                Some(error) => panic!("kernel {}: {}: {}", self.kernel, error.ename, error.evalue),
            }
        })
        .await
    }

    /// Sends a cell, under one message id, until it has an answer.
    async fn run(&mut self, code: &str) -> ExecuteOutcome {
        if self.last.len() == SHOWN {
            self.last.pop_front();
        }
        self.last.push_back(format!("{} {}", super::now(), code.trim_end()));
        let new = || KernelSession::new(self.client.clone(), &self.kernel, Framing::V1);
        let (session, execute) = (self.session.get_or_insert_with(new), Execute::new(code));
        let mut outcome = None;
        holds(&format!("kernel {} answers", self.kernel), PATIENCE, async || {
            let answer = tokio::time::timeout(PATIENCE, session.execute(&execute)).await;
            outcome = answer.ok().and_then(Result::ok);
            outcome.is_some()
        })
        .await;
        let outcome = outcome.expect("invariant: the wait ends with one");
        let ended = outcome.error().map_or_else(|| "ok".to_owned(), |error| error.evalue);
        if let Some(cell) = self.last.back_mut() {
            *cell += &format!("\n    -> {} {ended} {}", super::now(), outcome.stderr());
        }
        outcome
    }
}

impl Drop for User {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let cells = self.last.make_contiguous().join("\n");
            eprintln!("---- last cells of kernel {}\n{cells}", self.kernel);
        }
    }
}
