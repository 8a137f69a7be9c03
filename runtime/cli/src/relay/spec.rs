//! Kernelspecs in the directories where Jupyter's clients look for them.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use nbos_protocol::internal::{Coded, ErrorCode};
use serde_json::json;

use crate::state_dir::write_private;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("`{0}` is not a valid name for a kernelspec: use letters, digits, `-`, `_` and `.`")]
    Name(String),
    #[error("there is no home directory for the kernelspec; say where with --prefix")]
    NoHome,
    #[error("there is no kernelspec {0}")]
    Missing(String),
    #[error("{0} is a kernelspec of another program")]
    Foreign(String),
    #[error("cannot write {path}: {source}")]
    Io { path: String, source: io::Error },
}

impl Coded for Error {
    fn error_code(&self) -> ErrorCode {
        ErrorCode::KernelspecUnusable
    }
}

/// What a kernelspec says.
pub(crate) struct Spec {
    pub(crate) display_name: String,
    /// The cluster's kernelspec.
    pub(crate) kernel: String,
    pub(crate) cluster: Cluster,
}

pub(crate) enum Cluster {
    /// Its state directory is on this machine; gateways and token are read there when a kernel starts.
    Here(PathBuf),
    At {
        urls: Vec<String>,
        token: String,
    },
}

/// Directories for kernelspecs and for the tokens that they need. Jupyter's servers hand out every file of a kernelspec.
pub(crate) struct Directories {
    kernels: PathBuf,
    tokens: PathBuf,
}

impl Directories {
    pub(crate) fn of(prefix: Option<PathBuf>) -> Result<Self, Error> {
        let variable = |name| {
            std::env::var_os(name)
                .filter(|value| !value.is_empty())
                .map(PathBuf::from)
        };
        let home = variable("HOME");
        let config = variable("XDG_CONFIG_HOME").or_else(|| Some(home.as_ref()?.join(".config")));
        let data = match prefix {
            Some(prefix) => Some(std::path::absolute(&prefix).unwrap_or(prefix).join("share/jupyter")),
            None => variable("JUPYTER_DATA_DIR")
                .or_else(|| Some(variable("XDG_DATA_HOME")?.join("jupyter")))
                .or_else(|| {
                    Some(home?.join(if cfg!(target_os = "macos") {
                        "Library/Jupyter"
                    } else {
                        ".local/share/jupyter"
                    }))
                }),
        };
        let data = data.ok_or(Error::NoHome)?;
        Ok(Self {
            kernels: data.join("kernels"),
            tokens: config.ok_or(Error::NoHome)?.join("nbos/tokens"),
        })
    }

    /// Gives the kernelspec's directory.
    pub(crate) fn install(&self, name: &str, spec: &Spec) -> Result<PathBuf, Error> {
        let dir = self.dir(name)?;
        if dir.exists() && !is_ours(&dir) {
            return Err(Error::Foreign(dir.display().to_string()));
        }
        let program = std::env::current_exe().map_err(|source| io_error(&dir, source))?;
        let mut argv = vec![program.display().to_string()];
        argv.extend(["kernelspec", "serve", "{connection_file}", "--kernel"].map(str::to_owned));
        argv.push(spec.kernel.clone());
        match &spec.cluster {
            Cluster::Here(state_dir) => argv.extend(["--state-dir".to_owned(), state_dir.display().to_string()]),
            Cluster::At { urls, token } => {
                argv.extend(urls.iter().flat_map(|url| ["--url".to_owned(), url.clone()]));
                let file = self.token_file(&dir);
                create(&self.tokens)?;
                write_private(&file, token.as_bytes()).map_err(|error| io_error(&file, io::Error::other(error)))?;
                argv.extend(["--token-file".to_owned(), file.display().to_string()]);
            }
        }
        let kernel = json!({
            "argv": argv,
            "display_name": spec.display_name,
            "language": "python",
            "interrupt_mode": "message",
            "metadata": {"debugger": true, "nbos": {"replicated": true}},
        });
        create(&dir)?;
        let file = dir.join("kernel.json");
        fs::write(&file, format!("{kernel:#}\n")).map_err(|source| io_error(&file, source))?;
        Ok(dir)
    }

