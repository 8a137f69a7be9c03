//! `nbos sim --replay`: a journal of `nbos load --journal`, run through the policy again.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;

use nbos_sim::{Count, Replay};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::error::Error;

/// What came of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replayed {
    pub steps: Count,
    pub orders: Count,
    /// `None` when there is none.
    pub first_difference: Option<Difference>,
}

/// A step at which the policy orders something else than it did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// Of the file, from 1.
    pub line: u64,
    /// What it heard, and what it orders now. What it ordered then is known by its fingerprint alone.
    pub event: String,
    pub orders: String,
}

/// Runs the policy over a journal.
///
/// # Errors
/// [`Error::Unreadable`], or [`Error::Journal`] with the first line that is none of a journal.
pub fn replay(path: &Path) -> Result<Replayed, Error> {
    let unreadable = |source| Error::Unreadable {
        path: path.to_owned(),
        source,
    };
    let lines = BufReader::new(File::open(path).map_err(unreadable)?);
    run(lines).map_err(|(line, why)| Error::Journal {
        path: path.to_owned(),
        line,
        why,
    })
}

/// Line and reason of an error.
fn run(lines: impl BufRead) -> Result<Replayed, (u64, String)> {
    let mut lines = lines
        .lines()
        .zip(1..)
        .map(|(text, line)| (text.map_err(|error| error.to_string()), line));
    let (header, _) = lines.next().ok_or_else(|| (1, "the file is empty".to_owned()))?;
    let header = header
        .and_then(|text| parsed(&text))
        .map_err(|why| (1, format!("not the beginning of a journal: {why}")))?;
    let mut replay = Replay::new(&header);
    let (mut before, mut first_difference) = (0, None);
    for (text, line) in lines {
        let entry = text.and_then(|text| parsed(&text));
        let entry: nbos_policy::Entry = entry.map_err(|why| (line, format!("not a step: {why}")))?;
        if entry.now < before {
            return Err((line, "earlier than the step before".to_owned()));
        }
        before = entry.now;
        if let Err(orders) = replay.step(&entry)
            && first_difference.is_none()
        {
            first_difference = Some(Difference {
                line,
                event: format!("{:?}", entry.event),
                orders: format!("{orders:?}"),
            });
        }
    }
    match replay.steps().all {
        0 => Err((2, "the journal has no steps".to_owned())),
        _ => Ok(Replayed {
            steps: replay.steps(),
            orders: replay.orders(),
            first_difference,
        }),
    }
}

fn parsed<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    serde_json::from_str(text).map_err(|error| {
        let text = error.to_string();
        // It counts lines too, and there is only one.
        let end = text.rfind(" at line ").unwrap_or(text.len());
        text[..end].to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Of a cluster without hosts: nothing is ordered there.
    const HEADER: &str = r#"{"bounds":{"min":0,"max":0,"replicas":0,"gpus":2,"start_within":360000000},"options":{"full":8000,"cool_down":0,"host_start":15000000,"moves":8,"max_subscription":7.0}}"#;

    fn tick(now: u64, chain: u64) -> String {
        format!(r#"{{"now":{now},"event":"Tick","chain":{chain}}}"#)
    }

    fn run_lines(lines: &[&str]) -> Result<Replayed, (u64, String)> {
        run(lines.join("\n").as_bytes())
    }

    #[test]
    fn steps_that_order_the_same_are_counted() {
        let first = nbos_policy::fingerprint(0, &[]);
        let second = nbos_policy::fingerprint(first, &[]);
        let replayed = run_lines(&[HEADER, &tick(5, first), &tick(6, second)]).unwrap();
        assert_eq!(
            (replayed.steps, replayed.first_difference),
            (Count { same: 2, all: 2 }, None)
        );
        let replayed = run_lines(&[HEADER, &tick(5, first), &tick(6, second ^ 1)]).unwrap();
        assert_eq!(replayed.steps, Count { same: 1, all: 2 });
        assert_eq!(replayed.first_difference.map(|difference| difference.line), Some(3));
    }

    #[test]
    fn what_is_no_journal_is_told_with_its_line() {
        let tick = |now| tick(now, 0);
        for (lines, line, why) in [
            (vec![], 1, "the file is empty"),
            (
                vec!["num_gpu,submit_time"],
                1,
                "not the beginning of a journal: expected",
            ),
            (vec!["{}"], 1, "not the beginning of a journal: missing field `bounds`"),
            (vec![HEADER], 2, "the journal has no steps"),
            (
                vec![HEADER, &tick(1), "{\"now\":2,"],
                3,
                "not a step: EOF while parsing",
            ),
            (vec![HEADER, &tick(2), &tick(1)], 3, "earlier than the step before"),
        ] {
            let error = run_lines(&lines).unwrap_err();
            assert!(error.0 == line && error.1.starts_with(why), "{lines:?}: {error:?}");
        }
    }
}
