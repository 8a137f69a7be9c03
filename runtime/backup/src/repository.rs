//! The backups of one place, and the chunks that they share.
//!
//! ```text
//! backups/NAME.json   a backup's head
//! chunks/ab/abcd…     a chunk, compressed with zstd, under the BLAKE3 hash of its content
//! ```

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::num::NonZeroUsize;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use nbos_objects::{BlobId, MAX_CHUNK};
use nbos_protocol::Refusal;
use nbos_protocol::internal::{Coded, ErrorCode};
use parking_lot::Mutex;

use crate::contents::{Backup, Head, Id, damaged};
use crate::place::{self, Place};
use crate::{AT_ONCE, Progress, retention};

const BACKUPS: &str = "backups";
const CHUNKS: &str = "chunks";

/// The fastest ordinary level of zstd: a backup should be as fast as its network.
const LEVEL: i32 = 1;

/// The backups in a directory or in a bucket.
pub struct Repository {
    name: String,
    place: Box<dyn Place>,
}

/// The chunks that a backup has added to its repository.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Written {
    pub chunks: u64,
    /// After compression.
    pub bytes: u64,
}

/// Adds one backup to a repository.
pub(crate) struct Writer<'a> {
    repository: &'a Repository,
    /// The chunks that need not be written.
    known: Mutex<BTreeSet<Id>>,
    written: Mutex<Written>,
    _claim: Box<dyn Send + Sync>,
}

impl Repository {
    /// `name` is a directory's path, or `s3://BUCKET/PREFIX`. Nothing is read or written yet.
    ///
    /// # Errors
    /// NB0182.
    pub fn new(name: &str) -> Result<Self, Refusal> {
        let place = place::open(name).map_err(|error| unusable(name, &error))?;
        let name = name.to_owned();
        Ok(Self { name, place })
    }

    /// The names of the backups, the oldest first.
    ///
    /// # Errors
    /// NB0182.
    pub async fn names(&self) -> Result<Vec<String>, Refusal> {
        let keys = self.keys(BACKUPS).await?;
        let name = |key: &String| Some(key.rsplit('/').next()?.strip_suffix(".json")?.to_owned());
        let names: BTreeSet<String> = keys.iter().filter_map(name).collect();
        Ok(names.into_iter().collect())
    }

    /// The backup of this name, or the newest one.
    ///
    /// # Errors
    /// NB0180, NB0181, NB0182.
    pub async fn backup(&self, name: Option<&str>) -> Result<Backup, Refusal> {
        let mut names = self.names().await?.into_iter();
        let Some(found) = names.rfind(|found| name.is_none_or(|name| name == found)) else {
            let name = name.map(|name| format!(" {name}")).unwrap_or_default();
            return Err(unusable(&self.name, &format!("it has no backup{name}")));
        };
        Ok(self.read(&found).await?.1)
    }

    /// Reads every chunk of a backup and compares it with its name. Returns the bytes of their content.
    ///
    /// # Errors
    /// NB0180, NB0182.
    pub async fn verify(&self, backup: &Backup, progress: Progress<'_>) -> Result<u64, Refusal> {
        self.verify_chunks(backup, backup.chunks(), progress).await
    }

    pub(crate) async fn verify_chunks(
        &self,
        backup: &Backup,
        chunks: BTreeSet<Id>,
        progress: Progress<'_>,
    ) -> Result<u64, Refusal> {
        let (all, mut done, mut bytes) = (chunks.len(), 0, 0);
        let reading = stream::iter(chunks).map(|id| self.chunk(&backup.name, id));
        let mut reading = reading.buffer_unordered(AT_ONCE);
        while let Some(chunk) = reading.try_next().await? {
            (done, bytes) = (done + 1, bytes + chunk.len() as u64);
            progress(format!("verifying: chunk {done} of {all}"));
        }
        Ok(bytes)
    }

    /// Deletes all but the newest backups, and then the chunks that no backup has. Returns the names of the deleted backups.
    ///
    /// # Errors
    /// NB0181, NB0182.
    pub async fn prune(&self, keep: NonZeroUsize) -> Result<Vec<String>, Refusal> {
        let _claim = self.place.claim().map_err(|error| unusable(&self.name, &error))?;
        let (names, mut are_whole) = (self.names().await?, Vec::new());
        for name in &names {
            are_whole.push(self.readable(name).await?.is_some_and(|(_, it)| it.gaps.is_empty()));
        }
        let expired = retention::expired(&are_whole, keep).into_iter();
        let expired: Vec<String> = expired.map(|at| names[at].clone()).collect();
        self.delete(expired.iter().map(|name| head_key(name))).await?;
        let mut unused: BTreeSet<String> = self.keys(CHUNKS).await?.into_iter().collect();
        for name in self.names().await? {
            // The chunks of a damaged backup are not known. They stay for an admin who wants to repair it.
            let Some((contents, backup)) = self.readable(&name).await? else {
                return Ok(expired);
            };
            for id in backup.chunks().into_iter().chain([contents]) {
                unused.remove(&chunk_key(id));
            }
        }
        self.delete(unused).await?;
        Ok(expired)
    }

