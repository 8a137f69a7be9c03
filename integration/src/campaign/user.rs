//! A person with one session and one folder, who does random things with them.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use nbos::client::{Client, ForkOptions, StartOptions};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::files::{Files, Writes};
use super::machines::Site;
use super::model::{Burden, Cell, Model, Sort};
use super::oracle::Oracle;
use super::page::CUE;
use super::session::Session;
use super::verb::Verb;
use super::{Checked, PATIENCE, delete};
use crate::seed::Seed;
use crate::wait::eventually;

/// An act beside cells comes within this time after they were sent.
const BESIDE: Duration = Duration::from_millis(1_500);

#[derive(Debug)]
pub(super) struct User {
    pub session: Session,
    pub burden: Burden,
    name: String,
    folder: String,
    site: Site,
    verbs: Vec<Verb>,
    numbers: u64,
    postponed: Option<Postponed>,
}

/// An act that waits for the healed cluster, because a fault would leave its outcome open.
#[derive(Debug)]
enum Postponed {
    Restore(Oracle),
    RenameFolder,
}

impl User {
    /// Starts a session in a folder of this name.
    pub(super) async fn start(site: &Site, name: String, burden: Burden, verbs: &[Verb]) -> Self {
        let (client, dir) = (site.client_first_at(0), site.project().join(&name));
        // Hosts that share a disk do not make the directory.
        fs::create_dir_all(&dir).expect("a directory is made");
        let options = StartOptions {
            path: Some(dir.display().to_string()),
            ..StartOptions::default()
        };
        let started = async || client.start_kernel(&options).await.ok();
        let kernel = eventually("a kernel starts", PATIENCE, started).await.id;
        let mut session = Session::new(&client, kernel, Oracle::default(), Files::default());
        // With a file that stays, every gateway has the folder.
        let mut first = Model::repair(&site.library(), 1);
        first.code += "helpers.write('first', 1, 64)";
        first.writes.push(("first".to_owned(), Some(1)));
        session.until_done(&first).await.expect("a first cell runs");
        Self {
            session,
            burden,
            folder: name.clone(),
            name,
            site: site.clone(),
            verbs: verbs.iter().copied().filter(|verb| verb.suits(burden)).collect(),
            numbers: 0,
            postponed: None,
        }
    }

    /// Does a few things, each at either page.
    pub(super) async fn work(&mut self, mut seed: Seed) -> Checked {
        self.leave(&mut seed);
        let lots: Vec<Verb> = self.verbs.iter().flat_map(|verb| vec![*verb; verb.lots()]).collect();
        // The other session has more verbs to combine.
        let most = if self.burden == Burden::Pins { 4 } else { 8 };
        for _ in 0..seed.between(most / 2, most) {
            // The next choices do not depend on how this verb ends.
            let (verb, mut seed) = (*seed.one_of(&lots), seed.fork());
            // Without a pause, a verb meets the copies of the one before it.
            sleep(seed.up_to(Duration::from_millis(300)) * *seed.one_of(&[0, 1])).await;
            self.session.page = *seed.one_of(&[0, 0, 1]);
            self.session.tally.add(&format!("{verb:?}"));
            Box::pin(self.act(verb, &mut seed)).await?;
        }
        Ok(())
    }

    /// Closes the connections, which keep a session from hibernating.
    pub(super) fn leave(&mut self, seed: &mut Seed) {
        for page in &mut self.session.pages {
            page.leave_for(self.site.any_client(seed));
        }
    }

    /// Does what has waited for the end of the fault.
    pub(super) async fn catch_up(&mut self, seed: &mut Seed) -> Checked {
        let client = self.site.any_client(seed);
        match self.postponed.take() {
            Some(Postponed::Restore(oracle)) => {
                self.look().await?;
                self.leave(seed);
                delete(&client, &self.session.kernel).await;
                let command = ["restore", &self.backups(), "--kernel", &self.session.kernel];
                let ended = self.site.nbos(&command).await;
                self.session.note(&format!("restore: {ended:?}"));
                if ended.code != Some(0) {
                    return Err(format!("a backup is not restored: {}", ended.stderr));
                }
                self.session.oracle = oracle;
                self.session.forget_losses();
                self.session.tally.add("sessions restored");
                self.look().await?;
            }
            Some(Postponed::RenameFolder) => {
                let number = self.number();
                let to = format!("{}-{number}", self.name);
                self.session.note(&format!("the folder is renamed to {to}"));
                let renamed = client.rename_file(&self.folder, &to).await;
                renamed.map_err(|error| format!("the folder is not renamed: {error}"))?;
                self.folder = to;
            }
            None => {}
        }
        Ok(())
    }

