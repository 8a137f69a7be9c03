//! Names for what has none yet, and what listings leave out. Pure.

use crate::model::Kind;

/// What programs leave beside people's files.
const LEFT_OUT: [&str; 2] = ["__pycache__", ".DS_Store"];
const LEFT_OUT_ENDINGS: [&str; 3] = [".pyc", ".pyo", "~"];

/// Whether a listing shows a file that is not hidden.
pub(crate) fn is_listed(name: &str) -> bool {
    !LEFT_OUT.contains(&name) && !LEFT_OUT_ENDINGS.iter().any(|ending| name.ends_with(ending))
}

/// `Untitled.ipynb`, `Untitled1.ipynb`, … for something new.
pub(crate) fn untitled(kind: Kind, ending: &str) -> impl Iterator<Item = String> {
    match kind {
        Kind::Notebook => numbered("Untitled.ipynb", ""),
        Kind::Directory => numbered("Untitled Folder", " "),
        Kind::File => numbered(&format!("untitled{ending}"), ""),
    }
}

/// `a.txt`, `a-Copy1.txt`, `a-Copy2.txt`, … for a copy of `a.txt`, and for a copy of its copies.
pub(crate) fn of_copy(name: &str) -> impl Iterator<Item = String> {
    let original = name.match_indices("-Copy").find_map(|(at, mark)| {
        let rest = name[at + mark.len()..].trim_start_matches(|digit: char| digit.is_ascii_digit());
        rest.starts_with('.').then(|| format!("{}{rest}", &name[..at]))
    });
    numbered(original.as_deref().unwrap_or(name), "-Copy")
}

/// The number comes before the ending: `.tar.gz`, but only `.ipynb` of `a.b.ipynb`.
fn numbered(name: &str, insert: &str) -> impl Iterator<Item = String> + use<> {
    let stem = name.strip_suffix(".ipynb");
    let stem = stem.unwrap_or_else(|| name.split('.').next().unwrap_or_default());
    let (stem, ending, insert) = (stem.to_owned(), name[stem.len()..].to_owned(), insert.to_owned());
    (0_u64..).map(move |number| match number {
        0 => format!("{stem}{ending}"),
        number => format!("{stem}{insert}{number}{ending}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first(names: impl Iterator<Item = String>) -> Vec<String> {
        names.take(3).collect()
    }

    #[test]
    fn new_things_are_numbered_as_jupyter_does_it() {
        let names = first(untitled(Kind::Notebook, ".txt"));
        assert_eq!(names, ["Untitled.ipynb", "Untitled1.ipynb", "Untitled2.ipynb"]);
        let names = first(untitled(Kind::Directory, ""));
        assert_eq!(names, ["Untitled Folder", "Untitled Folder 1", "Untitled Folder 2"]);
        assert_eq!(first(untitled(Kind::File, ".txt"))[1], "untitled1.txt");
        assert_eq!(first(untitled(Kind::File, ""))[1], "untitled1");
    }

    #[test]
    fn copies_of_copies_are_copies_of_the_first() {
        for (name, second) in [
            ("a.ipynb", "a-Copy1.ipynb"),
            ("a-Copy2.ipynb", "a-Copy1.ipynb"),
            ("v1.2.ipynb", "v1.2-Copy1.ipynb"),
            ("data.tar.gz", "data-Copy1.tar.gz"),
            ("folder", "folder-Copy1"),
            ("a-Copying.txt", "a-Copying-Copy1.txt"),
        ] {
            assert_eq!(first(of_copy(name))[1], second, "{name}");
        }
    }

    #[test]
    fn leftovers_are_not_listed() {
        assert!(is_listed("a.py") && is_listed("~a"));
        for name in ["a.pyc", "a.py~", "__pycache__"] {
            assert!(!is_listed(name), "{name}");
        }
    }
}
