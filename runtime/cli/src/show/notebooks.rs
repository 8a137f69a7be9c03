//! Kernels by the notebooks that they run.

use serde::Deserialize;

use super::table::printable;
use crate::client::Kernel;

/// A kernel as the admin API tells of it, with its notebook.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct NamedKernel {
    #[serde(flatten)]
    kernel: Kernel,
    #[serde(default)]
    notebook: Option<Notebook>,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct Notebook {
    path: String,
    name: String,
}

impl NamedKernel {
    pub(super) fn kernel(&self) -> &Kernel {
        &self.kernel
    }

    pub(super) fn notebook(&self) -> Option<&Notebook> {
        self.notebook.as_ref()
    }
}

/// The cells for which a stop of the cluster waits. Empty when there is none.
pub(crate) fn still_running(kernels: &[NamedKernel], grace: std::time::Duration) -> String {
    let line = |it: &NamedKernel| {
        let notebook = it
            .notebook()
            .map_or_else(|| "a kernel without a notebook".to_owned(), Notebook::path);
        format!("  {notebook} (kernel {})\n", it.kernel.id)
    };
    let lines: String = kernels
        .iter()
        .filter(|it| it.kernel.state == "busy")
        .map(line)
        .collect();
    if lines.is_empty() {
        return lines;
    }
    let seconds = grace.as_secs();
    format!(
        "Cells still run in:\n{lines}They have {seconds} s to end. Then they are interrupted, and their changes are kept.\n\
         A second Ctrl-C ends them at once, and their changes are lost.\n"
    )
}

impl Notebook {
    pub(super) fn path(&self) -> String {
        printable(&self.path)
    }

    /// Its name, with so many folders before it.
    fn label(&self, folders: usize) -> String {
        if folders == 0 {
            return self.name.clone();
        }
        let mut parts: Vec<&str> = self.path.rsplit('/').take(folders + 1).collect();
        parts.reverse();
        parts.join("/")
    }

    /// The shortest label that no other notebook has.
    pub(super) fn label_among<'a>(&self, all: impl Iterator<Item = &'a Self> + Clone) -> String {
        let depth = self.path.split('/').count();
        let is_unique = |folders: &usize| {
            let label = self.label(*folders);
            all.clone()
                .all(|other| other.path == self.path || other.label(*folders) != label)
        };
        printable(
            &(0..depth)
                .find(is_unique)
                .map_or_else(|| self.path.clone(), |folders| self.label(folders)),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_keeps_to_its_line() {
        let notebook = Notebook {
            path: "a\n\u{1b}[2J.ipynb".to_owned(),
            name: "a\n\u{1b}[2J.ipynb".to_owned(),
        };
        assert_eq!(notebook.path(), "a??[2J.ipynb");
        assert_eq!(notebook.label_among([&notebook].into_iter()), "a??[2J.ipynb");
    }

    #[test]
    fn notebooks_of_one_name_are_told_apart_by_their_folders() {
        let notebook = |path: &str| Notebook {
            path: path.to_owned(),
            name: path.rsplit('/').next().unwrap_or_default().to_owned(),
        };
        let all = [
            "/home/one/x/a.ipynb",
            "/home/two/x/a.ipynb",
            "b.ipynb",
            "a.ipynb",
            "b.ipynb",
        ]
        .map(notebook);
        let labels = all.each_ref().map(|notebook| notebook.label_among(all.iter()));
        assert_eq!(
            labels,
            ["one/x/a.ipynb", "two/x/a.ipynb", "b.ipynb", "a.ipynb", "b.ipynb"]
        );
    }
}
