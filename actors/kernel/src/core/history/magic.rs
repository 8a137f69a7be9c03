//! Reads the cells that consist of one magic of the history.

use nbos_protocol::JupyterMessage;
use nbos_protocol::internal::{CodedError, ErrorCode};

use crate::core::gpus::code_of;
use crate::state::Point;

/// Each magic, and its arguments for people.
const USAGE: [(&str, &str); 6] = [
    ("%undo", " [CELLS] [--force]"),
    ("%redo", " [--force]"),
    ("%checkout", " POINT [--force]"),
    ("%mark", " NAME [POINT]"),
    ("%forget", " [POINT | --all]"),
    ("%timeline", ""),
];

const LONGEST_NAME: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Magic {
    Checkout { to: Target, is_forced: bool },
    Mark { name: String, point: Option<String> },
    Forget(Forget),
    Timeline,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Target {
    /// The point before the last so many cells.
    Undo(usize),
    Redo,
    Point(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Forget {
    Unmarked,
    All,
    Point(String),
}

impl Magic {
    /// None for a cell that is Python's to run.
    pub(super) fn of(request: &JupyterMessage) -> Option<Result<Self, CodedError>> {
        let words = words_of(request, &USAGE.map(|(magic, _)| magic))?;
        Some(Self::read(&words.iter().map(String::as_str).collect::<Vec<_>>()))
    }

    fn read(words: &[&str]) -> Result<Self, CodedError> {
        let misused = || {
            let usage = USAGE.iter().find(|(magic, _)| words.first() == Some(magic));
            let (magic, arguments) = usage.copied().unwrap_or_default();
            ErrorCode::HistoryMisused.error(format!("write `{magic}{arguments}`"))
        };
        let is_forced = words.contains(&"--force");
        let checkout = |to| Ok(Self::Checkout { to, is_forced });
        let others: Vec<&str> = words.iter().copied().filter(|word| *word != "--force").collect();
        match others[..] {
            ["%undo"] => checkout(Target::Undo(1)),
            ["%undo", cells] => match cells.parse() {
                Ok(cells @ 1..) => checkout(Target::Undo(cells)),
                _ => Err(misused()),
            },
            ["%redo"] => checkout(Target::Redo),
            ["%checkout", point] => checkout(Target::Point(point.to_owned())),
            _ if is_forced => Err(misused()),
            ["%mark", name] => Self::mark(name, None),
            ["%mark", name, point] => Self::mark(name, Some(point)),
            ["%forget"] => Ok(Self::Forget(Forget::Unmarked)),
            ["%forget", "--all"] => Ok(Self::Forget(Forget::All)),
            ["%forget", point] => Ok(Self::Forget(Forget::Point(point.to_owned()))),
            ["%timeline"] => Ok(Self::Timeline),
            _ => Err(misused()),
        }
    }

    fn mark(name: &str, point: Option<&str>) -> Result<Self, CodedError> {
        let is_word = name.starts_with(char::is_alphabetic)
            && name.chars().all(|it| it.is_alphanumeric() || "_-.".contains(it))
            && name.chars().count() <= LONGEST_NAME;
        if !is_word || Point::version_in(name).is_some() {
            return Err(ErrorCode::HistoryMisused.error(format!(
                "the name of a mark begins with a letter, has at most {LONGEST_NAME} letters, digits, `_`, `-` and `.`, \
                 and is not like `v12`, which names a point"
            )));
        }
        let (name, point) = (name.to_owned(), point.map(str::to_owned));
        Ok(Self::Mark { name, point })
    }
}

/// The words of a cell that consists of one of these magics, apart from comments.
pub(in crate::core) fn words_of(request: &JupyterMessage, magics: &[&str]) -> Option<Vec<String>> {
    // Most cells are spared the parsing.
    let code = request.content.contains(&b'%').then(|| code_of(request)).flatten()?;
    let lines = code.lines().map(str::trim);
    let mut lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    let line = lines.next().filter(|_| lines.next().is_none())?;
    let mut words = line.split_whitespace().take_while(|it| !it.starts_with('#')).peekable();
    let is_known = words.peek().is_some_and(|first| magics.contains(first));
    is_known.then(|| words.map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(code: &str) -> Option<Result<Magic, ErrorCode>> {
        let request = JupyterMessage::build(&json!({}), "{}".into(), &json!({ "code": code }));
        Magic::of(&request).map(|magic| magic.map_err(|refusal| refusal.code))
    }

    #[test]
    fn only_a_magic_alone_in_its_cell_is_the_replicas() {
        for code in [
            "x = 7 % 2",
            "%undo\nx = 1",
            "%undone",
            "%undo?",
            "print('%undo')",
            "# %undo",
        ] {
            assert_eq!(read(code), None, "{code}");
        }
        let (to, is_forced) = (Target::Undo(2), true);
        let undo = Some(Ok(Magic::Checkout { to, is_forced }));
        assert_eq!(read("# oops\n\n  %undo --force 2  # both\n"), undo);
    }

    #[test]
    fn bad_arguments_are_refused() {
        let long = format!("%mark {}", "a".repeat(65));
        let undos = ["%undo 0", "%undo -1", "%undo x", "%undo 1 2", "%redo 1", "%checkout"];
        let marks = ["%mark", "%mark 7", "%mark v7", "%mark a/b", "%mark a --force", &long];
        for code in [&undos[..], &marks, &["%forget a b", "%timeline 1"]].concat() {
            assert_eq!(read(code), Some(Err(ErrorCode::HistoryMisused)), "{code}");
        }
    }
}
