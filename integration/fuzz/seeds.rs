//! The inputs with which the fuzzer begins. Most are cut from the files that released versions wrote, because small inputs run faster.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::path::Path;

use nbos_consensus::StateMachine;
use nbos_consensus::internal::fuzz as wal;
use nbos_control::ControlMachine;
use nbos_kernel::internal::fuzz as kernel;
use nbos_objects::{BlobId, Buffer};
use serde_json::{Value, json};

use crate::input::join;
use crate::targets::{self, RUNTIME};

const CHUNK: &[u8] = b"a chunk, a chunk, a chunk, a chunk";
const SEGMENT: &str = "h1/consensus/log/0000000000000001.wal";

/// The first records of each log, with their commands cut short.
pub(crate) fn log() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for segment in released(SEGMENT) {
        let records = wal::records(&segment);
        let short: Vec<&[u8]> = records.iter().map(|body| &body[..body.len().min(300)]).collect();
        seeds.extend([4, 16].map(|count| join(&short[..count])));
        let of_each_kind: BTreeMap<_, _> = short.iter().map(|body| (body[0], join(&[body]))).collect();
        seeds.extend(of_each_kind.into_values());
    }
    seeds
}

/// The commands and snapshots of kernels in their old formats and in the newest, and those of the control group.
pub(crate) fn state() -> Vec<Vec<u8>> {
    let (mut seeds, mut head) = (Vec::new(), Vec::new());
    for file in released(".snapshot").iter().filter(|file| file.len() < 12_000) {
        let old = wal::state(file).expect("a snapshot");
        head = file[12..file.len() - old.len()].to_vec();
        seeds.push(join(&[&head, old]));
        seeds.extend(kernel::state(old).map(|new| join(&[&head, &new[..]])));
    }
    for segment in released(SEGMENT) {
        let (mut control, _) = ControlMachine::new();
        for old in targets::commands(&segment)
            .expect("a log")
            .iter()
            .filter(|it| it.len() < 3_000)
        {
            if let Some(new) = kernel::command(old) {
                seeds.extend([join(&[old]), join(&[new])]);
            } else if control.try_apply(1, old).is_ok() {
                seeds.push(join(&[old]));
            }
        }
        seeds.push(join(&[&head, &control.snapshot()[..]]));
    }
    seeds
}

pub(crate) fn mesh() -> Vec<Vec<u8>> {
    let link = RUNTIME.block_on(nbos_mesh::internal::fuzz::frames());
    let bulk = nbos_objects::internal::fuzz::frames(&zstd::bulk::compress(CHUNK, 1).expect("a chunk"));
    link.iter()
        .chain(&bulk)
        .map(|it| join(&[it]))
        .chain([join(&link)])
        .collect()
}

/// The file has headers that the shim has sent in its tests. A node does not read the bodies.
pub(crate) fn side() -> Vec<Vec<u8>> {
    let frame = |line: &str| {
        let header: Value = serde_json::from_str(line).expect("a header");
        let groups = header["groups"].as_array().into_iter().flatten();
        let size: u64 = groups.filter_map(|group| group["size"].as_u64()).sum();
        join(&[line.as_bytes(), &vec![0; size as usize]])
    };
    include_str!("side.jsonl").lines().map(frame).collect()
}

/// An export for each two groups of a real one.
pub(crate) fn export() -> Vec<Vec<u8>> {
    let mut index = targets::import(&released(".nbos")[0]).expect("an export");
    let (id, size) = (BlobId::of(CHUNK), CHUNK.len() as u64);
    let mut groups = std::mem::take(&mut index.image.groups);
    for group in &mut groups {
        group.inline.truncate(100);
        group.buffers = vec![Buffer { size, chunks: vec![id] }];
    }
    let seed = |pair: &[_]| {
        index.image.groups = pair.to_vec();
        let json = String::from_utf8_lossy(&index.to_json()).replace(&id.to_string(), "#1");
        join(&[json.as_bytes(), CHUNK])
    };
    groups.chunks(2).map(seed).collect()
}

pub(crate) fn backup() -> Vec<Vec<u8>> {
    let head: Value = serde_json::from_slice(&released("Z.json")[0]).expect("a head");
    let packed = released(head["contents"].as_str().expect("a chunk's name"));
    let contents = zstd::decode_all(&packed[0][..]).expect("a chunk");
    let mut contents = serde_json::from_slice(&contents).expect("a list of contents");
    shorten(&mut contents);
    vec![join(&[contents.to_string().as_bytes(), CHUNK])]
}

/// Leaves two items of each list, and one chunk in the place of all.
fn shorten(value: &mut Value) {
    match value {
        Value::String(text) if BlobId::from_hex(text).is_some() => *value = json!("#1"),
        Value::Array(items) => {
            items.truncate(2);
            items.iter_mut().for_each(shorten);
        }
        Value::Object(fields) => fields.values_mut().for_each(shorten),
        _ => {}
    }
}

/// A notebook for each cell of two real ones.
pub(crate) fn notebook() -> Vec<Vec<u8>> {
    let old = include_str!("../../gateway/notebook/src/version_3.ipynb");
    let new = include_str!("../../gateway/notebook/src/version_3_upgraded.ipynb");
    let mut seeds = vec![join(&[old]), join(&[new])];
    for (file, list) in [(old, "/worksheets/0/cells"), (new, "/cells")] {
        let mut notebook = nbos_notebook::parse(file.as_bytes()).expect("a notebook");
        notebook["metadata"] = json!({});
        for cell in notebook
            .pointer(list)
            .and_then(Value::as_array)
            .cloned()
            .expect("cells")
        {
            *notebook.pointer_mut(list).expect("cells") = json!([cell]);
            seeds.push(join(&[notebook.to_string()]));
        }
    }
    seeds
}

/// The different files with this ending in the state directories of all releases.
fn released(ending: &str) -> Vec<Vec<u8>> {
    let releases = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../released")).expect("the releases");
    let mut files = Vec::new();
    for packed in releases
        .flatten()
        .flat_map(|it| File::open(it.path().join("state.tar.zst")))
    {
        let mut archive = tar::Archive::new(zstd::Decoder::new(packed).expect("a decoder"));
        for mut entry in archive.entries().expect("an archive").flatten() {
            if entry.path_bytes().ends_with(ending.as_bytes()) {
                let mut file = Vec::new();
                entry.read_to_end(&mut file).expect("a file");
                files.push(file);
            }
        }
    }
    assert!(!files.is_empty(), "no release has a file that ends with {ending}");
    files.sort();
    files.dedup();
    files
}
