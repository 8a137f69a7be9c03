//! Collects the pieces of a large file in a hidden one beside it. The file takes its place only with all pieces of one upload.
//!
//! A note beside the pieces says how far the upload is. Gateways that share the disk take turns by a lock on that note.
//!
//! Jupyter's pieces do not name their upload. But a client sends no second piece before the first is answered, so any piece that comes
//! before that answer is another upload's. Refusing it ends that upload.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nbos_protocol::internal::ErrorCode;
use nbos_web::Error;
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};

use crate::model::{Kind, Model};
use crate::resolve::failed;
use crate::save::{Upload, bytes, of_kind};
use crate::{ApiPath, Contents};

pub(crate) const FIRST: i64 = 1;
pub(crate) const LAST: i64 = -1;

/// The names of all files that are being written begin so.
const UNFINISHED: &str = ".~nbos-";

/// A file that has not grown for so long was given up, or its gateway was killed.
const ABANDONED: Duration = Duration::from_secs(24 * 60 * 60);

/// A piece waits for another one for 30 seconds at most.
const PAUSE: Duration = Duration::from_millis(20);
const PAUSES: usize = 1_500;

const MAX_NOTE: u64 = 1_024;

/// The state of an upload. Its texts are digests.
#[derive(Debug, Serialize, Deserialize)]
struct Note {
    sender: String,
    first: String,
    newest: String,
    pieces: i64,
    bytes: u64,
    /// The pieces that the upload had when its first one came again. A client that begins anew sends them again too.
    due: i64,
    /// The first piece is not answered yet. This is its [`Upload::admission`].
    admission: Option<u64>,
    /// The upload has no name, and another one was unfinished when it began.
    has_rival: bool,
}

/// The fate of a piece.
enum Step {
    Take(Note),
    Repeated,
    /// The piece is of an earlier upload, and the present one goes on.
    Foreign(Note),
    Broken(Error),
}

impl Contents {
    /// Takes a piece of a file in. After an error the upload has to begin again.
    pub(crate) fn put_piece(&self, path: &ApiPath, place: &Path, number: i64, upload: &Upload) -> Result<Model, Error> {
        let [target, partial, noted] = places(path, place);
        if number == FIRST {
            remove_abandoned(&target);
        }
        let locked = lock(&noted).map_err(failed(path))?;
        // A gateway may have ended in the middle of a piece.
        let note = read(&locked).filter(|note| fs::metadata(&partial).is_ok_and(|found| found.len() == note.bytes));
        let has_rival = note.as_ref().is_some_and(|note| note.has_rival);
        let content = bytes(path, upload);
        let taken = match step(path, note, upload, number, content.as_deref().unwrap_or_default()) {
            Step::Foreign(note) => {
                write(&locked, &note).map_err(failed(path))?;
                return Err(overtaken(path));
            }
            Step::Repeated => content.map(drop),
            Step::Broken(error) => content.and(Err(error)),
            Step::Take(note) => content.and_then(|content| {
                self.claim_space(path, &partial, note.bytes)?;
                append(&partial, &content, &locked, &note).map_err(failed(path))
            }),
        };
        if taken.is_ok() && number != LAST {
            let found = fs::metadata(&partial).map_err(failed(path))?;
            return Ok(Model::new(path, &partial, &found, Kind::File));
        }
        let placed = taken.and_then(|()| nbos_notebook::take_place(&partial, &target).map_err(failed(path)));
        // A full disk is not to stay full.
        let _ = (fs::remove_file(&partial), fs::remove_file(&noted));
        placed?;
        let doubt =
            format!("an earlier upload of {path} was unfinished; if it was still running, upload the file again");
        let notice = has_rival.then(|| ErrorCode::UploadOverlapped.refusal(doubt).message);
        Ok(self.get(path, of_kind(Kind::File))?.with_notices(notice))
    }

    /// Lets an upload without a name go on behind its first piece. Gives `false` if it has to wait for a rival first.
    pub(crate) fn admit(&self, path: &ApiPath, admission: u64, has_waited: bool) -> Result<bool, Error> {
        let [.., noted] = places(path, &self.place(path)?);
        let locked = lock(&noted).map_err(failed(path))?;
        let Some(mut note) = read(&locked) else {
            let _ = fs::remove_file(&noted);
            return Err(overtaken(path));
        };
        if note.admission != Some(admission) {
            return Err(overtaken(path));
        }
        if note.has_rival && !has_waited {
            return Ok(false);
        }
        (note.admission, note.has_rival) = (None, has_waited);
        write(&locked, &note).map_err(failed(path))?;
        Ok(true)
    }
}

