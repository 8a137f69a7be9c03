//! A simulation's results as files: `sim.json`, and four charts in two formats each.

use std::fs;
use std::path::Path;

use nbos_sim::internal::{Rates, Traffic};
use nbos_sim::{Outcome, Report};
use serde::Serialize;

use super::error::Error;
use crate::chart::{Chart, Line, draw_both};
use crate::charts::{cumulative, linear};

/// One run, as `nbos sim` prints it.
#[derive(Debug, Serialize)]
pub(crate) struct Record<'a> {
    #[serde(flatten)]
    pub(crate) report: &'a Report,
    pub(crate) rates: Rates,
    pub(crate) traffic: Option<Traffic>,
}

/// Writes everything into a directory, which is made if need be. `active` is how many GPUs computed when.
pub fn write(dir: &Path, outcomes: &[Outcome], active: Vec<(f64, f64)>) -> Result<(), Error> {
    let reports: Vec<&Report> = outcomes.iter().map(|outcome| &outcome.report).collect();
    write_records(dir, &reports, outcomes, active)
}

pub(crate) fn write_records(
    dir: &Path,
    records: &[impl Serialize],
    outcomes: &[Outcome],
    active: Vec<(f64, f64)>,
) -> Result<(), Error> {
    let unwritable = |path: &Path, source| Error::Unwritable {
        path: path.to_owned(),
        source,
    };
    fs::create_dir_all(dir).map_err(|source| unwritable(dir, source))?;
    let json = serde_json::to_string_pretty(records).expect("invariant: numbers and texts are JSON");
    let path = dir.join("sim.json");
    fs::write(&path, json + "\n").map_err(|source| unwritable(&path, source))?;
    for (name, chart) in charts(outcomes, active) {
        draw_both(&chart, dir, name).map_err(|(path, why)| Error::Undrawable { path, why })?;
    }
    Ok(())
}

/// The first seed's lines; savings are means over all.
fn charts(outcomes: &[Outcome], active: Vec<(f64, f64)>) -> [(&'static str, Chart); 4] {
    let seed = outcomes.first().map_or(0, |outcome| outcome.report.seed);
    let first = || outcomes.iter().filter(|outcome| outcome.report.seed == seed);
    let lines = |points: fn(&Outcome) -> &Vec<(f64, f64)>| {
        let lines = first().map(|outcome| Line {
            name: outcome.report.policy.clone(),
            points: points(outcome).clone(),
        });
        lines.collect::<Vec<_>>()
    };
    let mut gpus = vec![Line {
        name: "active".to_owned(),
        points: active,
    }];
    gpus.extend(lines(|outcome| &outcome.curves.provisioned));
    // That is what is active.
    gpus.retain(|line| line.name != "oracle-gpu");
    let gpus = linear(
        "GPUs paid for, and GPUs that compute",
        ("time, h", 0.0),
        ("GPUs", 1.0),
        gpus,
    );
    let delay = cumulative("Ready until the code runs", "delay, s", lines(|it| &it.curves.delay));
    let completion = cumulative("Ready until reply", "completion, s", lines(|it| &it.curves.completion));
    let saving = linear(
        "What is saved, and who waits for it",
        ("cells that got their GPUs at once, %", 100.0),
        ("saving, % of the oracle's", 100.0),
        first().map(|it| savings(outcomes, &it.report.policy)).collect(),
    );
    [
        ("gpus", gpus),
        ("delay", delay),
        ("completion", completion),
        ("saving", saving),
    ]
}

/// One point: the means over all seeds.
fn savings(outcomes: &[Outcome], policy: &str) -> Line {
    let reports = outcomes
        .iter()
        .map(|outcome| &outcome.report)
        .filter(|report| report.policy == policy);
    let points = reports.filter_map(|report| Some((report.immediate_commit?, report.saved_pct_of_oracle?)));
    let (count, x, y) = points.fold((0.0, 0.0, 0.0), |sum, point| {
        (sum.0 + 1.0, sum.1 + point.0, sum.2 + point.1)
    });
    Line {
        name: policy.to_owned(),
        points: if count > 0.0 {
            vec![(x / count, y / count)]
        } else {
            vec![]
        },
    }
}
