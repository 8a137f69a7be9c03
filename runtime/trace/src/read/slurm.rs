//! Slurm's accounting, as `sacct --parsable2` prints it.
//!
//! A job with GPUs is a session of one cell on each of its nodes: Slurm knows when GPUs were held, not when they computed. Steps of jobs,
//! jobs without GPUs and jobs that never started are left out.

use std::collections::BTreeMap;
use std::time::Duration;

use super::figure::{self, MAX_GPUS, short};
use super::grants::{Grant, sessions};
use super::moment::{elapsed, moment};
use super::rows::{Row, Rows};
use crate::error::Error;
use crate::session::Session;

const NEEDED: &str = "JobID, Start, End and AllocTRES, as `sacct --allusers --allocations --duplicates --parsable2 --starttime now-30days \
                      --format JobID,Submit,Eligible,Start,End,ElapsedRaw,AllocTRES` prints them";

/// Users write these, and `sacct` does not escape the pipes in them; `--constraint 'a100|v100'` has one.
const FREE_TEXTS: [&str; 8] = [
    "JobName",
    "Constraints",
    "Comment",
    "AdminComment",
    "SystemComment",
    "Extra",
    "SubmitLine",
    "WorkDir",
];

/// More nodes than any job has.
const MAX_NODES: u32 = 20_000;

/// `sacct` prints local time, which goes back by so much when summer time ends.
const SUMMER: Duration = Duration::from_secs(3_600);

pub(super) fn read(mut rows: Rows) -> Result<Vec<Session>, Error> {
    let columns = Columns::of(&rows)?;
    rows.allow_pipes(&FREE_TEXTS, columns.all());
    // `sacct` lists a job for every period that it touches; a job that was requeued has the same id and another start.
    let mut jobs = BTreeMap::new();
    // `7.0` is the first step of job 7, unless a program has written all ids as numbers with a point.
    let mut has_plain_ids = false;
    let path = rows.read(|row| {
        let step = row.text(columns.id).split_once('.').map(|(_, step)| step);
        has_plain_ids |= step.is_none();
        if step.is_some_and(|step| has_plain_ids || step != "0") {
            return Ok(());
        }
        if let Some((job, nodes)) = columns.job(row)? {
            let cluster = columns.cluster.map_or("", |cluster| row.text(cluster));
            let key = (cluster.to_owned(), row.text(columns.id).to_owned(), job.began);
            let known = jobs.entry(key).or_insert((job, nodes));
            known.0.ended = known.0.ended.max(job.ended);
        }
        Ok(())
    })?;
    jobs.retain(|(_, id, _), _| !(has_plain_ids && id.contains('.')));
    let shares = jobs.into_values().flat_map(|(job, nodes)| {
        (0..nodes.min(job.gpus)).map(move |node| {
            let gpus = job.gpus / nodes + u32::from(node < job.gpus % nodes);
            vec![Grant { gpus, ..job }]
        })
    });
    sessions(path, shares.collect())
}

struct Columns {
    id: usize,
    start: usize,
    resources: usize,
    cluster: Option<usize>,
    nodes: Option<usize>,
    submit: Option<usize>,
    eligible: Option<usize>,
    end: Option<usize>,
    elapsed: Option<usize>,
    seconds: Option<usize>,
}

