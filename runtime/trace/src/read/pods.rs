//! The pod lists of Alibaba's GPU trace of 2023 (`openb_pod_list_*.csv`, cluster-trace-gpu-v2023 of alibaba/clusterdata): what each pod
//! asked for, and when it was created, scheduled and deleted, in seconds.
//!
//! A pod says nothing of whom it belongs to, so each is a session of its own, with one cell that runs from when the pod was scheduled to
//! its deletion. Pods that were never scheduled are left out, because their running time is unknown. Times count from the first creation.

use super::figure;
use super::rows::Rows;
use crate::error::Error;
use crate::session::{Cell, Session};
use crate::usage::Usage;

const MIB: f64 = 1_048_576.0;

pub(super) fn read(rows: Rows) -> Result<Vec<Session>, Error> {
    let needed = ["num_gpu", "creation_time", "deletion_time", "scheduled_time"];
    let [gpus, created, deleted, scheduled] = rows.columns(needed)?;
    let asked = ["cpu_milli", "memory_mib", "gpu_milli"];
    let [cpu, memory, share] = asked.map(|name| rows.columns([name]).ok().map(|[column]| (name, column)));
    let mut cells = Vec::new();
    let path = rows.read(|row| {
        let time = |name: &str, column| figure::time(name, &row.figure(column), "seconds", 1.0);
        let created = time("creation_time", created)?;
        if row.text(scheduled).is_empty() {
            return Ok(());
        }
        let (began, ended) = (time("scheduled_time", scheduled)?, time("deletion_time", deleted)?);
        let duration = ended
            .checked_sub(began)
            .ok_or_else(|| "deletion_time is before scheduled_time".to_owned())?;
        let gpus = figure::gpus("num_gpu", &row.figure(gpus))?;
        let number = |column: Option<(&str, usize)>| match column {
            Some((name, column)) => figure::optional(name, &row.figure(column)),
            None => Ok(None),
        };
        cells.push(Cell {
            gpus,
            submit: created,
            duration,
            usage: Usage {
                util: util(gpus, number(share)?)?,
                gpu_memory: None,
                memory: number(memory)?
                    .map(|mib| figure::bytes("memory_mib", mib, MIB))
                    .transpose()?,
                cpu_milli: number(cpu)?
                    .map(|milli| figure::cpu_milli("cpu_milli", milli, 1e-3))
                    .transpose()?,
            },
        });
        Ok(())
    })?;
    let first = cells.iter().map(|cell| cell.submit).min();
    let first = first.ok_or(Error::Empty { path })?;
    cells.iter_mut().for_each(|cell| cell.submit -= first);
    Ok(sessions(cells))
}

/// The share of a GPU that a pod asked for is the most it can make of it.
fn util(gpus: u32, milli: Option<f64>) -> Result<Option<u8>, String> {
    let share = milli.filter(|_| gpus > 0).map(|milli| milli / 10.0);
    share.map(|share| figure::percent("gpu_milli / 10", share)).transpose()
}

fn sessions(cells: Vec<Cell>) -> Vec<Session> {
    let each = cells.into_iter().enumerate();
    each.map(|(number, cell)| Session::of(number, vec![cell])).collect()
}
