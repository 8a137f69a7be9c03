//! Traces in files, whatever their form.

mod decimals;
mod events;
mod fields;
mod figure;
mod grants;
mod leases;
mod moment;
mod pods;
mod rows;
mod runtimes;
mod slurm;
mod source;
mod tasks;
mod workload;

use std::path::Path;

use self::rows::Rows;
use self::source::Source;
use crate::error::Error;
use crate::session::Session;

pub use self::tasks::read_tasks;

/// Reads a trace. What it holds tells its form, not its name:
///
/// | it begins with | form | sessions |
/// |---|---|---|
/// | `{"trace":"nbos"` | our own events, as [`Synth::write`](crate::Synth::write) writes them | as they are there |
/// | `{` | a workload of NotebookOS' dashboard | as they are there |
/// | a header with `submit_time` | AdobeTrace's task list | a submission earlier than the one before begins the next |
/// | a header with `creation_time` | pods of Alibaba's GPU trace of 2023 | each pod is one, of a single cell |
/// | a header with `runtime` | runtimes of Philly's jobs | made up, always the same way |
/// | a header with `began` | leases, as `nbos usage --records` prints them | each kernel is one |
/// | a header with `JobID` | Slurm's accounting | each job with GPUs is one on each of its nodes, of a single cell |
///
/// A table may have commas, semicolons, tabs or pipes between its columns, and a title above them. A file may be UTF-8 or UTF-16.
///
/// # Errors
/// [`Error`] names the file, the line where there is one to blame, and what is wrong with it. A line may have 1 MiB, a file 64 GiB, a
/// workload of the dashboard 1 GiB.
pub fn read(path: &Path) -> Result<Vec<Session>, Error> {
    let mut source = Source::open(path)?;
    let start = source.start()?;
    if start.starts_with(events::START) {
        return events::read(source);
    }
    if start.starts_with('{') {
        return workload::read(source);
    }
    let rows = Rows::new(
        source,
        &[
            "submit_time",
            "creation_time",
            "runtime",
            "began",
            "JobID",
            "JobIDRaw",
            "AllocTRES",
        ],
    )?;
    match () {
        () if rows.has("submit_time") => tasks::read(rows),
        () if rows.has("creation_time") => pods::read(rows),
        () if rows.has("runtime") => runtimes::read(rows),
        () if rows.has("began") => leases::read(rows),
        () if rows.has("JobID") || rows.has("JobIDRaw") || rows.has("AllocTRES") => slurm::read(rows),
        () => Err(rows.unknown()),
    }
}

#[cfg(test)]
#[path = "read_tests.rs"]
mod tests;
