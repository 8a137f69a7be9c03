//! The parsers that are fuzzed. Each may refuse its input, but must not panic, and must be able to read what it writes of it.

use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use bytes::Bytes;
use nbos_backup::Repository;
use nbos_consensus::StateMachine;
use nbos_consensus::internal::fuzz as wal;
use nbos_control::ControlMachine;
use nbos_kernel::internal::fuzz as kernel;
use nbos_objects::export::{self, Index, Part, Reader};
use nbos_objects::{BlobId, Group};
use nbos_protocol::internal::{Coded, ErrorCode};
use nbos_python::about;
use serde_json::json;
use serde_json::value::RawValue;
use tokio::runtime::{Builder, Runtime};

use crate::input::Input;
use crate::seeds;

pub(crate) const TARGETS: [Target; 7] = [
    Target::new("log", log, seeds::log),
    Target::new("state", state, seeds::state),
    Target::new("mesh", mesh, seeds::mesh),
    Target::new("side", side, seeds::side),
    Target::new("export", export, seeds::export),
    Target::new("backup", backup, seeds::backup),
    Target::new("notebook", notebook, seeds::notebook),
];

pub(crate) static RUNTIME: LazyLock<Runtime> =
    LazyLock::new(|| Builder::new_current_thread().enable_time().build().expect("a runtime"));

pub(crate) struct Target {
    pub(crate) name: &'static str,
    read: fn(&Input) -> Option<()>,
    pub(crate) seeds: fn() -> Vec<Vec<u8>>,
}

impl Target {
    const fn new(name: &'static str, read: fn(&Input) -> Option<()>, seeds: fn() -> Vec<Vec<u8>>) -> Self {
        Self { name, read, seeds }
    }

    pub(crate) fn named(name: &str) -> Self {
        TARGETS
            .into_iter()
            .find(|it| it.name == name)
            .expect("the name of a target")
    }

    pub(crate) fn accepts(&self, input: &[u8]) -> bool {
        Input::split(input).as_ref().and_then(self.read).is_some()
    }
}

/// Each part is the body of a record.
fn log(input: &Input) -> Option<()> {
    commands(&input.damaged(wal::segment(&input.parts))).map(drop)
}

pub(crate) fn commands(segment: &[u8]) -> Option<Vec<Bytes>> {
    let dir = tempfile::tempdir().expect("a directory");
    put(&dir.path().join("0000000000000001.wal"), segment);
    let commands = wal::commands(dir.path());
    assert_eq!(wal::commands(dir.path()), commands, "a second start finds another log");
    commands
}

/// One part is a command of a kernel or of the control group. Two parts are a snapshot's file behind its checksum.
fn state(input: &Input) -> Option<()> {
    if let [command] = input.parts[..] {
        let (mut machine, _) = ControlMachine::new();
        if machine.try_apply(1, command).is_ok() {
            return Some(());
        }
        return rewritten(command, kernel::command).map(drop);
    }
    let rest = input.parts.concat();
    let file = input.damaged([&b"NBOSSNP1"[..], &crc32c::crc32c(&rest).to_le_bytes(), &rest].concat());
    let state = wal::state(&file)?;
    rewritten(state, kernel::state)
        .or_else(|| rewritten(state, control))
        .map(drop)
}

fn control(state: &[u8]) -> Option<Bytes> {
    let (mut machine, _) = ControlMachine::new();
    machine.restore(state).ok().map(|()| machine.snapshot())
}

/// Each part is a frame of a link or of a bulk connection.
fn mesh(input: &Input) -> Option<()> {
    let bulk = RUNTIME.block_on(nbos_objects::internal::fuzz::read(input.parts[0]));
    RUNTIME.block_on(nbos_mesh::internal::fuzz::read(&input.parts)).or(bulk)
}

/// The parts are the header and the body of a frame.
fn side(input: &Input) -> Option<()> {
    let (header, body) = (input.parts[0], input.parts[1..].concat());
    let lengths = ((header.len() as u32).to_le_bytes(), (body.len() as u64).to_le_bytes());
    let frame = input.damaged([&lengths.0[..], &lengths.1, header, &body].concat());
    RUNTIME
        .block_on(nbos_python::internal::fuzz::read(&frame))
        .map(describe)
}

/// Reads the descriptions of variables, as a replica does.
fn describe(groups: Vec<Group>) {
    let memory = groups.iter().map(about::memory).try_fold(0, u64::checked_add);
    assert!(memory.is_some(), "the session's memory cannot be added up");
    for mut group in groups {
        assert_eq!(about::variables(&group).count(), group.names.len());
        about::places(&group).for_each(drop);
        about::detach(&mut group);
    }
}

