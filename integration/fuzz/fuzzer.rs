//! The program that `run` starts. With `NBTEST_SEEDS` it writes the seeds into that directory, and otherwise it fuzzes `NBTEST_TARGET`.

#![no_main]

mod input;
mod seeds;
mod targets;

use std::hash::{DefaultHasher, Hasher};
use std::path::Path;
use std::sync::LazyLock;
use std::{env, fs, process};

use libfuzzer_sys::{fuzz_mutator, fuzz_target, fuzzer_mutate};
use serde_json::Value;

use crate::input::{Input, join};
use crate::targets::{TARGETS, Target};

/// Changes of single bytes seldom make these values.
const ODD: &str = r#"null true 0 -0 -1 4.0 1e5 1e999 NaN -Infinity 4194304 4294967296 18446744073709551615 18446744073709551616
    "" "\r\n" "\u2028" "\ud83d" "\\" "\uf8ffnumber:1" "\n18446744073709551615" [] {} [[]] [1e5,"a"] {"a":{"text/a":"b"}}"#;

static TARGET: LazyLock<Target> = LazyLock::new(|| Target::named(&env::var("NBTEST_TARGET").unwrap_or_default()));

fuzz_target!(init: write_seeds(), |input: &[u8]| {
    TARGET.accepts(input);
});

fuzz_mutator!(|data: &mut [u8], size: usize, most: usize, seed: u32| {
    match mutate(&data[..size], seed).filter(|new| new.len() <= most) {
        Some(new) => {
            data[..new.len()].copy_from_slice(&new);
            new.len()
        }
        None => fuzzer_mutate(data, size, most),
    }
});

fn write_seeds() {
    let Some(corpus) = env::var_os("NBTEST_SEEDS") else {
        return;
    };
    for target in TARGETS {
        let dir = Path::new(&corpus).join(target.name);
        fs::create_dir_all(&dir).expect("a directory");
        for (number, seed) in (target.seeds)().iter().enumerate() {
            fs::write(dir.join(format!("seed-{number}")), seed).expect("room for a file");
        }
    }
    process::exit(0);
}

/// Draws new damage, or replaces a value in a first part of JSON. None leaves the change to libFuzzer.
fn mutate(input: &[u8], seed: u32) -> Option<Vec<u8>> {
    let mut random = DefaultHasher::new();
    let mut below = |end: usize| {
        random.write_u32(seed);
        random.finish() as usize % end
    };
    let mut parts = Input::split(input)?.parts;
    match below(16) {
        0 => return Some([(0..below(8)).map(|_| below(256) as u8).collect(), join(&parts)].concat()),
        1..6 => {}
        _ => return None,
    }
    let mut root: Value = serde_json::from_slice(parts[0]).ok()?;
    let odd: Vec<&str> = ODD.split_whitespace().collect();
    let new = match below(8) {
        0 => ["[", "]"].map(|it| it.repeat(seed as usize % 300)).concat(),
        1 | 2 => pick(&mut root, &mut below)?.to_string(),
        _ => odd[below(odd.len())].to_owned(),
    };
    *pick(&mut root, &mut below)? = "<new>".into();
    let text = root.to_string().replace("\"<new>\"", &new);
    parts[0] = text.as_bytes();
    Some(join(&parts))
}

/// A random value inside this one.
fn pick<'a>(value: &'a mut Value, below: &mut impl FnMut(usize) -> usize) -> Option<&'a mut Value> {
    let inner: Vec<&mut Value> = match value {
        Value::Array(items) => items.iter_mut().collect(),
        Value::Object(fields) => fields.values_mut().collect(),
        _ => return None,
    };
    let is_nested = |it: &Value| it.get(0).is_some() || it.as_object().is_some_and(|it| !it.is_empty());
    let goes_deeper = below(4) > 0 && inner.iter().any(|it| is_nested(it));
    let inner: Vec<_> = inner.into_iter().filter(|it| !goes_deeper || is_nested(it)).collect();
    let at = below(inner.len().max(1));
    let picked = inner.into_iter().nth(at)?;
    if goes_deeper { pick(picked, below) } else { Some(picked) }
}
