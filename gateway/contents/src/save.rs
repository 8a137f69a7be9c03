//! New and changed files. Readers see the old content or the new one, whole.

use std::fs::{self, DirBuilder};
use std::io;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use nbos_web::Error;
use serde_json::{Value, json};

use crate::model::{Kind, Model, is_writable};
use crate::read::{ReadOptions, invalid};
use crate::resolve::failed;
use crate::{ApiPath, Contents, names};

/// Clients pad as they like.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// The body of `PUT`.
#[derive(Debug, Default)]
pub(crate) struct Upload {
    pub(crate) kind: Option<Kind>,
    pub(crate) format: Option<String>,
    pub(crate) content: Option<Value>,
    /// Place of a piece in a large file, from 1 on; the last is -1.
    pub(crate) chunk: Option<i64>,
    /// The user, with the name that the client may have given to its upload.
    pub(crate) sender: String,
    /// The first piece of an upload without a name has a random number, with which its gateway admits the further pieces.
    pub(crate) admission: Option<u64>,
}

/// Whether a file was there before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Saved {
    New,
    Changed,
}

impl Contents {
    /// Creates or replaces what is at the path.
    pub(crate) fn put(&self, path: &ApiPath, upload: Upload) -> Result<(Model, Saved), Error> {
        self.refuse_hidden("create", path)?;
        self.begin_change(path)?;
        let place = self.place(path)?;
        let before = fs::metadata(&place).ok();
        let is_file = before.as_ref().is_some_and(fs::Metadata::is_file);
        let kind = match upload.kind {
            Some(kind) => kind,
            None if is_file => return Err(Error::BadRequest("No file type provided".to_owned())),
            None if path.is_notebook() => Kind::Notebook,
            None => Kind::File,
        };
        let saved = if is_file { Saved::Changed } else { Saved::New };
        if kind == Kind::Directory {
            match DirBuilder::new().create(&place) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists && place.is_dir() => {}
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                    return Err(Error::BadRequest(format!("Not a directory: {path}")));
                }
                made => made.map_err(failed(path))?,
            }
            return Ok((self.get(path, ReadOptions::default())?, saved));
        }
        if before.is_some_and(|known| known.is_dir()) {
            return Err(Error::BadRequest(format!(
                "{path} is a directory, not a {}",
                kind.name()
            )));
        }
        // A pipe would be waited for.
        if place.exists() && !is_file {
            return Err(Error::BadRequest(format!("{path} is not a file that can be written")));
        }
        if upload.content.is_none() && is_file {
            return Err(Error::BadRequest("No file content provided".to_owned()));
        }
        if is_file && !is_writable(&place) {
            return Err(Error::FileDenied(path.to_string()));
        }
        self.existing_directory(&path.parent())?;
        match (upload.chunk, kind) {
            (Some(number), Kind::File) => return Ok((self.put_piece(path, &place, number, &upload)?, saved)),
            (Some(_), other) => {
                let why = format!(
                    "File type \"{}\" is not supported for large file transfer",
                    other.name()
                );
                return Err(Error::BadRequest(why));
            }
            (None, Kind::Notebook) => {
                let content = upload.content.unwrap_or_else(new_notebook);
                let message = self.put_notebook(path, &place, content)?;
                let model = self.get(path, of_kind(kind))?;
                return Ok((Model { message, ..model }, saved));
            }
            (None, _) => self.replace(path, &place, &bytes(path, &upload)?)?,
        }
        Ok((self.get(path, of_kind(kind))?, saved))
    }

    /// Creates something empty in a directory, under a name that is free.
    pub(crate) fn new_untitled(&self, directory: &ApiPath, kind: Kind, ending: &str) -> Result<Model, Error> {
        self.refuse_hidden("create", directory)?;
        self.begin_change(directory)?;
        if ending.contains(['/', '\0']) {
            return Err(Error::BadRequest(format!("not a valid file extension: {ending}")));
        }
        let kind = if ending == ".ipynb" { Kind::Notebook } else { kind };
        self.existing_directory(directory)?;
        let path = self.claim(directory, names::untitled(kind, ending), |place| match kind {
            Kind::Directory => DirBuilder::new().create(place),
            Kind::Notebook | Kind::File => fs::File::create_new(place).map(drop),
        })?;
        if kind == Kind::Notebook {
            self.put_notebook(&path, &self.place(&path)?, new_notebook())?;
        }
        self.get(&path, of_kind(kind))
    }

    /// Makes something under the first of the names that no other file has, also when others do the same at this moment.
    pub(crate) fn claim(
        &self,
        directory: &ApiPath,
        mut names: impl Iterator<Item = String>,
        make: impl Fn(&Path) -> io::Result<()>,
    ) -> Result<ApiPath, Error> {
        loop {
            let path = directory.join(&names.next().unwrap_or_default());
            match make(&self.place(&path)?) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                made => return made.map(|()| path.clone()).map_err(failed(&path)),
            }
        }
    }

    pub(crate) fn existing_directory(&self, path: &ApiPath) -> Result<PathBuf, Error> {
        let place = self.place(path)?;
        match place.is_dir() {
            true => Ok(place),
            false if path.is_root() => Err(Error::NoNotebooks(format!("{} is no directory", place.display()))),
            false => Err(Error::NoSuchFile(path.to_string())),
        }
    }

    fn replace(&self, path: &ApiPath, place: &Path, content: &[u8]) -> Result<(), Error> {
        self.claim_space(path, place, content.len() as u64)?;
        nbos_notebook::replace(place, content).map_err(failed(path))
    }

    /// Says what is wrong with a notebook that is saved all the same.
    fn put_notebook(&self, path: &ApiPath, place: &Path, content: Value) -> Result<Option<String>, Error> {
        let is_trusted = nbos_notebook::is_trusted(&content);
        let unusable = |why: String| Error::BadRequest(format!("{path} is not saved, it is {why}"));
        let notebook = nbos_notebook::in_file_form(content).map_err(unusable)?;
        let text = nbos_notebook::write(&notebook).map_err(|error| unusable(error.to_string()))?;
        self.replace(path, place, &text)?;
        if is_trusted && let Err(error) = self.sign(path, &text) {
            tracing::debug!(%error, "a notebook is not signed");
        }
        // Jupyter always has one for a notebook; its directory may take no new files.
        if self.checkpoints(path)?.is_empty()
            && let Err(error) = self.create_checkpoint(path)
        {
            tracing::debug!(%error, "no checkpoint of a notebook");
        }
        Ok(invalid(&notebook))
    }
}

