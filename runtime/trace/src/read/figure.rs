//! Figures as files have them. Everything is checked, and in whole units, so that nothing depends on how fractions were rounded.

use std::time::Duration;

/// Ten years: what is later is a mistake in the file, and must not overflow anything.
const MAX_SECONDS: f64 = 10.0 * 366.0 * 86_400.0;

/// More GPUs than any host has.
pub(super) const MAX_GPUS: u32 = 1_024;

/// More memory than any host has: 1 PiB.
const MAX_BYTES: f64 = (1_u64 << 50) as f64;

/// More CPUs than any host has.
const MAX_CPUS: f64 = 1e6;

pub(super) fn gpus(name: &str, text: &str) -> Result<u32, String> {
    let gpus = text.parse().ok().and_then(whole).filter(|gpus| *gpus <= MAX_GPUS);
    gpus.ok_or_else(|| format!("{name} is `{}`, not a number from 0 to {MAX_GPUS}", short(text)))
}

/// Spreadsheets and pandas write `1.0` for 1.
pub(super) fn whole(number: f64) -> Option<u32> {
    (f64::from(number as u32) == number).then_some(number as u32)
}

/// A time, given in units of so many seconds that are called `unit`.
pub(super) fn time(name: &str, text: &str, unit: &str, seconds: f64) -> Result<Duration, String> {
    let number: f64 = text
        .parse()
        .map_err(|_| format!("{name} is `{}`, not a number of {unit}", short(text)))?;
    duration(name, number, seconds)
}

/// So many units of so many seconds, to the millisecond.
pub(super) fn duration(name: &str, number: f64, seconds: f64) -> Result<Duration, String> {
    if number < 0.0 {
        return Err(format!("{name} is negative: {}", shown(number)));
    }
    match (0.0..=MAX_SECONDS).contains(&(number * seconds)) {
        true => Ok(Duration::from_millis((number * seconds * 1_000.0).round() as u64)),
        false => Err(format!("{name} is out of range: {}", shown(number))),
    }
}

/// So many units of so many bytes.
pub(super) fn bytes(name: &str, number: f64, unit: f64) -> Result<u64, String> {
    match (0.0..=MAX_BYTES).contains(&(number * unit)) {
        true => Ok((number * unit).round() as u64),
        false => Err(format!("{name} is out of range: {}", shown(number))),
    }
}

/// Thousandths of a CPU, from units of so many CPUs.
pub(super) fn cpu_milli(name: &str, number: f64, unit: f64) -> Result<u32, String> {
    match (0.0..=MAX_CPUS).contains(&(number * unit)) {
        true => Ok((number * unit * 1_000.0).round() as u32),
        false => Err(format!("{name} is out of range: {}", shown(number))),
    }
}

pub(super) fn percent(name: &str, number: f64) -> Result<u8, String> {
    match (0.0..=100.0).contains(&number) {
        true => Ok(number.round() as u8),
        false => Err(format!("{name} is {}, not a number from 0 to 100", shown(number))),
    }
}

/// A number that may be left out.
pub(super) fn optional(name: &str, text: &str) -> Result<Option<f64>, String> {
    match text {
        "" => Ok(None),
        text => {
            let number = text.parse();
            number
                .map(Some)
                .map_err(|_| format!("{name} is `{}`, not a number", short(text)))
        }
    }
}

/// What is wrong with a JSON text, without the place: our errors begin with it.
pub(super) fn json(error: &serde_json::Error) -> String {
    let text = error.to_string();
    match text.rfind(" at line ") {
        Some(end) => text[..end].to_owned(),
        None => text,
    }
}

/// As short as it can be: some have three hundred digits.
fn shown(number: f64) -> String {
    match number.abs() >= 1e15 {
        true => format!("{number:e}"),
        false => number.to_string(),
    }
}

/// Enough of it to find it again.
pub(super) fn short(text: &str) -> String {
    match text.char_indices().nth(40) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}
