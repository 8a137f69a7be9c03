//! The cluster in five lines, and its problems below them.

use std::collections::BTreeMap;

use nbos_protocol::health::{Problem, Summary};

use super::table::printable;

pub(crate) fn summary(summary: &Summary, warnings: &[Problem]) -> String {
    let mut lines = vec![verdict(summary)];
    lines.extend(counts(summary).map(|(name, text)| format!("{name:<9}{text}")));
    for problem in &summary.problems {
        lines.extend([String::new(), problem.cause.clone(), format!("  {}", problem.advice)]);
    }
    for Problem { cause, advice, .. } in warnings {
        lines.extend([String::new(), format!("Warning: {cause}"), format!("  {advice}")]);
    }
    lines.iter().map(|line| printable(line) + "\n").collect()
}

pub(crate) fn verdict(summary: &Summary) -> String {
    match summary.problems.len() {
        0 => "All is well.".to_owned(),
        _ if summary.problems.iter().any(|problem| problem.critical) => "The cluster cannot serve.".to_owned(),
        1 => "The cluster serves, but has a problem.".to_owned(),
        count => format!("The cluster serves, but has {count} problems."),
    }
}

pub(crate) fn counts(summary: &Summary) -> [(&'static str, String); 4] {
    let leader = summary
        .leader
        .as_ref()
        .map_or_else(|| "no leader".to_owned(), |node| format!("led by {node}"));
    let versions = summary
        .versions
        .keys()
        .map(String::as_str)
        .collect::<Vec<_>>()
        .join(" and ");
    [
        (
            "control",
            format!(
                "{} of {} up, {leader}; nbos {versions}",
                summary.voters_up, summary.voters
            ),
        ),
        ("hosts", listed(&summary.hosts)),
        ("GPUs", listed(&summary.gpus)),
        ("kernels", listed(&summary.kernels)),
    ]
}

/// `2 busy, 5 idle`
fn listed(counts: &BTreeMap<String, usize>) -> String {
    let each: Vec<_> = counts.iter().map(|(state, count)| format!("{count} {state}")).collect();
    if each.is_empty() {
        "none".to_owned()
    } else {
        each.join(", ")
    }
}