pub(crate) fn of_kind(kind: Kind) -> ReadOptions {
    ReadOptions {
        kind: Some(kind),
        ..ReadOptions::default()
    }
}

/// The content of a file that is no notebook.
pub(crate) fn bytes(path: &ApiPath, upload: &Upload) -> Result<Vec<u8>, Error> {
    let refuse = |why: &str| Error::BadRequest(why.to_owned());
    let Some(content) = &upload.content else {
        return match upload.chunk {
            Some(_) => Err(refuse("No file content provided")),
            None => Ok(Vec::new()),
        };
    };
    let Value::String(content) = content else {
        return Err(Error::BadRequest(format!("the content of {path} must be a text")));
    };
    match upload.format.as_deref() {
        Some("text") => Ok(content.clone().into_bytes()),
        Some("base64") => {
            let letters: Vec<u8> = content.bytes().filter(|letter| !letter.is_ascii_whitespace()).collect();
            let decoded = BASE64.decode(letters);
            decoded.map_err(|error| Error::BadRequest(format!("Encoding error saving {path}: {error}")))
        }
        _ => Err(refuse("Must specify format of file contents as 'text' or 'base64'")),
    }
}

fn new_notebook() -> Value {
    json!({"cells": [], "metadata": {}, "nbformat": 4, "nbformat_minor": 5})
}
