//! The one-off installation of Python packages.

use std::fmt::Write;
use std::path::{Path, PathBuf};

use indicatif::{ProgressBar, ProgressState};

use super::bar::{bar, style};
use crate::python::Progress;

/// The installer prints nothing during this step, which is the longest on a busy machine.
const UNPACKING: &str = "unpacking and compiling, which can take minutes";

/// A bar on a terminal, a line a step elsewhere.
#[derive(Debug, Default)]
pub(crate) struct PythonProgress {
    bar: Option<ProgressBar>,
    /// Of an `[environments.NAME]`.
    name: Option<String>,
    dir: PathBuf,
}

impl PythonProgress {
    pub(crate) fn of(environment: &str) -> Self {
        Self {
            name: Some(environment.to_owned()),
            ..Self::default()
        }
    }

    fn what(&self) -> String {
        let name = self.name.as_ref();
        name.map_or_else(|| "Python".to_owned(), |name| format!("the environment `{name}`"))
    }

    pub(crate) fn show(&mut self, progress: Progress<'_>) {
        match progress {
            Progress::Creating {
                dir,
                direct_requirements,
            } => {
                eprintln!("preparing {} in {} (first start only)", self.what(), dir.display());
                dir.clone_into(&mut self.dir);
                self.bar = bar(
                    direct_requirements,
                    "{spinner} {bar:30} {pos}/{len} packages  {msg}  {elapsed}",
                );
            }
            Progress::Waiting => eprintln!("another nbos prepares {}, waiting for it", self.what()),
            Progress::Collecting(name) => match &self.bar {
                Some(bar) => {
                    // Packages that packages need become known on the way.
                    if bar.length() <= Some(bar.position() + 1) {
                        bar.inc_length(1);
                    }
                    bar.inc(1);
                    bar.set_message(format!("getting {name}"));
                }
                None => eprintln!("  getting {name}"),
            },
            Progress::Installing => match &self.bar {
                Some(bar) => {
                    let dir = self.dir.clone();
                    let count = move |_: &ProgressState, text: &mut dyn Write| {
                        let _ = write!(text, "{}", unpacked(&dir));
                    };
                    bar.set_message(UNPACKING);
                    bar.set_style(
                        style("{spinner} {msg}: {count} packages so far  {elapsed}").with_key("count", count),
                    );
                }
                None => eprintln!("  {UNPACKING}"),
            },
            Progress::Done => {
                if let Some(bar) = self.bar.take() {
                    bar.finish_and_clear();
                }
                match &self.name {
                    Some(name) => eprintln!("the environment `{name}` is ready"),
                    None => eprintln!("Python is ready"),
                }
            }
        }
    }
}

/// The number of packages that a virtual environment has.
fn unpacked(environment: &Path) -> usize {
    let entries = |dir: PathBuf| std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries(environment.join("lib"))
        .flat_map(|python| entries(python.path().join("site-packages")))
        .filter(|entry| entry.file_name().as_encoded_bytes().ends_with(b".dist-info"))
        .count()
}
