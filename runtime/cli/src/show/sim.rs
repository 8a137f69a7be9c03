//! What came of simulations.

use indicatif::{ProgressBar, ProgressStyle};
use nbos_sim::Report;
use nbos_sim::internal::{Rates, UNCONFIRMED};

use super::table::table;
use crate::sim::{Difference, Replayed};

/// A bar of runs on standard error; nothing where that is no terminal.
pub(crate) fn runs(count: usize) -> ProgressBar {
    let style = ProgressStyle::with_template("{spinner} {bar:40} {pos}/{len} runs  {elapsed}");
    ProgressBar::new(count as u64).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}

/// A line for each policy with its means over the seeds, and what they were found with. Reports of a policy follow each other.
pub(crate) fn simulation(reports: &[&Report], rates: Rates, limited: usize) -> String {
    let policies: Vec<&[&Report]> = reports.chunk_by(|one, other| one.policy == other.policy).collect();
    let Some(first) = reports.first() else {
        return String::new();
    };
    let rows: Vec<[String; 12]> = policies.iter().map(|seeds| row(seeds)).collect();
    let header = [
        "POLICY",
        "GPU-HOURS",
        "SAVED",
        "AT ONCE",
        "SAME HOST",
        "MOVES",
        "DELAY MEAN",
        "P50",
        "P95",
        "P99",
        "COMPLETION P50",
        "MARGIN",
    ];
    let seeds = policies.first().map_or(0, |seeds| seeds.len());
    let mut text = format!(
        "{} cells of {} sessions, {:.1} h from minute {}: {:.1} GPU-hours active. Means over {seeds} seed{}, at most {} hosts.\n\n",
        first.cells,
        first.sessions,
        first.hours,
        first.window_start_min,
        first.gpu_hours.active,
        if seeds == 1 { "" } else { "s" },
        first.hosts_max,
    );
    text += &table(header, &rows);
    text += "\nGPU-hours: of whole hosts until the last cell ended. Saved: of what oracle-host saves against reservation; who lets \
             cells wait can get above 100 %. Delay: ready until the \
             code runs.\n";
    if reports.iter().any(|report| report.policy == "fractional") {
        text += "fractional shares GPUs, and so goes below the bound \"leased only while executing\" that holds for all others.\n";
    }
    if limited > 0 {
        text += &format!("{limited} cells ask for more GPUs than a host has, and got as many.\n");
    }
    text += &format!("costs, s: {}\n", named(&first.costs.figures()));
    text += &format!("costs of sessions: {}\n", named(&rates.figures()));
    text += &format!("not confirmed on a machine with GPUs: {}\n", UNCONFIRMED.join(", "));
    text += &format!("prices, per GPU-hour's cost: {}\n", named(&first.prices.figures()));
    text
}

/// How much of a journal came out the same.
pub(crate) fn replayed(replayed: &Replayed) -> String {
    let Replayed { steps, orders, .. } = replayed;
    let mut text = format!(
        "{} of {} steps and {} of {} orders are the same.\n",
        steps.same, steps.all, orders.same, orders.all
    );
    if let Some(Difference { line, event, orders }) = &replayed.first_difference {
        text += &format!("The first difference is in line {line}: after {event} the policy now orders {orders}.\n");
    }
    text
}

fn row(seeds: &[&Report]) -> [String; 12] {
    let mean = |figure: fn(&Report) -> Option<f64>| {
        let figures: Vec<f64> = seeds.iter().filter_map(|report| figure(report)).collect();
        (!figures.is_empty()).then(|| figures.iter().sum::<f64>() / figures.len() as f64)
    };
    let percent = |share: Option<f64>| share.map_or_else(|| "-".to_owned(), |share| format!("{share:.1} %"));
    [
        seeds.first().map_or_else(String::new, |report| report.policy.clone()),
        mean(|report| Some(report.gpu_hours.provisioned_host)).map_or_else(String::new, |hours| format!("{hours:.1}")),
        percent(mean(|report| report.saved_pct_of_oracle)),
        percent(mean(|report| report.immediate_commit)),
        percent(mean(|report| report.executor_reuse)),
        mean(|report| Some(report.migrations as f64)).map_or_else(String::new, |moves| format!("{moves:.0}")),
        seconds(mean(|report| report.delay_s.mean)),
        seconds(mean(|report| report.delay_s.p50)),
        seconds(mean(|report| report.delay_s.p95)),
        seconds(mean(|report| report.delay_s.p99)),
        seconds(mean(|report| report.tct_s.p50)),
        percent(mean(|report| report.bill.margin_pct)),
    ]
}

fn seconds(time: Option<f64>) -> String {
    time.map_or_else(|| "-".to_owned(), |time| format!("{time:.3} s"))
}

fn named(figures: &[(&str, f64)]) -> String {
    let texts: Vec<String> = figures
        .iter()
        .map(|(name, figure)| format!("{name}={figure}"))
        .collect();
    texts.join(" ")
}