    /// A chunk of the backup `of`, verified.
    pub(crate) async fn chunk(&self, of: &str, id: Id) -> Result<Bytes, Refusal> {
        let key = chunk_key(id);
        let missing = || damaged(of, format!("{key} is missing"));
        let packed = self.get(key.clone()).await?.ok_or_else(missing)?;
        let content = tokio::task::spawn_blocking(move || unpack(&packed, id))
            .await
            .ok()
            .flatten();
        let differs = || damaged(of, format!("{key} has another content than it had"));
        content.map(Bytes::from).ok_or_else(differs)
    }

    /// A backup with the chunk that lists it; none if that list is damaged.
    pub(crate) async fn readable(&self, name: &str) -> Result<Option<(Id, Backup)>, Refusal> {
        match self.read(name).await {
            Err(refusal) if refusal.has_code(ErrorCode::BackupDamaged) => Ok(None),
            read => read.map(Some),
        }
    }

    async fn read(&self, name: &str) -> Result<(Id, Backup), Refusal> {
        let id = Head::read(name, &self.get(head_key(name)).await?.unwrap_or_default())?;
        let contents = serde_json::from_slice(&self.chunk(name, id).await?);
        Ok((id, contents.map_err(|error| damaged(name, error))?))
    }

    pub(crate) fn writer(&self) -> Result<Writer<'_>, Refusal> {
        Ok(Writer {
            repository: self,
            known: Mutex::default(),
            written: Mutex::default(),
            _claim: self.place.claim().map_err(|error| unusable(&self.name, &error))?,
        })
    }

    async fn stored(&self) -> Result<BTreeSet<Id>, Refusal> {
        let id = |key: &String| BlobId::from_hex(key.rsplit('/').next()?).map(Id);
        Ok(self.keys(CHUNKS).await?.iter().filter_map(id).collect())
    }

    async fn keys(&self, folder: &'static str) -> Result<Vec<String>, Refusal> {
        let keys = self.place.list(folder).await;
        keys.map_err(|error| unusable(&self.name, &error))
    }

    async fn get(&self, key: String) -> Result<Option<Bytes>, Refusal> {
        self.place.get(key).await.map_err(|error| unusable(&self.name, &error))
    }

    async fn put(&self, key: String, content: Vec<u8>) -> Result<(), Refusal> {
        let put = self.place.put(key, content.into()).await;
        put.map_err(|error| unusable(&self.name, &error))
    }

    async fn delete(&self, keys: impl IntoIterator<Item = String>) -> Result<(), Refusal> {
        let deleting = stream::iter(keys).map(|key| self.place.delete(key));
        let deleted: io::Result<()> = deleting.buffer_unordered(AT_ONCE).try_collect().await;
        deleted.map_err(|error| unusable(&self.name, &error))
    }
}

impl Writer<'_> {
    /// Trusts the chunks that the repository has, also those of a backup that was cut off.
    pub(crate) async fn reuse_chunks(&self) -> Result<(), Refusal> {
        let stored = self.repository.stored().await?;
        *self.known.lock() = stored;
        Ok(())
    }

    pub(crate) fn has(&self, id: &Id) -> bool {
        self.known.lock().contains(id)
    }

    pub(crate) async fn put(&self, content: Bytes) -> Result<Id, Refusal> {
        let id = Id(BlobId::of(&content));
        if self.has(&id) {
            return Ok(id);
        }
        let packed = tokio::task::spawn_blocking(move || zstd::bulk::compress(&content, LEVEL)).await;
        let packed = packed.map_err(io::Error::other).flatten();
        let packed = packed.map_err(|error| unusable(&self.repository.name, &error))?;
        let bytes = packed.len() as u64;
        self.repository.put(chunk_key(id), packed).await?;
        if self.known.lock().insert(id) {
            let mut written = self.written.lock();
            (written.chunks, written.bytes) = (written.chunks + 1, written.bytes + bytes);
        }
        Ok(id)
    }

    /// Makes the backup exist, if the repository has all its chunks.
    pub(crate) async fn commit(self, backup: &Backup) -> Result<Written, Refusal> {
        let contents = serde_json::to_vec(backup).expect("invariant: derived serialisation into memory does not fail");
        let contents = self.put(contents.into()).await?;
        if !backup.chunks().is_subset(&self.repository.stored().await?) {
            return Err(unusable(&self.repository.name, &"another program deletes its chunks"));
        }
        let head = Head::write(contents, backup.overview.level);
        self.repository.put(head_key(&backup.name), head).await?;
        Ok(self.written.into_inner())
    }
}

