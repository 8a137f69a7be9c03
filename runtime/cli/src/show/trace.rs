//! A trace: what it asks for, and how well a synthetic one resembles a recorded one.

use nbos_trace::{Check, Distribution, Summary};

use super::table::table;

/// What a trace asks for.
pub(crate) fn trace(summary: &Summary) -> String {
    let percentiles = |name: &str, of: &Distribution, show: fn(f64) -> String| {
        let figures = [of.p50, of.p90, of.p95, of.p99, of.p99_9, of.mean, of.max];
        let [p50, p90, p95, p99, p99_9, mean, max] = figures.map(|figure| figure.map_or_else(|| "-".to_owned(), show));
        [name.to_owned(), p50, p90, p95, p99, p99_9, mean, max]
    };
    let rows = [
        percentiles("cell runs", &summary.duration_s, time),
        percentiles("pause after it", &summary.pause_s, time),
        percentiles("from submission to submission", &summary.interval_s, time),
        percentiles("session is open", &summary.session_s, time),
        percentiles("cells of a session", &summary.session_cells, number),
        percentiles("GPUs of a cell", &summary.cell_gpus, number),
    ];
    format!(
        "{} sessions, {} of them idle, with {} cells in {}\n{:.0} GPU-hours active, {:.0} if every session reserved its GPUs\n\n{}",
        summary.sessions,
        summary.idle_sessions,
        summary.cells,
        time(summary.lasts_s),
        summary.active_gpu_hours,
        summary.reserved_gpu_hours,
        table(["", "P50", "P90", "P95", "P99", "P99.9", "MEAN", "MAX"], &rows)
    )
}

/// A synthetic trace beside what it should look like.
pub(crate) fn check(check: &Check) -> String {
    let rows: Vec<_> = check
        .findings
        .iter()
        .map(|finding| {
            [
                finding.figure.to_owned(),
                finding.measure.clone(),
                number(finding.wanted),
                number(finding.found),
                if finding.good { "" } else { "too far" }.to_owned(),
            ]
        })
        .collect();
    format!(
        "{}, seed {}: {} sessions with {} cells in 90 days\n\n{}",
        check.profile,
        check.seed,
        check.sessions,
        check.tasks,
        table(["FIGURE", "MEASURE", "TABLE", "MADE", ""], &rows)
    )
}

/// In the unit that people would use.
fn time(seconds: f64) -> String {
    match seconds {
        seconds if seconds < 120.0 => format!("{seconds:.0} s"),
        seconds if seconds < 7_200.0 => format!("{:.0} min", seconds / 60.0),
        seconds if seconds < 172_800.0 => format!("{:.1} h", seconds / 3_600.0),
        seconds => format!("{:.1} d", seconds / 86_400.0),
    }
}

fn number(figure: f64) -> String {
    match figure.fract() == 0.0 || figure.abs() >= 1_000.0 {
        true => format!("{figure:.0}"),
        false => format!("{figure:.2}"),
    }
}
