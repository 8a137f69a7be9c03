//! The fuzzer's targets without the fuzzer: their seeds, and inputs that once broke a parser.

mod input;
mod seeds;
mod targets;

use nbos_objects::{BlobId, MAX_CHUNK};
use serde_json::{Value, json};

use crate::input::join;
use crate::targets::{TARGETS, Target};

#[test]
fn every_target_accepts_its_seeds_and_refuses_garbage() {
    for target in TARGETS {
        let (name, seeds) = (target.name, (target.seeds)());
        assert!(!seeds.is_empty() && !target.accepts(&join(&["garbage"])), "{name}");
        for seed in seeds {
            assert!(target.accepts(&seed), "{name}: {}", seed.escape_ascii());
        }
    }
}

#[test]
fn a_log_with_an_index_that_has_no_successor_is_refused() {
    let accepts = |index: u64| {
        let blank_entry = [&b"\x01\x01g"[..], &[0; 24], &index.to_le_bytes(), &[0]].concat();
        Target::named("log").accepts(&join(&[blank_entry]))
    };
    assert_eq!([u64::MAX - 1, u64::MAX].map(accepts), [true, false]);
}

#[test]
fn the_memory_that_a_process_claims_can_be_added_up() {
    let group = json!({"key": "a", "names": ["a"], "rank": 3, "size": 0, "about": format!("\n{}", u64::MAX)});
    let delta = json!({"t": "delta", "groups": [group, group], "deleted": [], "pinned": [], "execution_count": 1});
    assert!(Target::named("side").accepts(&join(&[delta.to_string()])));
}

#[test]
fn a_wrong_chunk_of_a_backup_is_not_unpacked_into_memory() {
    let (dir, id) = (tempfile::tempdir().unwrap(), BlobId::of(b"contents"));
    let half_a_gibibyte = zstd::bulk::compress(&vec![0; 1 << 20], 1).unwrap().repeat(512);
    let files = [targets::head(id), (targets::chunk_key(id), half_a_gibibyte)];
    assert_eq!(targets::verify(dir.path(), &files), None);
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let peak_kib = status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1);
    assert!(peak_kib.unwrap().parse::<u64>().unwrap() < 400 << 10, "{peak_kib:?}");
}

#[test]
fn the_list_of_a_backup_may_be_larger_than_a_chunk() {
    let mut input = seeds::backup().remove(0);
    let at = input.iter().position(|byte| *byte == b'{').unwrap();
    input.splice(at..at, vec![b' '; MAX_CHUNK as usize]);
    assert!(Target::named("backup").accepts(&input));
}

/// Opens and saves a notebook with this bundle in an output, and says whether the file has the same bundle.
fn keeps(bundle: &str) -> bool {
    let cell = format!(r#"{{"cell_type":"code","outputs":[{{"output_type":"display_data","data":{bundle}}}]}}"#);
    let file = format!(r#"{{"nbformat":4,"cells":[{cell}]}}"#);
    assert!(Target::named("notebook").accepts(&join(&[&file])), "{bundle}");
    let saved = nbos_notebook::write(&nbos_notebook::read(file.as_bytes()).expect("a notebook")).expect("a file");
    String::from_utf8_lossy(&saved)
        .replace([' ', '\n'], "")
        .contains(bundle)
}

#[test]
fn numbers_in_a_notebook_are_not_joined_like_lines() {
    assert!(keeps(r#"{"a/b":[0.30000000000000004,1e-07]}"#));
    assert!(keeps(r#"{"a/b":[NaN,18446744073709551616],"text/plain":NaN}"#));
}

#[test]
fn keys_and_texts_in_a_notebook_do_not_become_numbers() {
    assert!(keeps("{\"\u{f8ff}number:NaN\":\"\u{f8ff}number:1\"}"));
    assert!(nbos_notebook::parse(b"{NaN : 1}").is_err());
}

#[test]
fn a_notebook_opens_with_the_deepest_output_that_a_message_can_have() {
    let (open, close) = (r#"{"a":[1.5,"]\"",null,{},"#.repeat(62), r#"],"b":true}"#.repeat(62));
    let bundle = format!(r#"{{"application/json":{open}-1{close}}}"#);
    assert!(serde_json::from_str::<Value>(&format!(r#"{{"data":{bundle}}}"#)).is_ok());
    assert!(keeps(&bundle));
}

#[test]
fn a_notebook_that_is_too_deep_to_be_opened_is_not_written() {
    let nested = |levels| nbos_notebook::parse(["[", "]"].map(|it| it.repeat(levels)).concat().as_bytes());
    assert!(nested(257).is_err() && nested(100_000).is_err());
    let deepest = nested(256).unwrap();
    assert!(nbos_notebook::write(&deepest).is_ok());
    assert!(nbos_notebook::write(&json!([deepest])).is_err());
}