/// The content of a chunk, if it has this hash. Only lists are larger than [`MAX_CHUNK`], and they have no limit. They are verified before
/// they are held in memory, because a small file with wrong bytes can unpack to gigabytes.
fn unpack(packed: &[u8], id: Id) -> Option<Vec<u8>> {
    let (mut decoder, mut content) = (zstd::Decoder::with_buffer(packed).ok()?, Vec::new());
    decoder.by_ref().take(MAX_CHUNK).read_to_end(&mut content).ok()?;
    let mut hasher = blake3::Hasher::new();
    let more = io::copy(&mut decoder, hasher.update(&content)).ok()?;
    if BlobId::from_hex(&hasher.finalize().to_hex()) != Some(id.0) {
        return None;
    }
    if more == 0 {
        Some(content)
    } else {
        zstd::decode_all(packed).ok()
    }
}

fn head_key(name: &str) -> String {
    format!("{BACKUPS}/{name}.json")
}

fn chunk_key(id: Id) -> String {
    let name = id.0.to_string();
    format!("{CHUNKS}/{}/{name}", &name[..2])
}

fn unusable(name: &str, why: &dyn std::fmt::Display) -> Refusal {
    ErrorCode::BackupPlaceUnusable.refusal(format!("{name} cannot be used for backups: {why}"))
}

#[cfg(test)]
mod tests {
    use nbos_protocol::Subcode;
    use std::fs;

    use super::*;

    async fn add(repository: &Repository, name: &str, usage: &'static str) -> Written {
        let writer = repository.writer().unwrap();
        writer.reuse_chunks().await.unwrap();
        let backup = Backup {
            name: name.to_owned(),
            gaps: Vec::new(),
            notes: Vec::new(),
            overview: Default::default(),
            control: writer.put("the same in all".into()).await.unwrap(),
            usage: writer.put(usage.into()).await.unwrap(),
            sessions: Vec::new(),
            index: None,
            files: Vec::new(),
        };
        writer.commit(&backup).await.unwrap()
    }

    async fn verify(repository: &Repository) -> Result<u64, Option<Subcode>> {
        let verified = async { repository.verify(&repository.backup(None).await?, &drop).await };
        verified.await.map_err(|refusal| refusal.subcode())
    }

    #[tokio::test]
    async fn backups_share_chunks_and_pruning_leaves_those_in_use() {
        let dir = tempfile::tempdir().unwrap();
        let repository = Repository::new(dir.path().to_str().unwrap()).unwrap();
        assert_eq!(verify(&repository).await, Err(Some(Subcode::BackupPlaceUnusable)));
        assert_eq!(add(&repository, "1", "one").await.chunks, 3);
        assert_eq!(add(&repository, "2", "two").await.chunks, 2);
        let writer = repository.writer().unwrap();
        writer.put("of a backup that was cut off".into()).await.unwrap();
        assert!(repository.prune(NonZeroUsize::MIN).await.is_err(), "another one writes");
        drop(writer);
        assert_eq!(repository.prune(NonZeroUsize::MIN).await.unwrap(), ["1"]);
        assert_eq!(repository.stored().await.unwrap().len(), 3);
        assert_eq!(verify(&repository).await, Ok(18));
    }

    #[tokio::test]
    async fn every_file_that_is_cut_changed_or_missing_is_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let repository = Repository::new(dir.path().to_str().unwrap()).unwrap();
        add(&repository, "1", "one").await;
        for key in repository.keys(CHUNKS).await.unwrap().iter().chain([&head_key("1")]) {
            let (path, good) = (dir.path().join(key), fs::read(dir.path().join(key)).unwrap());
            let mut changed = good.clone();
            changed[good.len() - 3] ^= 1;
            for bad in [&changed[..], &good[..good.len() - 1], &[]] {
                fs::write(&path, bad).unwrap();
                assert_eq!(verify(&repository).await, Err(Some(Subcode::BackupDamaged)), "{key}");
            }
            fs::remove_file(&path).unwrap();
            assert!(verify(&repository).await.is_err(), "{key}");
            fs::write(&path, good).unwrap();
        }
        assert_eq!(verify(&repository).await, Ok(18));
    }
}