/// The parts are the index and the chunks.
fn export(input: &Input) -> Option<()> {
    let mut entries = vec![export::head(&input.with_hashes().into())];
    for chunk in &input.parts[1..] {
        entries.extend(export::entry(BlobId::of(chunk), Bytes::copy_from_slice(chunk)));
    }
    entries.push(export::END);
    let file = input.damaged(entries.concat());
    let mut index = import(&file)?;
    assert!(file == entries.concat(), "damage is not noticed");
    assert_eq!(Index::from_json(&index.to_json()).as_ref(), Ok(&index));
    index.image.leave_project();
    describe(index.image.groups);
    Some(())
}

pub(crate) fn import(file: &[u8]) -> Option<Index> {
    let (mut reader, mut index) = (Reader::default(), None);
    // The pieces end inside the archive's blocks.
    for piece in file.chunks(1_700) {
        reader.push(piece);
        while let Some(part) = reader.next_part().ok()? {
            if let Part::Index(read) = part {
                index = Some(*read);
            }
        }
    }
    reader.finish().ok().and(index)
}

/// The parts are the list of contents and the chunks. The number of damaging bytes decides whether the head or the list gets them.
fn backup(input: &Input) -> Option<()> {
    let dir = tempfile::tempdir().expect("a directory");
    let contents = input.with_hashes();
    let mut files = vec![head(BlobId::of(&contents))];
    for chunk in [&contents[..]].iter().chain(&input.parts[1..]) {
        let packed = zstd::bulk::compress(chunk, 1).expect("any bytes can be compressed");
        files.push((chunk_key(BlobId::of(chunk)), packed));
    }
    let (_, hit) = &mut files[input.damage.len() % 2];
    *hit = input.damaged(hit.clone());
    verify(dir.path(), &files)
}

pub(crate) fn head(contents: BlobId) -> (String, Vec<u8>) {
    let head = json!({"format": 1, "level": 1, "contents": contents.to_string()});
    ("backups/1.json".to_owned(), head.to_string().into())
}

pub(crate) fn chunk_key(id: BlobId) -> String {
    format!("chunks/{:.2}/{id}", id.to_string())
}

pub(crate) fn verify(dir: &Path, files: &[(String, Vec<u8>)]) -> Option<()> {
    for (key, content) in files {
        put(&dir.join(key), content);
    }
    let repository = Repository::new(&dir.to_string_lossy()).expect("a directory is a place");
    let verified = RUNTIME.block_on(async { repository.verify(&repository.backup(None).await?, &drop).await });
    let codes = [ErrorCode::BackupDamaged, ErrorCode::BackupNewer];
    let verified = verified.inspect_err(|refusal| assert!(codes.contains(&refusal.error_code()), "{refusal}"));
    verified.ok().map(drop)
}

/// The part is the file.
fn notebook(input: &Input) -> Option<()> {
    let saved = rewritten(input.parts[0], |file| {
        Some(nbos_notebook::write(&nbos_notebook::read(file).ok()?).ok()?.into())
    })?;
    let text = |file| String::from_utf8_lossy(file).to_ascii_lowercase();
    let had_mark = ["\u{f8ff}", "f8ff"]
        .iter()
        .any(|mark| text(input.parts[0]).contains(mark));
    assert!(
        had_mark || !text(&saved).contains('\u{f8ff}'),
        "a number has become a text"
    );
    let mut notebook = nbos_notebook::read(&saved).expect("it was read before");
    nbos_notebook::problem(&notebook);
    let is_trusted = nbos_notebook::is_trusted(&notebook);
    nbos_notebook::mark(&mut notebook, is_trusted);
    let shown = nbos_notebook::to_api(notebook).and_then(RawValue::from_string);
    shown.expect("a browser gets JSON");
    Some(())
}

/// Reads and writes a value twice. The second time must change nothing.
fn rewritten(bytes: &[u8], rewrite: fn(&[u8]) -> Option<Bytes>) -> Option<Bytes> {
    let written = rewrite(bytes)?;
    assert_eq!(rewrite(&written).as_ref(), Some(&written));
    Some(written)
}

fn put(path: &Path, content: &[u8]) {
    let written = fs::create_dir_all(path.with_file_name("")).and_then(|()| fs::write(path, content));
    written.expect("room for a file");
}
