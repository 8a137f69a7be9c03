//! Files, notebooks and directories as clients ask for them.

use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::path::Path;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use mime_guess::MimeGuess;
use nbos_web::Error;
use serde_json::Value;
use serde_json::value::RawValue;
use sha2::{Digest, Sha256};

use crate::model::{Content, Format, Kind, Model, is_open};
use crate::names::is_listed;
use crate::resolve::failed;
use crate::{ApiPath, Contents};

/// jupyter_server's default, by which JupyterLab notices changes from outside.
const HASH: &str = "sha256";

/// Files are hashed in pieces of this size.
const PIECE: usize = 256 * 1024;

/// How a client wants a file shown.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReadOptions {
    pub(crate) kind: Option<Kind>,
    pub(crate) format: Option<Format>,
    pub(crate) content: bool,
    pub(crate) hash: bool,
}

impl Contents {
    /// The model of a file or directory.
    pub(crate) fn get(&self, path: &ApiPath, asked: ReadOptions) -> Result<Model, Error> {
        let mut model = self.model(path, asked)?;
        model.writable &= !self.is_read_only(path);
        Ok(model)
    }

    fn model(&self, path: &ApiPath, asked: ReadOptions) -> Result<Model, Error> {
        let place = self.visible_place(path)?;
        let known = match fs::metadata(&place) {
            Err(error) if path.is_root() => return Err(Error::NoNotebooks(format!("{}: {error}", place.display()))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return link_to_nothing(path, &place, asked),
            known => known.map_err(failed(path))?,
        };
        if known.is_dir() {
            return match asked.kind {
                None | Some(Kind::Directory) => self.directory_model(path, &place, &known, asked.content),
                Some(other) => Err(Error::BadRequest(format!(
                    "{path} is a directory, not a {}",
                    other.name()
                ))),
            };
        }
        let mut model = match asked.kind {
            Some(Kind::Directory) => return Err(Error::BadRequest(format!("{path} is not a directory"))),
            Some(Kind::Notebook) => self.notebook_model(path, &place, &known, asked),
            None if path.is_notebook() => self.notebook_model(path, &place, &known, asked),
            None | Some(Kind::File) => self.file_model(path, &place, &known, asked),
        }?;
        if asked.hash {
            let hash = hash(&open(path, &place)?).map_err(failed(path))?;
            model.hash = Some(self.hash_for_clients(path, hash));
            model.hash_algorithm = Some(HASH);
        }
        Ok(model)
    }

    /// The file to be sent as it is.
    pub(crate) fn open(&self, path: &ApiPath) -> Result<File, Error> {
        let place = self.visible_place(path)?;
        if place.is_dir() {
            return Err(Error::BadRequest(format!("{path} is a directory, not a file")));
        }
        open(path, &place)
    }

    fn directory_model(
        &self,
        path: &ApiPath,
        place: &Path,
        known: &Metadata,
        with_content: bool,
    ) -> Result<Model, Error> {
        let mut model = Model::new(path, place, known, Kind::Directory);
        if with_content {
            let mut entries = Vec::new();
            for entry in fs::read_dir(place).map_err(failed(path))? {
                let name = entry.map_err(failed(path))?.file_name();
                // What has a name that is no text cannot be asked for.
                if let Some(name) = name.to_str().filter(|name| is_listed(name)) {
                    entries.extend(self.entry(&path.join(name)));
                }
            }
            entries.sort_unstable_by(|one, other| one.name.cmp(&other.name));
            model.content = Content::Directory(entries);
            model.format = Some(Format::Json);
        }
        Ok(model)
    }

    /// A line of a listing; `None` for pipes, directories that are closed to the account, and what goes away meanwhile.
    fn entry(&self, path: &ApiPath) -> Option<Model> {
        let place = self.visible_place(path).ok()?;
        let is_shown = match fs::metadata(&place) {
            Ok(known) => known.is_file() || known.is_dir() && is_open(&place),
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        };
        is_shown.then(|| self.get(path, ReadOptions::default()).ok())?
    }

    fn file_model(&self, path: &ApiPath, place: &Path, known: &Metadata, asked: ReadOptions) -> Result<Model, Error> {
        let mut model = Model::new(path, place, known, Kind::File);
        let guessed = media_type(path).or_else(|| MimeGuess::from_path(path.as_str()).first_raw());
        model.mimetype = guessed.map(str::to_owned);
        if asked.content {
            let (content, format) = shown(path, self.read(path, place, known)?, asked.format)?;
            let plain = match format {
                Format::Base64 => "application/octet-stream",
                Format::Text | Format::Json => "text/plain",
            };
            model.mimetype.get_or_insert_with(|| plain.to_owned());
            model.content = Content::Text(content);
            model.format = Some(format);
        }
        Ok(model)
    }

    fn notebook_model(
        &self,
        path: &ApiPath,
        place: &Path,
        known: &Metadata,
        asked: ReadOptions,
    ) -> Result<Model, Error> {
        let mut model = Model::new(path, place, known, Kind::Notebook);
        if asked.content {
            let unreadable = |why: String| Error::NotebookUnreadable {
                path: path.to_string(),
                why,
            };
            let saved = self.read(path, place, known)?;
            let mut notebook = nbos_notebook::read(&saved).map_err(unreadable)?;
            model.message = invalid(&notebook);
            nbos_notebook::mark(&mut notebook, self.is_signed(path, &saved));
            let text = nbos_notebook::to_api(notebook).and_then(RawValue::from_string);
            model.content = Content::Notebook(text.map_err(|error| unreadable(error.to_string()))?);
            model.format = Some(Format::Json);
        }
        Ok(model)
    }

    pub(crate) fn read(&self, path: &ApiPath, place: &Path, known: &Metadata) -> Result<Vec<u8>, Error> {
        if known.len() > self.max_bytes {
            return Err(Error::FileTooLarge {
                path: path.to_string(),
                limit: self.max_bytes,
            });
        }
        let mut content = Vec::with_capacity(usize::try_from(known.len()).unwrap_or_default());
        let file = open(path, place)?;
        // It may grow meanwhile.
        file.take(self.max_bytes)
            .read_to_end(&mut content)
            .map_err(failed(path))?;
        Ok(content)
    }
}

/// What a file is where the usual tables do not know it, or take it for a video.
pub(crate) fn media_type(path: &ApiPath) -> Option<&'static str> {
    match path.name().rsplit_once('.')?.1 {
        "ipynb" => Some("application/x-ipynb+json"),
        "py" => Some("text/x-python"),
        "ts" | "tsx" => Some("text/x-typescript"),
        _ => None,
    }
}

