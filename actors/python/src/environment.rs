//! Which directory has the packages that the notebooks of a project install. The kernel's process makes it and lays it over the cluster's own
//! environment (`nbos_kernel/packages/environment.py`).

use std::path::{Path, PathBuf};

use nbos_objects::BlobId;
use nbos_protocol::internal::Specification;

/// Letters of a project's name that its environment shows.
const SHOWN: usize = 32;

/// Enough of the hash of a project's path to tell all projects of a cluster apart.
const DIGITS: usize = 12;

/// The environments of a host's projects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Environments {
    /// They are below this directory.
    pub below: PathBuf,
    /// Hosts have disks of their own: what is installed on one is taken to the others.
    pub travel: bool,
}

impl Environments {
    /// The environment that all kernels share which work in this directory, by whatever path they name it, and run in the same Python.
    /// `python` names the kernelspec where that has a Python of its own; `None` stands for the cluster's common Python.
    pub fn of(&self, project: &Path, python: Option<&str>) -> PathBuf {
        self.of_project(&project.canonicalize().unwrap_or_else(|_| project.to_owned()), python)
    }

    /// The environment of a kernel that works in this directory, which may have been renamed.
    #[doc(hidden)]
    pub fn of_spec(&self, spec: &Specification, directory: &Path, python: Option<&str>) -> PathBuf {
        let python = python.or_else(|| spec.has_project_python().then_some(Specification::OF_PROJECT));
        match spec.project() {
            Some(project) => self.of_project(project, python),
            None => self.of(directory, python),
        }
    }

    /// The environment that is named after this path, whatever is at the path today.
    pub fn of_project(&self, project: &Path, python: Option<&str>) -> PathBuf {
        let name = project.file_name().unwrap_or_default().to_string_lossy();
        // A user meets the name in paths and prompts; it must need no quotes there.
        let name: String = name
            .chars()
            .filter(|letter| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '_'))
            .take(SHOWN)
            .collect();
        let hash = BlobId::of(project.as_os_str().as_encoded_bytes()).to_string();
        let python = python.map(|python| format!("-{python}")).unwrap_or_default();
        self.below.join(format!("{name}-{}{python}", &hash[..DIGITS]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn projects_are_told_apart_by_their_path() {
        let environments = Environments {
            below: PathBuf::from("/state/environments"),
            travel: false,
        };
        let name = |project: &str| {
            let path = environments.of(Path::new(project), None);
            assert_eq!(path.parent(), Some(environments.below.as_path()));
            path.file_name()
                .expect("a name")
                .to_str()
                .expect("plain letters")
                .to_owned()
        };
        let (one, other) = (name("/nowhere/one/my project's"), name("/nowhere/other/my project's"));
        assert!(one.starts_with("myprojects-") && other.starts_with("myprojects-"));
        assert_ne!(one, other);
        assert_eq!(one, name("/nowhere/one/my project's"));
        assert!(name("/").starts_with('-'));
    }

    #[test]
    fn a_link_to_a_project_is_that_project() {
        let dir = std::env::temp_dir().join(format!("nbos-{}", uuid::Uuid::new_v4().simple()));
        let (project, link) = (dir.join("project"), dir.join("link"));
        std::fs::create_dir_all(&project).expect("a directory");
        std::os::unix::fs::symlink(&project, &link).expect("a link");
        let environments = Environments {
            below: dir.join("environments"),
            travel: false,
        };
        assert_eq!(environments.of(&project, None), environments.of(&link, None));
        assert_ne!(
            environments.of(&project, None),
            environments.of(&project, Some("vision"))
        );
        std::fs::remove_dir_all(&dir).expect("it is removed");
    }
}
