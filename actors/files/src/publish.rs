//! Tells all hosts what has changed in a directory of this one.

use std::collections::BTreeSet;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use nbos_isolation::Links;
use nbos_objects::{BlobId, CHUNK_BYTES, Chunks};
use nbos_protocol::Refusal;
use nbos_protocol::internal::ErrorCode;

use crate::arrivals::is_gone;
use crate::entry::{Entry, Kind, Piece, is_missing};
use crate::files::{Files, blocking};
use crate::index::{Change, Put};
use crate::mark::Mark;
use crate::name::Name;
use crate::renamed::with_earlier_versions;
use crate::room::{Demand, MAX_BYTES};
use crate::sqlite;
use crate::write_files::open_plain;

/// Files up to this size share chunks: a thousand small ones are a few chunks.
const SMALL: u64 = 256 << 10;

/// Chunks read and stored at once.
const AT_ONCE: usize = 4;

/// Hears what stands in the way while it is tried again.
pub type Waits = Arc<dyn Fn(Refusal) + Send + Sync>;

/// What became of changes.
#[derive(Clone, Debug, Default)]
pub struct Published {
    /// For the user who made them.
    pub news: Vec<String>,
    /// They are on this host only, and are to be published again.
    pub again: bool,
}

/// The writer of the files.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Writer {
    Done,
    Runs,
    /// The directory is a whole home.
    Gateway,
}

/// A file that has to be read.
struct Unread {
    path: PathBuf,
    name: Name,
    entry: Entry,
    had: u64,
    /// It cannot be read: why.
    failure: Option<String>,
}

/// What of a file goes into one chunk.
#[derive(Clone)]
struct Part {
    /// Position among those that are read.
    file: usize,
    path: PathBuf,
    at: u64,
    size: u64,
}

/// The pieces of a chunk, each with its file.
type Pieces = Vec<(usize, io::Result<Piece>)>;

/// A chunk with its size, where there was something to store, and the pieces in it.
type Stored = Result<(Option<(BlobId, u64)>, Pieces), Refusal>;

impl Files {
    /// Makes these files of a directory known: changed, new or deleted ones. Returns when a majority of the hosts of `chunks` has their content
    /// and the control nodes have their names. What the index has already costs a look.
    pub async fn publish(&self, folder: &Path, paths: Vec<PathBuf>, chunks: &Chunks, waits: &Waits) -> Published {
        self.publish_for(Writer::Done, folder, paths, chunks, waits).await
    }

    /// As [`Self::publish`], for a cell that still runs and will tell of its files again. A file that changes while it is read is left out,
    /// and a full disk or a missing majority is not waited for long.
    pub async fn publish_meanwhile(&self, folder: &Path, paths: Vec<PathBuf>, chunks: &Chunks) -> Published {
        let waits: Waits = Arc::new(|_: Refusal| ());
        let published = self.publish_for(Writer::Runs, folder, paths, chunks, &waits).await;
        chunks.forget_progress();
        published
    }

    pub(crate) async fn publish_for(
        &self,
        writer: Writer,
        folder: &Path,
        paths: Vec<PathBuf>,
        chunks: &Chunks,
        waits: &Waits,
    ) -> Published {
        let mut published = Published::default();
        self.hear_own_changes().await;
        let (here, at) = (self.clone(), folder.to_owned());
        let (mut looked, staying, gone) = blocking(move || {
            let (paths, staying) = here.in_units(&at, paths);
            let gone = paths.iter().filter(|path| path.starts_with(&at) && is_gone(path));
            let gone: Vec<Name> = gone.map(|path| here.name(path)).collect();
            (here.look(&at, paths), staying, gone)
        })
        .await;
        if let Ok((mark, changes, unread)) = &looked {
            if changes.is_empty() && unread.is_empty() && staying.is_empty() || self.is_shared(mark).await {
                return published;
            }
            published.news.extend(staying.iter().map(|repository| {
                let repository = shown(repository, folder);
                format!("{}: '{repository}' stays on this host: no cell has made this repository, and a part of it is of no use elsewhere", ErrorCode::FileStays)
            }));
            if self.was_shared(mark) {
                let (here, at) = (self.clone(), folder.to_owned());
                looked = blocking(move || here.look(&at, here.with_contents(&at, std::slice::from_ref(&at)))).await;
            }
        }
        let (mark, mut changes, mut unread) = match looked {
            Ok(found) => found,
            Err(error) => {
                let why = format!(
                    "{}: files of this directory stay on this host, for no mark can be made there: {error}",
                    ErrorCode::FileStays
                );
                published.news.push(why);
                return published;
            }
        };
        self.refuse_large(writer, folder, &changes, &mut unread);
        let read = match self.read(writer, unread, chunks, waits).await {
            Ok(read) => read,
            Err(failure) => return not_yet(published, &failure.to_string()),
        };
        for file in read {
            let Unread {
                path,
                name,
                mut entry,
                had,
                failure,
            } = file;
            if let Some(why) = failure {
                published.news.push(format!(
                    "{}: '{}' stays on this host: {why}",
                    ErrorCode::FileStays,
                    shown(&path, folder)
                ));
                entry.kind = Kind::Stays(self.host());
            }
            changes.push(Change { name, entry, had });
        }
        if changes.is_empty() {
            return published;
        }
        let changes = with_earlier_versions(&self.0.index.mirror.read(), &gone, changes);
        let put = Put {
            id: uuid::Uuid::new_v4().as_u64_pair().0,
            mark,
            changes,
        };
        match self.put(folder, put).await {
            Ok(news) => published.news.extend(news),
            Err(why) => return not_yet(published, &why),
        }
        published
    }

