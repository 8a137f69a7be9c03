//! Points in time, as accounting has them.

use std::time::Duration;

use chrono::{DateTime, NaiveDateTime};

use super::figure::{self, short};
use super::rows::Row;

/// Forms in which day and month cannot be taken for each other. Spreadsheets leave the seconds out.
const FORMS: [&str; 8] = [
    "%F %T%.f",
    "%F %R",
    "%d %b %Y %T",
    "%d %b %Y %R",
    "%d.%m.%Y %T%.f",
    "%d.%m.%Y %R",
    "%Y/%m/%d %T%.f",
    "%Y/%m/%d %R",
];

/// Unix seconds from 1973 to 2096. A spreadsheet's serial days lie below, and milliseconds above.
const SECONDS: std::ops::Range<f64> = 1e8..4e9;

/// Since 1970, to the millisecond. A time without a zone counts as UTC: only differences matter. `None`: it has not happened.
pub(super) fn moment(name: &str, row: Row<'_>, column: usize) -> Result<Option<Duration>, String> {
    let text = row.figure(column);
    if ["", "Unknown", "None"]
        .iter()
        .any(|none| text.eq_ignore_ascii_case(none))
    {
        return Ok(None);
    }
    // `1.77E+09` has lost the digits that matter.
    let unix = text
        .parse()
        .ok()
        .filter(|_| text.find(['e', 'E']).is_none_or(|digits| digits > 10));
    match unix
        .or_else(|| dated(&text))
        .filter(|seconds| SECONDS.contains(seconds))
    {
        Some(seconds) => Ok(Some(Duration::from_millis((seconds * 1_000.0).round() as u64))),
        None => Err(format!(
            "{name} is `{}`, neither a time such as 2026-01-31T09:30:00 nor Unix seconds in full",
            short(&text)
        )),
    }
}

fn dated(text: &str) -> Option<f64> {
    let text = text.replacen('T', " ", 1);
    let local = FORMS
        .iter()
        .find_map(|form| NaiveDateTime::parse_from_str(&text, form).ok());
    let zoned = || Some(DateTime::parse_from_str(&text, "%F %T%.f%#z").ok()?.naive_utc());
    Some(local.or_else(zoned)?.and_utc().timestamp_millis() as f64 / 1_000.0)
}

/// Slurm's `[DD-][HH:]MM:SS`.
pub(super) fn elapsed(name: &str, text: &str) -> Result<Duration, String> {
    let (days, clock) = text.split_once('-').unwrap_or(("0", text));
    let parts: Option<Vec<u32>> = [days]
        .into_iter()
        .chain(clock.split(':'))
        .map(|part| part.parse().ok())
        .collect();
    let parts = match parts.as_deref() {
        Some(&[days, hours, minutes, seconds]) => [days, hours, minutes, seconds],
        Some(&[0, minutes, seconds]) => [0, 0, minutes, seconds],
        _ => return Err(format!("{name} is `{}`, not a time such as 1-02:30:00", short(text))),
    };
    let seconds = parts.into_iter().zip([86_400.0, 3_600.0, 60.0, 1.0]);
    figure::duration(name, seconds.map(|(part, unit)| f64::from(part) * unit).sum(), 1.0)
}
