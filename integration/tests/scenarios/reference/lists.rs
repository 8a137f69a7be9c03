//! `metrics.md` and `errors.md`.

use std::fmt::Write;

use super::Page;
use crate::repository::tidy::files;

/// The first two digits of a code, and the part of nbos that reports it.
const AREAS: [(&str, &str); 9] = [
    ("01", "Configuration and the command line"),
    ("02", "Links between nodes, and supervision"),
    ("03", "Replicated logs"),
    ("04", "Cells and kernels"),
    ("05", "The gateway"),
    ("06", "Scheduling, environments and limits"),
    ("07", "GPUs"),
    ("08", "Storage of session data"),
    ("09", "Python, variables, files and packages"),
];

pub(crate) fn metrics() -> String {
    let mut page = Page::new("Metrics", "the table in gateway/src/metrics.rs");
    page.paragraph(
        "Gateways serve these metrics in Prometheus' text format at `GET /metrics`, to admins and to tokens with the role `metrics`:",
    );
    page.verbatim("```sh\ncurl -H \"Authorization: Bearer $NBOS_TOKEN\" http://127.0.0.1:8888/metrics\n```");
    page.paragraph(
        "Metrics that begin with `nbos_gateway_` describe the gateway that serves them, and start again from 0 with it. Only \
         one gateway at a time serves all the others. [Monitoring](../admin/monitoring.md#prometheus-and-grafana) shows how to scrape them.",
    );
    for metric in nbos_gateway::Metric::ALL {
        let label: String = metric.labels.iter().map(|it| format!(", label `{it}`")).collect();
        page.item(
            0,
            &format!("**`{}`** ({}{label}). {}", metric.name, metric.kind, metric.help),
        );
    }
    page.0
}

pub(crate) fn errors() -> String {
    let mut page = Page::new("Errors", "the titles of the pages in docs/errors");
    page.paragraph(
        "Every error has a code, and every code has a page that says what happened, why, and what to do. The program \
         carries these pages, so you can read them without a network:",
    );
    page.verbatim("```sh\nnbos explain NB0412\n```");
    let mut pages = files(".md");
    pages.retain(|path, _| path.starts_with("docs/errors/"));
    for (digits, area) in AREAS {
        let mut table = "| code | meaning |\n|---|---|".to_owned();
        for (_, text) in pages.extract_if(.., |path, _| path.starts_with(&format!("docs/errors/NB{digits}"))) {
            let title = text
                .lines()
                .next()
                .and_then(|it| it.strip_prefix("# ")?.split_once(": "));
            let (code, title) = title.expect("a title with a code");
            write!(table, "\n| [{code}](../errors/{code}.md) | {title} |").expect("memory");
        }
        page.heading(2, area);
        page.verbatim(&table);
    }
    assert!(pages.is_empty(), "{} has no area for {:?}", file!(), pages.keys());
    page.0
}