    /// Compares the session with its model, and the cells that have run with their answers.
    pub(super) async fn look(&mut self) -> Checked {
        let view = self.session.look().await?;
        if let Some(folder) = view["folder"].as_str().filter(|folder| *folder != self.folder) {
            return Err(format!("the session works in {folder}, not in {}", self.folder));
        }
        let (runs, mut once) = (fs::read_to_string(self.runs()).unwrap_or_default(), BTreeSet::new());
        let mut runs = runs.lines().filter_map(|line| line.parse::<u64>().ok());
        if let Some(cell) = runs.find(|cell| !once.insert(*cell)) {
            return Err(format!("cell {cell} has run twice"));
        }
        let mut begun = self.session.begun.iter();
        match begun.find(|(cell, has_begun)| once.contains(cell) != **has_begun) {
            Some((cell, true)) => Err(format!("cell {cell} never ran")),
            Some((cell, false)) => Err(format!("cell {cell} has run behind an error")),
            None => Ok(()),
        }
    }

    async fn act(&mut self, verb: Verb, seed: &mut Seed) -> Checked {
        let client = self.site.any_client(seed);
        match verb {
            Verb::Cells | Verb::Interrupt | Verb::Train | Verb::Starve => self.cells(seed).await?,
            Verb::Look => self.look().await?,
            Verb::Undo => self.undo(*seed.one_of(&[1, 1, 2, 3]), seed).await?,
            Verb::Restart => self.restart(&client, seed).await?,
            Verb::Durable => {
                let choice = seed.one_of(&["later", "later", "later", "now"]);
                self.session.run(&Cell::of(&format!("%nbos durable {choice}"))).await?;
            }
            Verb::Fork => self.fork(&client, seed).await?,
            Verb::Backup => self.backup(seed).await?,
            Verb::Rest => sleep(Duration::from_millis(seed.between(3_800, 5_500))).await,
            Verb::Upload => self.upload(seed).await?,
            Verb::RenameFile => {
                let [from, to] = self.session.files.served(seed);
                if let [content @ Some(_), None] = [&from, &to].map(|path| self.session.files.content(path)) {
                    let ended = client.rename_file(&self.path(&from), &self.path(&to)).await;
                    self.wrote("renames of files", &vec![(from, None), (to, content)], ended.err())?;
                }
            }
            Verb::RenameFolder => self.postponed = Some(Postponed::RenameFolder),
        }
        Ok(())
    }

    async fn cells(&mut self, seed: &mut Seed) -> Checked {
        let mut cells = self.draw(seed).await?;
        let interrupts = self.verbs.contains(&Verb::Interrupt) && seed.between(0, 2) == 0;
        let mut wait = seed.up_to(BESIDE);
        if interrupts && seed.between(0, 2) > 0 {
            let at = seed.between(0, cells.len() as u64 - 1) as usize;
            cells[at].code += &format!("print({CUE:?}, flush=True)");
            wait = PATIENCE;
        }
        self.session.is_interrupted |= interrupts;
        let (client, kernel, cue) = (self.site.any_client(seed), self.session.kernel.clone(), Notify::new());
        let interrupt = async {
            if interrupts {
                let _ = timeout(wait, cue.notified()).await;
                sleep(seed.up_to(Duration::from_millis(40))).await;
                let (sent, refusal) = (super::now(), client.interrupt(&kernel).await.err());
                println!("{sent} interrupt of {kernel}: {refusal:?}");
            }
        };
        let run = async {
            let answers = self.session.run_all(&cells, &cue).await;
            cue.notify_one();
            answers
        };
        let (answers, ()) = tokio::join!(run, interrupt);
        for (cell, answer) in cells.into_iter().zip(answers?) {
            if cell.sort == Sort::Training && answer.end != "ok" && answer.says("UTC); run `%resume`") {
                self.look().await?;
                let (code, note) = ("%resume".to_owned(), None);
                self.session.run(&Cell { code, note, ..cell }).await?;
                self.session.tally.add("trainings resumed by hand");
            }
        }
        Ok(())
    }

    /// Draws cells for the present state. A user who is not sure of that state looks first.
    async fn draw(&mut self, seed: &mut Seed) -> Checked<Vec<Cell>> {
        let sound = |session: &Session| session.oracle.model().filter(|it| it.is_sound()).cloned();
        if sound(&self.session).is_none() {
            self.look().await?;
        }
        if sound(&self.session).is_none() {
            let repair = Model::repair(&self.site.library(), self.number());
            self.session.until_done(&repair).await?;
        }
        let mut model = sound(&self.session).expect("invariant: a repair leaves one state");
        let (mut files, count) = (self.session.files.clone(), *seed.one_of(&[1, 1, 2, 3, 5]));
        let draw = |_| {
            let number = self.number();
            let mut cell = match self.verbs.contains(&Verb::Train) && seed.between(0, 9) == 0 {
                true => model.train(number, seed),
                false => model.draw(&mut files, self.burden, number, seed),
            };
            if seed.between(0, 1) == 0 {
                cell.code = format!("helpers.note({:?}, {number})\n{}", self.runs(), cell.code);
                cell.note = Some(number);
            }
            cell
        };
        Ok((0..count).map(draw).collect())
    }

