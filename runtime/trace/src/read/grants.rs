//! Sessions from accounting, which says in any order when GPUs were asked for, granted and given back.

use std::path::PathBuf;
use std::time::Duration;

use crate::error::Error;
use crate::session::{Cell, Session};
use crate::usage::Usage;

/// GPUs of one host for a while. Times count from 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Grant {
    pub(super) asked: Duration,
    pub(super) began: Duration,
    /// `None`: it went on when the file was written, and counts until the last time in the file.
    pub(super) ended: Option<Duration>,
    pub(super) gpus: u32,
}

/// A session for each list, in the order in which they open; times count from the first request. How long a request waited is left out,
/// because a simulation finds that anew.
pub(super) fn sessions(path: PathBuf, mut lists: Vec<Vec<Grant>>) -> Result<Vec<Session>, Error> {
    lists.iter_mut().for_each(|list| list.sort_unstable());
    lists.sort_unstable();
    let all = || lists.iter().flatten();
    let first = all().map(|grant| grant.asked).min().ok_or(Error::Empty { path })?;
    let last = all()
        .map(|grant| grant.ended.unwrap_or(grant.began))
        .fold(first, Duration::max);
    let cell = |grant: &Grant| Cell {
        gpus: grant.gpus,
        submit: grant.asked - first,
        duration: grant.ended.unwrap_or(last).saturating_sub(grant.began),
        usage: Usage::default(),
    };
    let each = lists.iter().enumerate();
    Ok(each
        .map(|(number, list)| Session::of(number, list.iter().map(cell).collect()))
        .collect())
}
