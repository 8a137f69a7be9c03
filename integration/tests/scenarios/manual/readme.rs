//! The README's figures are those of the pages of results that it links to.

use std::fs;

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use crate::reference::markdown::Document;
use crate::repository::tidy::root;

/// Every number in these sections needs a source, as does every number beside a link to a result.
const SECTIONS: [&str; 2] = ["What it saves", "What it costs"];

/// A text that picks rows of a table, and the titles of columns. Several rows give a range: their least and greatest figure.
type Source = (&'static str, &'static [&'static str]);

const BOTH: &[&str] = &["nbos", "jupyter_server"];

/// Words of a passage of the README, with the sources of its numbers in their order.
#[rustfmt::skip]
const CLAIMS: &[(&str, &[Source])] = &[
    ("six recorded days", &[("| nbos |", &["saved", "delay", "reply", "GiB"])]),
    ("an empty cell", &[("| `pass`, quick ACK", BOTH)]),
    ("whole notebooks", &[
        ("| all | 235 | with pauses |", &["all cells, to plain"]),
        ("| all | 235 | Run All |", &["all cells, to plain"]),
    ]),
    ("shared GPUs", &[
        ("| one host, 2 GPUs |", &["median delay", "p90"]),
        ("| jupyter_server |", &["median delay", "p90"]),
    ]),
    ("a new kernel", &[
        ("| warm pool |", &["first cell"]),
        ("| zygote |", &["first cell"]),
        ("| jupyter_server |", &["first cell"]),
    ]),
    ("the next cell after", &[("next good cell", &["nbos"])]),
    ("memory without a kernel", &[("| memory without a kernel", BOTH)]),
    ("memory of an empty kernel", &[("| private memory of an idle kernel", BOTH)]),
    ("memory with a model", &[("| 10× |", &["executor", "a standby", "MB, plain"])]),
    ("disk for that model", &[("| 10× |", &["disk of a host"])]),
    ("disk while cells rewrite", &[("| disk of a host during", &["result"])]),
];

#[test]
fn the_figures_of_the_readme_are_those_of_their_pages() {
    let faults = faults(&read("README.md"));
    assert!(faults.is_empty(), "\n{}\n", faults.join("\n"));
}

#[test]
fn a_changed_figure_and_one_without_a_source_are_found() {
    let readme = read("README.md");
    for (old, new) in [
        (" % fewer", "1 % fewer"),
        (" ms |", "1 ms |"),
        ("results/start.md", "results/idle.md"),
        ("## What it costs\n", "## What it costs\n\nA cell takes 3 ms.\n"),
    ] {
        assert_ne!(faults(&readme.replacen(old, new, 1)), faults(&readme), "{new}");
    }
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).expect(path)
}

/// Checks each paragraph, item of a list and row of a table. Code and the targets of links have no figures.
fn faults(readme: &str) -> Vec<String> {
    let (mut faults, mut section, mut text, mut link) = (Vec::new(), String::new(), String::new(), None);
    for event in Parser::new_ext(readme, Options::ENABLE_TABLES) {
        match event {
            Event::Text(part) => text.push_str(&part),
            Event::SoftBreak | Event::End(TagEnd::TableCell) => text.push(' '),
            Event::Start(Tag::Link { dest_url, .. }) if dest_url.contains("/results/") => link = Some(dest_url),
            Event::End(TagEnd::CodeBlock) => text.clear(),
            Event::End(TagEnd::Heading(_)) => section = std::mem::take(&mut text),
            Event::End(TagEnd::Paragraph | TagEnd::Item | TagEnd::TableHead | TagEnd::TableRow) => {
                let (text, link) = (std::mem::take(&mut text), link.take());
                if !numbers(&text).is_empty() && (link.is_some() || SECTIONS.contains(&section.as_str())) {
                    faults.extend(check(&text, link.as_deref()).err().map(|why| format!("{text}: {why}")));
                }
            }
            _ => {}
        }
    }
    faults
}

/// The README may round a figure.
fn check(text: &str, link: Option<&str>) -> Result<(), String> {
    let link = link.ok_or("figures need a link to their page")?;
    let claim = CLAIMS.iter().find(|(words, _)| text.contains(words));
    let (_, sources) = claim.ok_or("add the rows and columns of these figures to `CLAIMS`")?;
    let page = linked(link).ok_or_else(|| format!("{link} is no section"))?;
    let mut measured = Vec::new();
    for source in *sources {
        let found = page.split("\n\n").find_map(|table| figures(table, *source));
        measured.extend(found.ok_or_else(|| format!("{link} has no table with {source:?}"))?);
    }
    let stated = numbers(text);
    let agrees = |(stated, measured): (&&str, &f64)| {
        let decimals = stated.split_once('.').map_or(0, |(_, it)| it.len());
        *stated == format!("{measured:.decimals$}")
    };
    if stated.len() == measured.len() && stated.iter().zip(&measured).all(agrees) {
        return Ok(());
    }
    Err(format!("{link} has {measured:?}"))
}

/// The page to which a link leads, or the section that its anchor names.
fn linked(link: &str) -> Option<String> {
    let Some((path, anchor)) = link.split_once('#') else {
        return Some(read(link));
    };
    let page = read(path);
    let mut sections = page.split("\n## ").map(|it| format!("## {it}"));
    sections.find(|section| Document::parse(section).anchors().iter().any(|it| it == anchor))
}

/// A cell's figure is its first number, which is the median where it has several.
fn figures(table: &str, (row, columns): Source) -> Option<Vec<f64>> {
    let (head, body) = table.split_once('\n')?;
    let mut found = Vec::new();
    for column in columns {
        let at = head.split('|').position(|title| title.trim() == *column)?;
        let figure = |line: &str| numbers(line.split('|').nth(at)?).first()?.parse::<f64>().ok();
        let rows = body.lines().filter(|line| line.contains(row));
        let mut all = rows.map(figure).collect::<Option<Vec<_>>>()?;
        all.sort_by(f64::total_cmp);
        let (least, others) = all.split_first()?;
        found.push(*least);
        found.extend(others.last());
    }
    Some(found)
}

/// A word that begins with a letter, such as `p90`, is no number.
fn numbers(text: &str) -> Vec<&str> {
    text.split(|it: char| !it.is_ascii_alphanumeric() && it != '.')
        .filter(|word| word.starts_with(|it: char| it.is_ascii_digit()))
        .map(|word| word.trim_end_matches(|it: char| !it.is_ascii_digit()))
        .collect()
}