    async fn undo(&mut self, cells: usize, seed: &mut Seed) -> Checked {
        let magic = |code: &str, sort| Cell { sort, ..Cell::of(code) };
        let undo = magic(&format!("%undo {cells} --force"), Sort::Undo(cells));
        if self.session.run(&undo).await?.end == "ok" && seed.between(0, 3) == 0 {
            self.session.run(&magic("%redo --force", Sort::Redo)).await?;
        }
        self.look().await
    }

    async fn restart(&mut self, client: &Client, seed: &mut Seed) -> Checked {
        eventually("the kernel restarts", PATIENCE, async || {
            let ended = client.restart(&self.session.kernel).await;
            self.session.note(&format!("restart: {ended:?}"));
            self.session.oracle.restarted();
            ended.ok()
        })
        .await;
        self.session.forget_losses();
        match seed.between(0, 3) {
            0 => Ok(()),
            _ => self.undo(1, seed).await,
        }
    }

    async fn fork(&mut self, client: &Client, seed: &mut Seed) -> Checked {
        let (source, options) = (self.session.kernel.clone(), ForkOptions::default());
        let (begun, oracle) = self.copy(Box::pin(client.fork(&source, &options)), seed).await?;
        self.session.note(&format!("fork: {begun:?}"));
        let mut fork = match begun {
            Ok(begun) => Session::new(client, begun.id, oracle, self.session.files.clone()),
            Err(error) => return self.refused("forks", &error.to_string()),
        };
        let seen = fork.look().await;
        self.session.diary.append(&mut fork.diary);
        self.session.tally.merge(&fork.tally);
        seen.map(drop).map_err(|finding| format!("in a fork, {finding}"))
    }

    async fn backup(&mut self, seed: &mut Seed) -> Checked {
        let backup = self.site.nbos(&["backup", &self.backups(), "--keep", "1"]);
        let (ended, oracle) = self.copy(Box::pin(backup), seed).await?;
        self.session.note(&format!("backup: {ended:?}"));
        self.postponed = (ended.code == Some(0)).then_some(Postponed::Restore(oracle));
        match ended.code {
            Some(0) => {}
            _ if ended.stderr.contains("NB0183") => self.session.tally.add("backups that named a gap"),
            _ => self.refused("backups", &ended.stderr)?,
        }
        Ok(())
    }

    /// Takes a copy of the session, at once or beside cells.
    async fn copy<T>(&mut self, take: impl Future<Output = T>, seed: &mut Seed) -> Checked<(T, Oracle)> {
        self.session.oracle.begin_copy();
        let taken = if seed.between(0, 2) == 0 {
            take.await
        } else {
            let wait = seed.up_to(BESIDE);
            let later = async {
                sleep(wait).await;
                take.await
            };
            let (ran, taken) = tokio::join!(Box::pin(self.cells(seed)), later);
            ran.map(|()| taken)?
        };
        Ok((taken, self.session.oracle.end_copy()))
    }

    async fn upload(&mut self, seed: &mut Seed) -> Checked {
        let ([name, _], number, mut refusal) = (self.session.files.served(seed), self.number(), None);
        for (index, piece) in [1, 2, -1].into_iter().enumerate() {
            // Digits are Base64 too. `helpers.py` knows this form.
            let (text, client) = (format!("{number:011}{index}").repeat(5_000), self.site.any_client(seed));
            refusal = client.upload(&self.path(&name), &text, Some(piece)).await.err();
            if refusal.is_some() {
                break;
            }
        }
        self.wrote("uploads", &vec![(name, Some(number))], refusal)
    }

    /// Takes note of a change of files at a gateway.
    fn wrote(&mut self, what: &str, writes: &Writes, refusal: Option<nbos::client::Error>) -> Checked {
        self.session.note(&format!("{what}: {writes:?}: {refusal:?}"));
        let Some(refusal) = refusal else {
            self.session.files.write(writes);
            return Ok(());
        };
        self.session.files.doubt(writes);
        self.refused(what, &refusal.to_string())
    }

    /// Only a fault is a reason to refuse a request.
    fn refused(&mut self, what: &str, why: &str) -> Checked {
        self.session.tally.add(&format!("{what} refused"));
        match self.session.is_calm {
            true => Err(format!("{what} are refused without a fault: {why}")),
            false => Ok(()),
        }
    }

    /// The first of a hundred numbers that nothing has used.
    fn number(&mut self) -> u64 {
        self.numbers += 100;
        self.numbers
    }

    fn path(&self, file: &str) -> String {
        format!("{}/{file}", self.folder)
    }

    /// The file in which cells note that they have begun.
    fn runs(&self) -> String {
        format!("{}.runs", self.site.path(&self.name).display())
    }

    fn backups(&self) -> String {
        format!("{}.backups", self.site.path(&self.name).display())
    }
}