    pub(crate) fn remove(&self, name: &str) -> Result<PathBuf, Error> {
        let dir = self.dir(name)?;
        if !dir.exists() {
            return Err(Error::Missing(dir.display().to_string()));
        }
        if !is_ours(&dir) {
            return Err(Error::Foreign(dir.display().to_string()));
        }
        fs::remove_dir_all(&dir).map_err(|source| io_error(&dir, source))?;
        match fs::remove_file(self.token_file(&dir)) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => Err(io_error(&self.token_file(&dir), source)),
            _ => Ok(dir),
        }
    }

    fn dir(&self, name: &str) -> Result<PathBuf, Error> {
        let valid = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
        if name.is_empty() || name.starts_with('.') || !name.chars().all(valid) {
            return Err(Error::Name(name.to_owned()));
        }
        // Jupyter compares names in lower case.
        Ok(self.kernels.join(name.to_ascii_lowercase()))
    }

    /// One for each kernelspec, also for two of one name in different environments.
    fn token_file(&self, dir: &Path) -> PathBuf {
        let digest = blake3::hash(dir.as_os_str().as_encoded_bytes());
        self.tokens.join(&digest.to_hex()[..16])
    }
}

fn is_ours(dir: &Path) -> bool {
    let spec = fs::read(dir.join("kernel.json")).unwrap_or_default();
    let spec: serde_json::Value = serde_json::from_slice(&spec).unwrap_or_default();
    spec["metadata"]["nbos"].is_object()
}

fn create(dir: &Path) -> Result<(), Error> {
    fs::create_dir_all(dir).map_err(|source| io_error(dir, source))
}

fn io_error(path: &Path, source: io::Error) -> Error {
    Error::Io {
        path: path.display().to_string(),
        source,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn place(dir: &Path) -> Directories {
        Directories {
            kernels: dir.join("kernels"),
            tokens: dir.join("tokens"),
        }
    }

    fn remote() -> Spec {
        Spec {
            display_name: "Python 3 on nbos".into(),
            kernel: "python3".into(),
            cluster: Cluster::At {
                urls: vec!["http://127.0.0.1:8888".into()],
                token: "a-secret-token".into(),
            },
        }
    }

    #[test]
    fn a_token_is_neither_in_the_kernelspec_nor_readable_by_others() {
        let temporary = tempfile::tempdir().unwrap();
        let place = place(temporary.path());
        let dir = place.install("Mine", &remote()).unwrap();
        assert!(dir.ends_with("kernels/mine"));
        let spec = fs::read_to_string(dir.join("kernel.json")).unwrap();
        assert!(!spec.contains("a-secret-token") && spec.contains("{connection_file}"));
        let token = place.token_file(&dir);
        assert_eq!(fs::read_to_string(&token).unwrap(), "a-secret-token");
        assert_eq!(fs::metadata(&token).unwrap().permissions().mode() & 0o077, 0);
        place.remove("mine").unwrap();
        assert!(!dir.exists() && !token.exists());
        assert!(matches!(place.remove("mine"), Err(Error::Missing(_))));
    }

    #[test]
    fn other_programs_kernelspecs_stay() {
        let temporary = tempfile::tempdir().unwrap();
        let place = place(temporary.path());
        let dir = place.kernels.join("python3");
        fs::create_dir_all(&dir).unwrap();
        fs::write(
            dir.join("kernel.json"),
            r#"{"argv": [], "metadata": {"debugger": true}}"#,
        )
        .unwrap();
        assert!(matches!(place.install("python3", &remote()), Err(Error::Foreign(_))));
        assert!(matches!(place.remove("python3"), Err(Error::Foreign(_))));
        assert!(matches!(place.install("../x", &remote()), Err(Error::Name(_))));
    }
}
