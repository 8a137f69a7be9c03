//! The variables that the cell tagged `parameters` sets, as far as its text shows them. Pure.

use std::fmt;

/// One assignment: `name: kind = value  # help`.
#[derive(Debug)]
pub(crate) struct Declared {
    pub(super) name: String,
    kind: Option<String>,
    value: String,
    help: String,
}

/// A value continues as long as its brackets are open.
pub(super) fn declared(source: &str) -> Vec<Declared> {
    let (mut all, mut statement, mut depth) = (Vec::new(), String::new(), 0);
    for line in source.lines() {
        let (code, comment) = without_comment(line, &mut depth);
        statement.push_str(code.trim());
        if depth == 0 {
            all.extend(Declared::of(&std::mem::take(&mut statement), comment.trim()));
        }
    }
    all
}

/// The code and the comment of a line. `depth` counts the open brackets.
fn without_comment<'a>(line: &'a str, depth: &mut usize) -> (&'a str, &'a str) {
    let (mut quote, mut letters) = (None, line.char_indices());
    while let Some((at, letter)) = letters.next() {
        match (quote, letter) {
            (_, '\\') => _ = letters.next(),
            (Some(open), _) if open == letter => quote = None,
            (None, '"' | '\'') => quote = Some(letter),
            (None, '(' | '[' | '{') => *depth += 1,
            (None, ')' | ']' | '}') => *depth = depth.saturating_sub(1),
            (None, '#') => return (&line[..at], &line[at + 1..]),
            _ => {}
        }
    }
    (line, "")
}

impl Declared {
    fn of(statement: &str, comment: &str) -> Option<Self> {
        // R assigns with an arrow, too.
        let (target, value) = statement.split_at(statement.find(['=', '<'])?);
        let value = value.strip_prefix('=').or_else(|| value.strip_prefix("<-"))?;
        let (typed, help) = match comment.strip_prefix("type:").map(str::trim_start) {
            Some(rest) => rest.split_once(' ').unwrap_or((rest, "")),
            None => ("", comment),
        };
        let (name, kind) = target.split_once(':').unwrap_or((target, typed));
        let (name, kind) = (name.trim(), kind.trim().trim_matches(['"', '\'']));
        let is_name =
            !name.is_empty() && !name.contains(|it: char| it.is_ascii() && !it.is_alphanumeric() && !"._".contains(it));
        is_name.then(|| Self {
            name: name.to_owned(),
            kind: (!kind.is_empty()).then(|| kind.to_owned()),
            value: value.trim().to_owned(),
            help: help.trim().to_owned(),
        })
    }
}

/// The form of papermill's `--help-notebook`.
impl fmt::Display for Declared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = self.kind.as_deref().unwrap_or("Unknown type");
        let (head, help) = (format!("  {}: {kind} (default {})", self.name, self.value), &self.help);
        match head.chars().count() {
            _ if help.is_empty() => f.write_str(&head),
            ..=30 => write!(f, "{head:<34}{help}"),
            _ => write!(f, "{head}\n{:34}{help}", ""),
        }
    }
}