/// People see such a link, and can delete it.
fn link_to_nothing(path: &ApiPath, place: &Path, asked: ReadOptions) -> Result<Model, Error> {
    let known = fs::symlink_metadata(place).map_err(failed(path))?;
    match asked.content {
        true => Err(Error::BadRequest(format!("{path} is a broken symbolic link"))),
        false => Ok(Model::new(path, place, &known, Kind::File)),
    }
}

/// A pipe would be waited for.
fn open(path: &ApiPath, place: &Path) -> Result<File, Error> {
    match fs::metadata(place).map_err(failed(path))?.is_file() {
        true => File::open(place).map_err(failed(path)),
        false => Err(Error::BadRequest(format!("{path} is not a file that can be read"))),
    }
}

/// Text where it is one, unless the client wants the other form.
fn shown(path: &ApiPath, content: Vec<u8>, wanted: Option<Format>) -> Result<(String, Format), Error> {
    if wanted == Some(Format::Base64) {
        return Ok((BASE64_STANDARD.encode(content), Format::Base64));
    }
    match String::from_utf8(content) {
        Ok(text) => Ok((text, Format::Text)),
        Err(_) if wanted == Some(Format::Text) => Err(Error::BadRequest(format!("{path} is not UTF-8 encoded"))),
        Err(error) => Ok((BASE64_STANDARD.encode(error.as_bytes()), Format::Base64)),
    }
}

/// What a notebook's user is told in Jupyter's words.
pub(crate) fn invalid(notebook: &Value) -> Option<String> {
    nbos_notebook::problem(notebook).map(|why| format!("Notebook validation failed: {why}"))
}

fn hash(mut file: &File) -> io::Result<String> {
    let (mut hasher, mut piece) = (Sha256::new(), vec![0; PIECE]);
    loop {
        match file.read(&mut piece)? {
            0 => break,
            count => hasher.update(&piece[..count]),
        }
    }
    Ok(hex(&hasher.finalize()))
}

pub(crate) fn hex(digest: &[u8]) -> String {
    digest.iter().map(|byte| format!("{byte:02x}")).collect()
}
