//! The log's files for the fuzzer in `integration/fuzz/`.

use std::ops::Bound;
use std::path::Path;

use bytes::Bytes;
use openraft::EntryPayload;

use super::{Log, LogOptions, frame, record, salvage_owners};

/// The bodies of the records in a log's first segment.
pub fn records(segment: &[u8]) -> Vec<&[u8]> {
    let mut bodies = Vec::new();
    for mut rest in frame::salvage(segment, 1) {
        while let Ok(read) = record::read(rest) {
            bodies.push(&rest[record::HEADER..read.size]);
            rest = &rest[read.size..];
        }
    }
    bodies
}

/// A first segment with these bodies under true checksums, two in each frame.
pub fn segment(bodies: &[&[u8]]) -> Vec<u8> {
    let (mut segment, mut open) = (frame::segment_header(1).to_vec(), Vec::new());
    for pair in bodies.chunks(2) {
        frame::begin(&mut open);
        for body in pair {
            let mut whole = [&[0; record::HEADER], *body].concat();
            record::seal(&mut whole);
            open.extend(whole);
        }
        frame::seal(&mut open, 1, segment.len() as u64);
        segment.extend(&open);
    }
    segment
}

/// Opens a log and reads the commands of all its groups. None if the log is refused.
pub fn commands(dir: &Path) -> Option<Vec<Bytes>> {
    let owners = salvage_owners(dir).ok()?;
    let log = Log::open(dir, &LogOptions::default()).ok()?;
    assert!(owners.iter().eq(&log.known()), "a salvage finds other replicas");
    let mut commands = Vec::new();
    for owner in &owners {
        let entries = log.store(owner).read(Bound::Unbounded, Bound::Unbounded, usize::MAX);
        for entry in entries.ok()? {
            if let EntryPayload::Normal(command) = entry.payload {
                commands.push(command.0);
            }
        }
    }
    Some(commands)
}

/// The state in a snapshot's file.
pub fn state(snapshot: &[u8]) -> Option<&[u8]> {
    crate::snapshot::decode(snapshot).ok().map(|(_, at)| &snapshot[at..])
}