/// The file, its pieces and their note.
fn places(path: &ApiPath, place: &Path) -> [PathBuf; 3] {
    let target = fs::canonicalize(place).unwrap_or_else(|_| place.to_path_buf());
    let beside = |what: &str| target.with_file_name(format!("{UNFINISHED}{what}-{}", digest(path.name().as_bytes())));
    [target.clone(), beside("pieces"), beside("note")]
}

fn read(noted: &File) -> Option<Note> {
    serde_json::from_str(&io::read_to_string(noted.take(MAX_NOTE)).ok()?).ok()
}

fn write(noted: &File, note: &Note) -> io::Result<()> {
    noted.set_len(0)?;
    noted.write_all_at(&serde_json::to_vec(note)?, 0)
}

pub(crate) fn overtaken(path: &ApiPath) -> Error {
    broken(path, "a later upload to this path has begun")
}

pub(crate) fn not_begun(path: &ApiPath) -> Error {
    Error::BadRequest(format!("no upload of {path} has begun with chunk 1"))
}

fn broken(path: &ApiPath, why: &str) -> Error {
    Error::Refused(ErrorCode::UploadBroken.refusal(format!("{path} is not uploaded: {why}")))
}

/// Pure.
fn step(path: &ApiPath, note: Option<Note>, upload: &Upload, number: i64, content: &[u8]) -> Step {
    let (sender, newest, bytes) = (digest(upload.sender.as_bytes()), digest(content), content.len() as u64);
    if number == FIRST {
        let has_rival = note.is_some() && upload.admission.is_some();
        let same = note.filter(|note| note.sender == sender && note.first == newest);
        let due = same.map_or(0, |note| note.pieces.max(note.due));
        return Step::Take(Note {
            sender,
            first: newest.clone(),
            newest,
            pieces: 1,
            bytes,
            due,
            admission: upload.admission,
            has_rival,
        });
    }
    let Some(note) = note else {
        return Step::Broken(not_begun(path));
    };
    let next = note.pieces.saturating_add(1);
    if note.sender != sender {
        Step::Foreign(note)
    } else if note.admission.is_some() {
        // The earlier upload ends with this refusal, so the present one may be shorter although it begins alike.
        Step::Foreign(Note { due: 0, ..note })
    } else if number == next || (number == LAST && note.pieces >= note.due) {
        Step::Take(Note {
            newest,
            pieces: next,
            bytes: note.bytes + bytes,
            ..note
        })
    } else if number == note.pieces && newest == note.newest {
        Step::Repeated
    } else {
        Step::Broken(broken(path, &format!("chunk {number} came in place of chunk {next}")))
    }
}

/// The note is empty while the pieces change.
fn append(partial: &Path, content: &[u8], noted: &File, note: &Note) -> io::Result<()> {
    noted.set_len(0)?;
    if note.pieces == FIRST {
        noted.sync_data()?;
        let _ = fs::remove_file(partial);
    }
    let mut file = open(partial)?;
    file.seek(SeekFrom::End(0))?;
    file.write_all(content)?;
    file.sync_data()?;
    if file.metadata()?.len() != note.bytes {
        return Err(io::Error::other("its earlier pieces were changed or deleted"));
    }
    write(noted, note)
}

fn lock(place: &Path) -> io::Result<File> {
    for _ in 0..PAUSES {
        let file = open(place)?;
        // Some file systems have no locks. The last holder may have deleted the file.
        let is_free = flock(&file, FlockOperation::NonBlockingLockExclusive) != Err(rustix::io::Errno::WOULDBLOCK);
        let inode = file.metadata()?.ino();
        if is_free && fs::metadata(place).is_ok_and(|found| found.ino() == inode) {
            return Ok(file);
        }
        std::thread::sleep(PAUSE);
    }
    Err(io::Error::other("another piece of it is still being written"))
}

/// A cell may have put a link or a pipe there.
fn open(place: &Path) -> io::Result<File> {
    let flags = nix::libc::O_NONBLOCK | nix::libc::O_NOFOLLOW;
    File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .custom_flags(flags)
        .open(place)
}

fn digest(content: &[u8]) -> String {
    blake3::hash(content).to_hex()[..32].to_owned()
}

/// Removes what was left beside a file by uploads and gateways that ended in the middle.
fn remove_abandoned(target: &Path) {
    let beside = target.parent().map(fs::read_dir).and_then(Result::ok);
    for entry in beside.into_iter().flatten().flatten() {
        let age = entry.metadata().and_then(|known| known.modified()).ok();
        let age = age.and_then(|changed| changed.elapsed().ok()).unwrap_or_default();
        if age > ABANDONED && entry.file_name().as_encoded_bytes().starts_with(UNFINISHED.as_bytes()) {
            let _ = fs::remove_file(entry.path());
        }
    }
}
