//! Paths as clients write them. Pure.

use std::fmt;
use std::path::{Path, PathBuf};

use nbos_web::Error;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;

use crate::checkpoints::FOLDER;

/// What a path in an address has as it is, as Python quotes it.
pub(crate) const PLAIN: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// Names from the served directory down, joined by `/`; empty for the directory itself. It leads nowhere else: there is no `..` in it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct ApiPath(String);

impl ApiPath {
    /// Resolves `.` and `..` by name, as a browser would.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let missing = || Error::NoSuchFile(text.to_owned());
        let mut names: Vec<&str> = Vec::new();
        for name in text.split('/') {
            match name {
                "" | "." => {}
                ".." => {
                    names.pop().ok_or_else(missing)?;
                }
                name if name.contains('\0') => return Err(missing()),
                name => names.push(name),
            }
        }
        Ok(Self(names.join("/")))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// As an address has it.
    pub(crate) fn quoted(&self) -> impl fmt::Display + '_ {
        utf8_percent_encode(&self.0, PLAIN)
    }

    pub fn is_root(&self) -> bool {
        self.0.is_empty()
    }

    /// The last name.
    pub fn name(&self) -> &str {
        self.0.rsplit('/').next().unwrap_or_default()
    }

    /// The directory that it is in.
    pub(crate) fn parent(&self) -> Self {
        Self(self.0.rsplit_once('/').map_or("", |(parent, _)| parent).to_owned())
    }

    pub(crate) fn join(&self, name: &str) -> Self {
        match self.is_root() {
            true => Self(name.to_owned()),
            false => Self(format!("{}/{name}", self.0)),
        }
    }

    /// Whether a name in it begins with a dot, as those of files that people do not want to see.
    pub(crate) fn is_hidden(&self) -> bool {
        self.0.split('/').any(|name| name.starts_with('.'))
    }

    /// Whether it leads to the gateway's own files: notes beside notebooks, unfinished files, marks of folders, or a trash.
    pub(crate) fn is_reserved(&self) -> bool {
        let is_reserved = |name: &str| {
            [FOLDER, ".Trash"].contains(&name) || [".~nbos-", ".nbos-", ".Trash-"].iter().any(|it| name.starts_with(it))
        };
        self.0.split('/').any(is_reserved) || format!("/{}/", self.0).contains("/.local/share/Trash/")
    }

    /// Whether it leads through this directory.
    pub(crate) fn is_in(&self, directory: &Self) -> bool {
        self.0
            .strip_prefix(&directory.0)
            .is_some_and(|rest| rest.starts_with('/'))
    }

    pub fn is_notebook(&self) -> bool {
        self.0.ends_with(".ipynb")
    }

    pub fn below(&self, root: &Path) -> PathBuf {
        match self.is_root() {
            true => root.to_path_buf(),
            false => root.join(&self.0),
        }
    }
}

impl fmt::Display for ApiPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_stays_below_the_root() {
        for (text, path) in [
            ("", ""),
            ("/", ""),
            ("a//b/", "a/b"),
            ("/a/./b", "a/b"),
            ("a/../b", "b"),
            ("a/..", ""),
            ("~/x", "~/x"),
            ("C:\\x", "C:\\x"),
            ("å b/ç", "å b/ç"),
        ] {
            assert_eq!(ApiPath::parse(text).unwrap().as_str(), path, "{text}");
        }
        for text in ["..", "../a", "a/../../b", "/a/b/../../../etc/passwd", "a\0b"] {
            assert!(matches!(ApiPath::parse(text), Err(Error::NoSuchFile(_))), "{text}");
        }
    }

    #[test]
    fn its_parts_are_known() {
        let path = ApiPath::parse("a/b.ipynb").unwrap();
        assert_eq!((path.name(), path.parent().as_str()), ("b.ipynb", "a"));
        assert!(path.is_notebook() && !path.is_hidden());
        assert!(path.parent().parent().is_root());
        for hidden in [".a", "a/.b/c"] {
            assert!(ApiPath::parse(hidden).unwrap().is_hidden(), "{hidden}");
        }
    }
}
