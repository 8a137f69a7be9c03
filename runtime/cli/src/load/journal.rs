//! The journal of the scheduling policy while a load runs, as a file that `nbos sim --replay` reads.

use std::convert::Infallible;
use std::fs::File;
use std::future::pending;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nbos_policy::JournalPage;
use serde::Serialize;
use tokio::time::{MissedTickBehavior, interval};

use super::error::Error;
use crate::client::{self, Client};

/// The leader keeps some minutes of a busy cluster.
const EVERY: Duration = Duration::from_secs(1);

/// Follows the journal and writes it down, a step a line.
pub struct Journal {
    client: Client,
    path: PathBuf,
    file: BufWriter<File>,
    began: u64,
    steps: u64,
    /// What was written may end in the middle of a step.
    unwritable: Option<io::Error>,
}

impl Journal {
    /// Makes the file and has the cluster begin a journal.
    ///
    /// # Errors
    /// [`Error`] when either cannot be done.
    pub async fn begin(client: Client, path: &Path) -> Result<Self, Error> {
        let unwritable = |source| Error::Unwritable {
            path: path.to_owned(),
            source,
        };
        let mut file = BufWriter::new(File::create(path).map_err(unwritable)?);
        let broken = |source| Error::Journal { steps: 0, source };
        let page = client.begin_journal().await.map_err(broken)?;
        line(&mut file, &page.journal).map_err(unwritable)?;
        Ok(Self {
            client,
            path: path.to_owned(),
            file,
            began: page.began,
            steps: 0,
            unwritable: None,
        })
    }

    /// Reads on until it is dropped, which it may be at any time. What goes wrong is for [`Journal::finish`] to tell: a control group that
    /// elects a leader answers again soon.
    pub async fn follow(&mut self) -> Infallible {
        let mut every = interval(EVERY);
        every.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while self.unwritable.is_none() {
            every.tick().await;
            let _ = self.read().await;
        }
        pending().await
    }

    /// Reads what is left, and gives the number of steps.
    ///
    /// # Errors
    /// [`Error`] when the file does not have everything.
    pub async fn finish(mut self) -> Result<u64, Error> {
        if self.unwritable.is_none() {
            let read = self.read().await;
            read.map_err(|source| Error::Journal {
                steps: self.steps,
                source,
            })?;
        }
        let written = self.unwritable.take().map_or_else(|| self.file.flush(), Err);
        written.map_err(|source| Error::Unwritable {
            path: self.path,
            source,
        })?;
        Ok(self.steps)
    }

    /// Writes down every step that is there.
    async fn read(&mut self) -> Result<(), client::Error> {
        loop {
            let page = self.client.journal(self.steps).await?;
            if page.began != self.began {
                return Err(client::Error::Unexpected {
                    url: "the cluster".to_owned(),
                    what: "the question for the journal".to_owned(),
                    why: "somebody began another one".to_owned(),
                });
            }
            // Nothing is waited for between writing and counting.
            if let Err(error) = self.write(&page) {
                self.unwritable = Some(error);
                return Ok(());
            }
            self.steps += page.entries.len() as u64;
            if page.left == 0 {
                return Ok(());
            }
        }
    }

    fn write(&mut self, page: &JournalPage) -> io::Result<()> {
        page.entries.iter().try_for_each(|entry| line(&mut self.file, entry))
    }
}

fn line(file: &mut impl Write, value: &impl Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut *file, value)?;
    file.write_all(b"\n")
}
