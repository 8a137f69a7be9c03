//! `docs/internals/protocol.md` has every message that nodes send each other, and no other.
//!
//! A column of a table that is headed by the name of an enum lists the variants of that enum. The test finds enums by their names, wherever in
//! the sources they are.

use std::collections::BTreeSet;
use std::fs;

use crate::repository::tidy::{files, root};

/// The enums that the page must list. Several enums may have one name, so each comes with a variant that only this one has.
const LISTED: [(&str, &str); 23] = [
    ("MonitorRequest", "Vitals"),
    ("MemberChange", "Admit"),
    ("PeerRequest", "MayGo"),
    ("Kind", "Ping"),
    ("NodeRequest", "Tree"),
    ("NodeReply", "Tree"),
    ("HostRequest", "Infos"),
    ("HostReply", "Infos"),
    ("ExtensionRequest", "List"),
    ("ControlRequest", "Watch"),
    ("ControlCommand", "RegisterHost"),
    ("AccountsRequest", "Book"),
    ("FilesRequest", "Put"),
    ("Ask", "Recall"),
    ("Work", "Propose"),
    ("Reply", "Recalled"),
    ("Request", "Doubt"),
    ("Answer", "Hurry"),
    ("DepotRequest", "Renew"),
    ("KernelRequest", "Submit"),
    ("KernelReply", "Accepted"),
    ("EventBody", "Iopub"),
    ("Command", "CellStarted"),
];

type Variants = BTreeSet<String>;

/// The variants of every enum of this name. Relies on rustfmt: each variant begins a line of its own, indented by four spaces.
fn enums(sources: &[String], name: &str) -> Vec<Variants> {
    let head = format!("enum {name} {{");
    let mut found = Vec::new();
    for text in sources {
        let mut lines = text.lines();
        while lines.any(|line| line.ends_with(&head) && !line.starts_with([' ', '/'])) {
            let body = lines.by_ref().take_while(|line| *line != "}");
            let variants = body.filter_map(|line| line.strip_prefix("    ").and_then(leading_name));
            found.push(variants.collect());
        }
    }
    found
}

/// The name in `CamelCase` that a text begins with.
fn leading_name(text: &str) -> Option<String> {
    let name: String = text.chars().take_while(char::is_ascii_alphanumeric).collect();
    name.starts_with(|first: char| first.is_ascii_uppercase())
        .then_some(name)
}

/// The names that begin the code spans of a cell.
fn names(cell: &str) -> Vec<String> {
    cell.split('`').skip(1).step_by(2).filter_map(leading_name).collect()
}

/// The columns of the page that are headed by the name of an enum, each with the names that it lists.
fn columns(page: &str) -> Vec<(String, Variants)> {
    let cells = |line: &str| -> Vec<String> { line.split('|').skip(1).map(|cell| cell.trim().to_owned()).collect() };
    let lines: Vec<&str> = page.lines().collect();
    let mut found = Vec::new();
    for at in (1..lines.len()).filter(|at| lines[*at].starts_with("|---")) {
        for (column, head) in cells(lines[at - 1]).iter().enumerate() {
            let name = head.trim_matches('`');
            if leading_name(name).is_none_or(|leading| *head != format!("`{leading}`")) {
                continue;
            }
            let rows = lines[at + 1..].iter().take_while(|line| line.starts_with('|'));
            let listed = rows.flat_map(|row| cells(row).get(column).map_or(Vec::new(), |cell| names(cell)));
            found.push((name.to_owned(), listed.collect()));
        }
    }
    found
}

#[test]
fn the_protocol_page_lists_exactly_the_messages_that_there_are() {
    let page = fs::read_to_string(root().join("docs/internals/protocol.md")).expect("docs/internals/protocol.md");
    let sources = files(".rs")
        .into_iter()
        .filter(|(path, _)| !path.contains("test") && !path.contains("released"));
    let sources: Vec<String> = sources.map(|(_, text)| text).collect();
    let columns = columns(&page);
    let mut wrong = Vec::new();
    for (name, sign) in LISTED {
        let has_sign = |variants: &&Variants| variants.contains(sign);
        let there = enums(&sources, name);
        let Some(there) = there.iter().find(has_sign) else {
            wrong.push(format!(
                "no enum `{name}` has a variant `{sign}`: name it in this test as it is called now"
            ));
            continue;
        };
        let mut listed = columns
            .iter()
            .filter(|(head, _)| head == name)
            .map(|(_, listed)| listed);
        let Some(listed) = listed.find(has_sign) else {
            wrong.push(format!("no column `{name}` has `{sign}`"));
            continue;
        };
        let missing: Vec<_> = there.difference(listed).collect();
        let stale: Vec<_> = listed.difference(there).collect();
        if !missing.is_empty() || !stale.is_empty() {
            wrong.push(format!(
                "`{name}`: not on the page {missing:?}; not in the sources {stale:?}"
            ));
        }
    }
    assert!(wrong.is_empty(), "docs/internals/protocol.md is not true: {wrong:#?}");
    assert_eq!(
        columns.len(),
        LISTED.len(),
        "the page has a column for an enum that this test does not know"
    );
}
