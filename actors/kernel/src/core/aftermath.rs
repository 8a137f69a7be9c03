//! The sentences about the session in the error of a cut cell: which variables it has now, how to go on, and which files are safe.

use nbos_protocol::JupyterMessage;
use nbos_protocol::time::iso8601;

use super::Log;
use crate::core::saves::MOST_RESUMES;
use crate::state::{Paths, Record, SavePoint, Stale, Written};

/// The sentences about the running cell, which is being cut.
pub(super) fn describe(loss: Option<String>, log: &Log) -> String {
    let point = log.newest_record(|point: &SavePoint| &point.msg_id);
    let written = log.newest_record(|written: &Written| &written.msg_id);
    let state = log.state();
    let sentence = match (&point, loss) {
        (_, Some(loss)) => loss,
        (None, _) if Stale::of(state).is_some() => {
            "the cell was not run again; some variables are older than it, and the next cell names them".to_owned()
        }
        _ => variables(point.as_ref()),
    };
    sentence + &written.as_ref().map(files).unwrap_or_default()
}

/// The log takes the end of a cut cell only if its reply names the cell's newest save point.
pub(super) fn name_save_point(reply: &mut JupyterMessage, log: &Log) {
    if let Some(point) = log.newest_record(|point: &SavePoint| &point.msg_id) {
        point.name_in(reply);
    }
}

fn variables(point: Option<&SavePoint>) -> String {
    let Some(point) = point else {
        return "all variables are still there, as they were before the cell, which was not run again".to_owned();
    };
    let time = iso8601(point.at);
    let time = time.get(11..19).unwrap_or(&time);
    let way_on = match &point.rest {
        None => format!("`%resume` cannot go on from there, because {}", point.obstacle),
        Some(_) if point.resumes >= MOST_RESUMES => {
            format!("the cell has gone on by itself {MOST_RESUMES} times; run `%resume` to go on once more")
        }
        Some(_) => "run `%resume` to go on from there".to_owned(),
    };
    format!(
        "the session is at the cell's save point {} ({time} UTC); {way_on}",
        point.place
    )
}

fn files(written: &Written) -> String {
    let (saved, unsaved) = (list(&written.saved), list(&written.unsaved));
    format!(
        ". Files that were saved: {saved}. Files on {} that were not saved: {unsaved}; those of the last seconds are in neither list",
        written.host
    )
}

fn list(paths: &Paths) -> String {
    let named: Vec<String> = paths.named.iter().map(|path| format!("'{path}'")).collect();
    match paths.count.saturating_sub(named.len()) {
        0 if named.is_empty() => "none that is known".to_owned(),
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}