    /// Completes the paths by the files that are of no use without them, and leaves out the changes of repositories that other hosts do not
    /// have. Returns those repositories too.
    fn in_units(&self, folder: &Path, paths: Vec<PathBuf>) -> (Vec<PathBuf>, BTreeSet<PathBuf>) {
        let is_known = |path: &Path| {
            self.known(&self.name(path))
                .0
                .is_some_and(|entry| entry.kind != Kind::Gone)
        };
        let given: BTreeSet<PathBuf> = paths.into_iter().collect();
        let (mut all, mut staying) = (BTreeSet::new(), BTreeSet::new());
        for path in &given {
            let mut above = path.ancestors().skip(1).take_while(|above| *above != folder);
            let repository = above.find(|above| above.ends_with(".git"));
            let is_partial = |repository: &&Path| !given.contains(*repository) && !is_known(repository);
            if let Some(repository) = repository.filter(is_partial) {
                staying.insert(repository.to_owned());
                continue;
            }
            all.insert(path.clone());
            all.extend(sqlite::database_of(path).map(Path::to_owned));
            all.extend(Some(sqlite::log_of(path)).filter(|log| is_known(log)));
        }
        // Hidden files are the last to get room.
        let is_hidden = |path: &PathBuf| {
            let below = path.strip_prefix(folder).unwrap_or(path);
            below.iter().any(|name| name.as_encoded_bytes().starts_with(b"."))
        };
        let (hidden, plain): (Vec<_>, Vec<_>) = all.into_iter().partition(is_hidden);
        ([plain, hidden].concat(), staying)
    }

    /// What differs from the index: with the files that have to be read.
    fn look(&self, folder: &Path, paths: Vec<PathBuf>) -> io::Result<(Mark, Vec<Change>, Vec<Unread>)> {
        let mark = self.mark(folder)?;
        let (mut changes, mut unread) = (Vec::new(), Vec::new());
        // A kernel's process names the paths, and its user can make it name any.
        let is_inside = |path: &PathBuf| {
            path.strip_prefix(folder)
                .is_ok_and(|below| below.components().all(|step| step != Component::ParentDir))
        };
        for path in paths.into_iter().filter(is_inside) {
            let name = self.name(&path);
            let (known, had) = self.known(&name);
            let found = match self.0.links.entry(&path) {
                _ if sqlite::is_index(&path) => Ok(Some(Entry::default())),
                Err(error) if is_missing(&error) => Ok(Some(Entry::default())),
                at => at.and_then(|at| Entry::at(&at)),
            };
            let Ok(Some(entry)) = found else {
                continue;
            };
            // An older version that no writer on this host has touched must not take the place of the newest.
            let is_old = |known: Entry| {
                let is_outdated = (had == 0 || matches!(known.kind, Kind::Stays(_))) && self.has_older(&name);
                is_outdated || entry.is(&known) || self.0.had.is_untouched(&name, &entry)
            };
            if known.map_or(entry.kind == Kind::Gone, is_old) {
                continue;
            }
            if matches!(entry.kind, Kind::File(_)) {
                unread.push(Unread {
                    path,
                    name,
                    entry,
                    had,
                    failure: None,
                });
            } else {
                changes.push(Change { name, entry, had });
            }
        }
        Ok((mark, changes, unread))
    }

    /// Gives a reason to each file for which its project has no room.
    fn refuse_large(&self, writer: Writer, folder: &Path, changes: &[Change], files: &mut [Unread]) {
        // People upload into a folder of their home before it has a notebook.
        let top = |file: &Unread| {
            let top = file.path.parent()?.strip_prefix(folder).ok()?.iter().next()?;
            (writer == Writer::Gateway).then(|| self.name(&folder.join(top)))
        };
        let demand = Demand {
            folder: &self.name(folder),
            projects: &files.iter().filter_map(top).collect::<Vec<_>>(),
            files: files.iter().map(|file| (&file.name, file.entry.stamp)).collect(),
            freed: changes.iter().map(|change| &change.name).collect(),
        };
        let beyond = demand.beyond(&self.0.index.mirror.read());
        for position in beyond {
            files[position].failure = Some(format!(
                "the files of its project would take more than {} GiB",
                MAX_BYTES >> 30
            ));
        }
    }

