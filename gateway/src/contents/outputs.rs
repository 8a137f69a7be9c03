//! The gateway adds outputs to a notebook's file while no page has it open.
//!
//! A page may still have the notebook as its user has saved it last, on a laptop that sleeps. By a file's hash and time JupyterLab finds whether
//! another program has changed it, and asks its user what to do. So a file to which only outputs were added keeps both.

use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;

use nbos_notebook::Outputs;
use sha2::{Digest, Sha256};

use super::model::time;
use super::place::failed;
use super::read::hex;
use super::{ApiPath, Contents};
use crate::error::Error;

/// What a cell of a notebook has shown.
#[derive(Debug)]
pub(crate) struct Shown {
    /// The cell's id.
    pub(crate) id: String,
    /// The code that was run, where that is known.
    pub(crate) code: Option<String>,
    pub(crate) execution_count: Option<u64>,
    pub(crate) outputs: Outputs,
}

impl Shown {
    /// Whether the cell that has this source has shown it. Python sees the line `%%gpu` as a comment.
    fn is_of(&self, source: &str) -> bool {
        let ran = self.code.as_deref();
        ran.is_none_or(|code| code == source || code.replacen("# %%gpu", "%%gpu", 1) == source)
    }
}

impl Contents {
    /// When its user saved a file last.
    pub(crate) fn saved_at(&self, path: &ApiPath) -> Option<String> {
        let known = fs::metadata(self.existing_file(path).ok()?).ok()?;
        known.modified().map(time).ok()
    }

    /// Adds what cells have shown to their notebook, unless it is saved at this moment. `false` when it has all of it.
    pub(crate) fn add_outputs(&self, path: &ApiPath, shown: &[Shown]) -> Result<bool, Error> {
        let place = self.existing_file(path)?;
        let known = fs::metadata(&place).map_err(failed(path))?;
        let saved_at = known.modified().map_err(failed(path))?;
        let saved = self.read(path, &place, &known)?;
        let unreadable = |why: String| Error::NotebookUnreadable {
            path: path.to_string(),
            why,
        };
        let mut notebook = nbos_notebook::read(&saved).map_err(unreadable)?;
        let mut has_new = false;
        for cell in shown {
            let is_its = |source: &str| cell.is_of(source);
            has_new |= nbos_notebook::show(&mut notebook, &cell.id, is_its, cell.execution_count, &cell.outputs);
        }
        if !has_new {
            return Ok(false);
        }
        let text = nbos_notebook::write(&notebook).map_err(|error| unreadable(error.to_string()))?;
        self.claim_room(path, &place, text.len() as u64)?;
        self.note_hashes(path, &saved, &text)?;
        let is_trusted = self.is_signed(path, &saved);
        let written = nbos_notebook::replace_with(&place, |file| {
            file.write_all(&text)?;
            file.set_modified(saved_at)?;
            file.sync_all()?;
            let now = fs::metadata(&place)?;
            match now.modified()? == saved_at && now.len() == known.len() {
                true => Ok(()),
                false => Err(io::Error::other("its user saves it at this moment")),
            }
        });
        written.map_err(failed(path))?;
        if is_trusted {
            self.sign(path, &text)?;
        }
        Ok(true)
    }

    /// The hash of what a file's user has saved, where only outputs have been added since.
    pub(super) fn hash_for_clients(&self, path: &ApiPath, hash: String) -> String {
        let noted = self.place_of_hashes(path).map(super::place::read_note);
        let noted = noted.ok().and_then(Result::ok).unwrap_or_default();
        match noted.split_once(' ') {
            Some((saved, since)) if since.split(' ').any(|known| known == hash) => saved.to_owned(),
            _ => hash,
        }
    }

    /// Notes that a file has the outputs of cells in addition to what its user has saved, or is about to get them.
    fn note_hashes(&self, path: &ApiPath, now: &[u8], next: &[u8]) -> Result<(), Error> {
        let (now, next) = (hex(&Sha256::digest(now)), hex(&Sha256::digest(next)));
        let saved = self.hash_for_clients(path, now.clone());
        let noted = self.place_of_hashes(path)?;
        let made = fs::create_dir_all(noted.with_file_name(""));
        made.and_then(|()| nbos_notebook::replace(&noted, format!("{saved} {now} {next}").as_bytes()))
            .map_err(failed(path))
    }

    /// `a/.ipynb_checkpoints/b-hashes` for `a/b.ipynb`.
    pub(super) fn place_of_hashes(&self, path: &ApiPath) -> Result<PathBuf, Error> {
        let stem = path.name().strip_suffix(".ipynb").unwrap_or_else(|| path.name());
        self.place_beside(path, &format!("{stem}-hashes"))
    }
}
