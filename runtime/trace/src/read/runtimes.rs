//! A list of runtimes in seconds, such as that of the jobs of Microsoft's Philly (`philly_runtime.csv` in cluster-trace-gpu-v2020 of
//! alibaba/clusterdata): a column `runtime`, sorted, and nothing else.
//!
//! When the jobs ran, for whom and on how many GPUs is made up, always in the same way: the list is shuffled, and its runtimes are dealt out to the
//! sessions of a synthetic trace of the coarse profile, which keep their openings, sizes and pauses. Each session's later cells
//! move, so that they follow each other as they did.

use std::time::Duration;

use super::figure;
use super::rows::Rows;
use crate::error::Error;
use crate::random::Random;
use crate::session::{Cell, Session};
use crate::synth::{Options, Profile, synth};

/// The jobs of Philly's trace are from 75 days of 2017.
const DAYS: u32 = 75;
/// About what sessions of the coarse profile have on average.
const CELLS_OF_SESSION: usize = 80;

pub(super) fn read(rows: Rows) -> Result<Vec<Session>, Error> {
    let [runtime] = rows.columns(["runtime"])?;
    let mut runtimes = Vec::new();
    let path = rows.read(|row| {
        runtimes.push(figure::time("runtime", &row.figure(runtime), "seconds", 1.0)?);
        Ok(())
    })?;
    match runtimes.is_empty() {
        true => Err(Error::Empty { path }),
        false => Ok(dealt(runtimes)),
    }
}

fn dealt(mut runtimes: Vec<Duration>) -> Vec<Session> {
    Random::new(0).shuffle(&mut runtimes);
    let mut runtimes = runtimes.into_iter().peekable();
    let mut dealt = Vec::new();
    // What is made up does not change from one reading to the next. A second trace takes what the first had no cells for.
    for seed in 0.. {
        if runtimes.peek().is_none() {
            break;
        }
        let made = synth(Options {
            profile: Profile::AdobeCoarse,
            sessions: u32::try_from(runtimes.len().div_ceil(CELLS_OF_SESSION)).unwrap_or(u32::MAX),
            days: DAYS,
            seed,
        });
        dealt.extend(made.sessions().map(|session| follow(&session.cells, &mut runtimes)));
    }
    dealt.retain(|cells| !cells.is_empty());
    dealt.sort_by_key(|cells| cells.first().map(|cell| cell.submit));
    let each = dealt.into_iter().enumerate();
    each.map(|(number, cells)| Session::of(number, cells)).collect()
}

/// The same cells with other durations, and the same pauses between them.
fn follow(cells: &[Cell], runtimes: &mut impl Iterator<Item = Duration>) -> Vec<Cell> {
    let (mut clock, mut ended) = (None, None);
    let mut changed = Vec::new();
    for (cell, duration) in cells.iter().zip(runtimes) {
        let pause = ended.map_or(Duration::ZERO, |ended| cell.submit.saturating_sub(ended));
        let submit = clock.map_or(cell.submit, |clock: Duration| clock + pause);
        changed.push(Cell {
            submit,
            duration,
            ..*cell
        });
        (clock, ended) = (Some(submit + duration), Some(cell.submit + cell.duration));
    }
    changed
}