    /// Reads files and stores their content.
    async fn read(
        &self,
        writer: Writer,
        mut files: Vec<Unread>,
        chunks: &Chunks,
        waits: &Waits,
    ) -> Result<Vec<Unread>, Refusal> {
        let sizes = files
            .iter()
            .filter(|file| file.failure.is_none())
            .map(|file| file.entry.stamp.size);
        let chunks = &match writer {
            Writer::Done | Writer::Gateway => chunks.clone(),
            Writer::Runs => chunks.for_running_cell(sizes.sum()),
        };
        let jobs = jobs(&files).into_iter().map(|parts| {
            let (chunks, waits, links) = (chunks.clone(), Arc::clone(waits), self.0.links);
            async move {
                let (content, pieces) = blocking(move || read(&parts, links)).await;
                let Some((id, content)) = content else {
                    return Ok((None, pieces));
                };
                let bytes = content.len() as u64;
                chunks.take_in(id, content.into(), &*waits).await?;
                Ok::<_, Refusal>((Some((id, bytes)), pieces))
            }
        });
        let stored: Vec<Stored> = stream::iter(jobs).buffered(AT_ONCE).collect().await;
        let (mut ids, mut bytes) = (Vec::new(), 0);
        for stored in stored {
            let (chunk, pieces) = stored?;
            if let Some((id, size)) = chunk {
                ids.push(id);
                bytes += size;
            }
            for (file, piece) in pieces {
                let file = &mut files[file];
                match (piece, &mut file.entry.kind) {
                    (Ok(piece), Kind::File(pieces)) if piece.size > 0 => pieces.push(piece),
                    (Ok(_), _) => {}
                    (Err(error), _) => file.failure = Some(error.to_string()),
                }
            }
        }
        if writer == Writer::Runs {
            let links = self.0.links;
            let is_as_read = move |file: &Unread| {
                let found = links.entry(&file.path).and_then(|at| Entry::at(&at));
                found.is_ok_and(|found| found.is_some_and(|found| found.is(&file.entry)))
            };
            files = blocking(move || files.into_iter().filter(is_as_read).collect()).await;
        }
        if files.iter().any(|file| file.failure.is_some()) {
            // A file that was deleted before it could be read does not stay anywhere.
            let is_there = |file: &Unread| file.failure.is_none() || !is_gone(&file.path);
            files = blocking(move || files.into_iter().filter(is_there).collect()).await;
        }
        if !ids.is_empty() {
            chunks.settle(&ids, bytes, &**waits).await?;
        }
        for file in &mut files {
            // It may have become shorter meanwhile. The next look finds that, too.
            file.entry.stamp.size = match file.failure {
                Some(_) => file.entry.stamp.size,
                None => file.entry.pieces().iter().map(|piece| u64::from(piece.size)).sum(),
            };
        }
        Ok(files)
    }
}

fn not_yet(mut published: Published, why: &str) -> Published {
    let news = format!(
        "{}: files that were written now are on this host only, and are sent again later: {why}",
        ErrorCode::FileStays
    );
    published.news.push(news);
    published.again = true;
    published
}

/// A path as the user of a directory knows it.
pub(crate) fn shown(path: &Path, folder: &Path) -> String {
    path.strip_prefix(folder).unwrap_or(path).display().to_string()
}

/// Which parts of which files share a chunk. A large file has chunks of its own, so that what is appended to it changes the last ones only.
fn jobs(files: &[Unread]) -> Vec<Vec<Part>> {
    let (mut jobs, mut shared, mut taken) = (Vec::new(), Vec::new(), 0);
    for (file, unread) in files.iter().enumerate().filter(|(_, unread)| unread.failure.is_none()) {
        let size = unread.entry.stamp.size;
        let part = |at: u64| Part {
            file,
            path: unread.path.clone(),
            at,
            size: (size - at).min(CHUNK_BYTES),
        };
        if size > SMALL {
            jobs.extend((0..size).step_by(CHUNK_BYTES as usize).map(|at| vec![part(at)]));
            continue;
        }
        if taken + size > CHUNK_BYTES {
            jobs.push(std::mem::take(&mut shared));
            taken = 0;
        }
        shared.push(part(0));
        taken += size;
    }
    if !shared.is_empty() {
        jobs.push(shared);
    }
    jobs
}

/// A chunk with these parts, unless nothing is in them.
fn read(parts: &[Part], links: Links) -> (Option<(BlobId, Vec<u8>)>, Pieces) {
    let mut content = Vec::new();
    let mut found = Vec::new();
    for part in parts {
        let before = content.len();
        let read = read_part(part, links, &mut content);
        if read.is_err() {
            content.truncate(before);
        }
        found.push((part.file, read.map(|size| (before, size))));
    }
    let chunk = BlobId::of(&content);
    let piece = |(at, size): (usize, usize)| Piece {
        chunk,
        at: at as u32,
        size: size as u32,
    };
    let pieces = found.into_iter().map(|(file, part)| (file, part.map(piece))).collect();
    ((!content.is_empty()).then_some((chunk, content)), pieces)
}

fn read_part(part: &Part, links: Links, content: &mut Vec<u8>) -> io::Result<usize> {
    let mut file = open_plain(&links.entry(&part.path)?)?;
    file.seek(SeekFrom::Start(part.at))?;
    content.reserve(part.size as usize);
    file.take(part.size).read_to_end(content)
}
