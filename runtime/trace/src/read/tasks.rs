//! The task list of AdobeTrace's published preprocessing: a CSV with a header, `job_id,num_gpu,submit_time,…,duration,…`, times in
//! minutes, rows grouped by session. It has no column for the session: a submission earlier than the row before begins a new one.

use std::path::Path;

use super::figure;
use super::rows::Rows;
use super::source::Source;
use crate::error::Error;
use crate::session::{Cell, Session};
use crate::usage::Usage;

/// Reads a task list and divides it into sessions.
///
/// # Errors
/// [`Error`] names the file, and the line where there is one to blame.
pub fn read_tasks(path: &Path) -> Result<Vec<Session>, Error> {
    read(Rows::new(Source::open(path)?, &["submit_time"])?)
}

pub(super) fn read(rows: Rows) -> Result<Vec<Session>, Error> {
    let [gpus, submit, duration] = rows.columns(["num_gpu", "submit_time", "duration"])?;
    let (mut sessions, mut cells) = (Vec::new(), Vec::<Cell>::new());
    let path = rows.read(|row| {
        let cell = Cell {
            gpus: figure::gpus("num_gpu", &row.figure(gpus))?,
            submit: figure::time("submit_time", &row.figure(submit), "minutes", 60.0)?,
            duration: figure::time("duration", &row.figure(duration), "minutes", 60.0)?,
            usage: Usage::default(),
        };
        if cells.last().is_some_and(|last| cell.submit < last.submit) {
            sessions.push(Session::of(sessions.len(), std::mem::take(&mut cells)));
        }
        cells.push(cell);
        Ok(())
    })?;
    if !cells.is_empty() {
        sessions.push(Session::of(sessions.len(), cells));
    }
    match sessions.is_empty() {
        true => Err(Error::Empty { path }),
        false => Ok(sessions),
    }
}

#[cfg(test)]
#[path = "tasks_tests.rs"]
mod tests;
