//! The one-off installation of Python packages.

use indicatif::ProgressBar;

use super::bar::bar;
use crate::python::Progress;

/// A bar on a terminal, a line a step elsewhere.
#[derive(Debug, Default)]
pub(crate) struct PythonProgress {
    bar: Option<ProgressBar>,
    /// Of an `[environments.NAME]`.
    name: Option<String>,
}

impl PythonProgress {
    pub(crate) fn of(environment: &str) -> Self {
        Self {
            bar: None,
            name: Some(environment.to_owned()),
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
                Some(bar) => bar.set_message("unpacking"),
                None => eprintln!("  unpacking"),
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
