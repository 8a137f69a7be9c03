//! A simulation's results as files: `sim.json`, and four charts in two formats each.

use std::fs;
use std::path::Path;

use nbos_sim::{Outcome, Report};

use super::error::Error;
use crate::chart::{Axis, Chart, Line, Scale, draw_both};

/// Writes everything into a directory, which is made if need be. `active` is how many GPUs computed when.
pub fn write(dir: &Path, outcomes: &[Outcome], active: Vec<(f64, f64)>) -> Result<(), Error> {
    let unwritable = |path: &Path, source| Error::Unwritable {
        path: path.to_owned(),
        source,
    };
    fs::create_dir_all(dir).map_err(|source| unwritable(dir, source))?;
    let reports: Vec<&Report> = outcomes.iter().map(|outcome| &outcome.report).collect();
    let json = serde_json::to_string_pretty(&reports).expect("invariant: numbers and texts are JSON");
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
    let axis = |name: &str, scale, at_least| Axis {
        name: name.to_owned(),
        scale,
        at_least,
    };
    let cumulative = |title: &str, name: &str, lines| Chart {
        title: title.to_owned(),
        x: axis(name, Scale::Logarithmic, 0.01),
        y: axis("share of cells", Scale::Linear, 1.0),
        lines,
    };
    let mut gpus = vec![Line {
        name: "active".to_owned(),
        points: active,
    }];
    gpus.extend(lines(|outcome| &outcome.curves.provisioned));
    // That is what is active.
    gpus.retain(|line| line.name != "oracle-gpu");
    [
        (
            "gpus",
            Chart {
                title: "GPUs paid for, and GPUs that compute".to_owned(),
                x: axis("time, h", Scale::Linear, 0.0),
                y: axis("GPUs", Scale::Linear, 1.0),
                lines: gpus,
            },
        ),
        (
            "delay",
            cumulative(
                "Ready until the code runs",
                "delay, s",
                lines(|outcome| &outcome.curves.delay),
            ),
        ),
        (
            "completion",
            cumulative(
                "Ready until reply",
                "completion, s",
                lines(|outcome| &outcome.curves.completion),
            ),
        ),
        (
            "saving",
            Chart {
                title: "What is saved, and who waits for it".to_owned(),
                x: axis("cells that got their GPUs at once, %", Scale::Linear, 100.0),
                y: axis("saving, % of the oracle's", Scale::Linear, 100.0),
                lines: first()
                    .map(|outcome| savings(outcomes, &outcome.report.policy))
                    .collect(),
            },
        ),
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