impl Columns {
    fn of(rows: &Rows) -> Result<Self, Error> {
        let any = |names: &[&str]| names.iter().find_map(|name| rows.column(name));
        let needed = |names: &[&'static str]| any(names).ok_or_else(|| rows.lacks(names[0], NEEDED.to_owned()));
        needed(&["End", "ElapsedRaw", "Elapsed"])?;
        Ok(Self {
            id: needed(&["JobID", "JobIDRaw"])?,
            start: needed(&["Start"])?,
            resources: needed(&["AllocTRES", "AllocGRES", "ReqTRES"])?,
            cluster: rows.column("Cluster"),
            nodes: any(&["NNodes", "AllocNodes"]),
            submit: rows.column("Submit"),
            eligible: rows.column("Eligible"),
            end: rows.column("End"),
            elapsed: rows.column("Elapsed"),
            seconds: rows.column("ElapsedRaw"),
        })
    }

    fn all(&self) -> impl Iterator<Item = usize> {
        let Self {
            id,
            start,
            resources,
            cluster,
            nodes,
            submit,
            eligible,
            end,
            elapsed,
            seconds,
        } = *self;
        let optional = [cluster, nodes, submit, eligible, end, elapsed, seconds];
        [id, start, resources].into_iter().chain(optional.into_iter().flatten())
    }

    /// A job with all its GPUs, and the number of its nodes. `None` for a row that is left out.
    fn job(&self, row: Row<'_>) -> Result<Option<(Grant, u32)>, String> {
        let (gpus, nodes) = resources(row.text(self.resources))?;
        let time = |name, column: Option<usize>| column.map_or(Ok(None), |column| moment(name, row, column));
        let Some(began) = time("Start", Some(self.start))?.filter(|_| gpus > 0) else {
            return Ok(None);
        };
        let nodes = match (nodes, self.nodes) {
            (Some(nodes), _) => nodes,
            (None, Some(column)) => count("NNodes", &row.figure(column))?,
            (None, None) => 1,
        };
        if !(1..=MAX_NODES).contains(&nodes) || gpus.div_ceil(nodes) > MAX_GPUS {
            return Err(format!("{gpus} GPUs on {nodes} nodes are out of range"));
        }
        let filled = |column: Option<usize>| column.filter(|column| !row.text(*column).is_empty());
        // What has elapsed is also right for a job that runs still, was suspended, or ran while the clocks were changed.
        let ended = match (filled(self.seconds), filled(self.elapsed)) {
            (Some(column), _) => Some(began + figure::time("ElapsedRaw", &row.figure(column), "seconds", 1.0)?),
            (None, Some(column)) => Some(began + elapsed("Elapsed", row.text(column))?),
            (None, None) => time("End", self.end)?.map(|end| if end < began { end + SUMMER } else { end }),
        };
        if ended.is_some_and(|ended| ended < began) {
            return Err("End is before Start".to_owned());
        }
        // A job that waits for another job asks for its GPUs when it becomes eligible.
        let asked = time("Eligible", self.eligible)?.max(time("Submit", self.submit)?);
        let asked = asked.map_or(began, |asked| asked.min(began));
        Ok((ended != Some(began)).then_some((
            Grant {
                asked,
                began,
                ended,
                gpus,
            },
            nodes,
        )))
    }
}

/// GPUs and nodes of `cpu=8,gres/gpu:a100=2,gres/gpu=2,node=1`, or of the older `gpu:a100:2`. GPUs of a type are part of the total where
/// that is given; `gres/gpumem` and `gres/gpuutil` are no GPUs.
fn resources(text: &str) -> Result<(u32, Option<u32>), String> {
    let (mut total, mut typed, mut nodes) = (None, 0_u32, None);
    for item in text.to_ascii_lowercase().split(',') {
        let Some((name, number)) = item.split_once('=').or_else(|| item.rsplit_once(':')) else {
            continue;
        };
        match name.trim().trim_start_matches("gres/") {
            "gpu" => total = Some(count(name, number)?),
            "node" => nodes = Some(count(name, number)?),
            kind if kind.starts_with("gpu:") => typed = typed.saturating_add(count(name, number)?),
            _ => {}
        }
    }
    Ok((total.unwrap_or(typed), nodes))
}

/// Without `--noconvert`, 1024 may be printed as `1K`.
fn count(name: &str, text: &str) -> Result<u32, String> {
    let number = match text.strip_suffix(['k', 'K']) {
        Some(number) => number.parse::<f64>().map(|number| (number * 1_024.0).round()),
        None => text.parse(),
    };
    number
        .ok()
        .and_then(figure::whole)
        .ok_or_else(|| format!("{} is `{}`, not a count", short(name), short(text)))
}
