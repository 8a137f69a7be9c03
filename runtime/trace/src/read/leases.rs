//! This system's own records, as `nbos usage --records` prints them: a row for each lease. A kernel is a session, and a lease is a cell.

use std::collections::{BTreeMap, BTreeSet};

use super::figure;
use super::grants::{Grant, sessions};
use super::moment::moment;
use super::rows::Rows;
use crate::error::Error;
use crate::session::Session;

pub(super) fn read(rows: Rows) -> Result<Vec<Session>, Error> {
    let [kernel, gpus, asked, began, ended] = rows.columns(["kernel", "gpus", "asked", "began", "ended"])?;
    // A lease that is in two joined files counts once.
    let mut kernels = BTreeMap::<String, BTreeSet<Grant>>::new();
    let path = rows.read(|row| {
        let began = moment("began", row, began)?.ok_or("began is missing")?;
        let grant = Grant {
            asked: moment("asked", row, asked)?.unwrap_or(began),
            began,
            ended: moment("ended", row, ended)?,
            gpus: figure::gpus("gpus", &row.figure(gpus))?,
        };
        if grant.ended.is_some_and(|ended| ended < began) {
            return Err("ended is before began".to_owned());
        }
        if row.text(kernel).is_empty() {
            return Err("kernel is missing".to_owned());
        }
        kernels.entry(row.text(kernel).to_owned()).or_default().insert(grant);
        Ok(())
    })?;
    sessions(path, kernels.into_values().map(Vec::from_iter).collect())
}
