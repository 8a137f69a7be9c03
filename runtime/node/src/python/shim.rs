//! The package `nbos_kernel`, carried inside the binary.
//!
//! Unpacked into the state directory, where a crash or a failing disk can damage it: each start compares every file with the binary's.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use super::error::Error;
use super::{Progress, unused, venv};

mod files {
    include!(concat!(env!("OUT_DIR"), "/shim_files.rs"));
}

/// Has the digest of the packages that were installed beside the shim.
const BESIDE: &str = "nbos-beside";
/// Python's own copies of sources, made again where they are missing.
const COMPILED: &str = "__pycache__";
/// The compiler needs some seconds.
const COMPILE_WITHIN: Duration = Duration::from_secs(120);

/// The pinned packages that the shim imports, in pip's notation.
pub(super) fn requirements() -> &'static str {
    files::REQUIREMENTS
}

/// The lines of [`requirements`] for packages of these names.
pub(super) fn requirements_of(names: &[&str]) -> Vec<&'static str> {
    let is_wanted = |line: &&str| names.iter().any(|name| line.split("==").next() == Some(*name));
    requirements().lines().map(str::trim).filter(is_wanted).collect()
}

/// Unpacks the shim below `dir`, or mends what is there of this version of it; gives the directory for `PYTHONPATH`.
pub(super) fn unpack(dir: &Path) -> Result<PathBuf, Error> {
    let target = dir.join(fingerprint(&[]));
    if target.is_dir() {
        mend(&target)?;
        return Ok(target);
    }
    place(dir, &target, |_| Ok(()))
}

/// As [`unpack`], with packages that an interpreter lacks installed beside the shim.
pub(super) fn unpack_with(
    dir: &Path,
    interpreter: &Path,
    packages: &[&str],
    report: &mut dyn FnMut(Progress<'_>),
) -> Result<PathBuf, Error> {
    let interpreter_name = interpreter.to_string_lossy();
    let target = dir.join(fingerprint(&[&[interpreter_name.as_ref()], packages].concat()));
    let is_whole =
        || fs::read(target.join(BESIDE)).is_ok_and(|kept| digest_beside(&target).is_ok_and(|now| now == kept));
    if is_whole() {
        mend(&target)?;
        return Ok(target);
    }
    place(dir, &target, |fresh| {
        venv::install_into(fresh, interpreter, packages, report)?;
        let seal = || {
            venv::flush(fresh)?;
            nbos_private::write(&fresh.join(BESIDE), &digest_beside(fresh)?)
        };
        seal().map_err(io_error(fresh))
    })
}

/// Writes every file of the shim again that is not what the binary carries. Processes that use the directory see each whole.
pub(super) fn mend(target: &Path) -> Result<(), Error> {
    for (name, content) in files::FILES {
        let path = target.join(name);
        if fs::read(&path).is_ok_and(|found| found == *content) {
            continue;
        }
        tracing::warn!(path = %path.display(), "a Python source of nbos was damaged, writing it again");
        let parent = path.parent().unwrap_or(target);
        // What Python compiled from the damaged file may look newer than the mended one.
        let _ = fs::remove_dir_all(parent.join(COMPILED));
        nbos_private::make_dir(parent)
            .and_then(|()| nbos_private::write(&path, content))
            .map_err(io_error(&path))?;
    }
    Ok(())
}

/// Gives the shim its byte code, as pip does for a package. A kernel cannot keep any under isolation or with `PYTHONDONTWRITEBYTECODE`,
/// and each of its processes would compile the shim again. The other clusters of the user find the result below `cache`.
pub(super) fn compile(target: &Path, interpreter: &Path, cache: &Path) {
    let kept = cache.join(format!("python-shim-{}", fingerprint(&[])));
    unused::take(&kept);
    let mut python = Command::new(interpreter);
    python.args(["-I", "-S", "-c", include_str!("byte_code.py")]);
    python.arg(target).arg(kept);
    if let Err(error) = venv::follow(python, target, Instant::now() + COMPILE_WITHIN, &mut |_| {}) {
        tracing::warn!(%error, "the Python sources of nbos were not compiled, kernels will start more slowly");
    }
}

/// Puts a complete directory in the place of `target`: a half-written one is never found.
fn place(dir: &Path, target: &Path, fill: impl FnOnce(&Path) -> Result<(), Error>) -> Result<PathBuf, Error> {
    let fresh = write_files(dir).map_err(io_error(target))?;
    fill(fresh.path())?;
    let swap = || {
        let damaged = tempfile::Builder::new().prefix(".old-").tempdir_in(dir)?;
        match fs::rename(target, damaged.path()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        match fs::rename(fresh.path(), target) {
            // Another process was faster; its copy is the same.
            Err(_) if target.is_dir() => {}
            renamed => renamed?,
        }
        File::open(dir)?.sync_all()
    };
    swap().map_err(io_error(target))?;
    Ok(target.to_owned())
}

/// The shim in a new directory, on the disk before the directory gets its name.
fn write_files(dir: &Path) -> io::Result<tempfile::TempDir> {
    nbos_private::make_dir(dir)?;
    let fresh = tempfile::Builder::new()
        .prefix(".shim-")
        .permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700))
        .tempdir_in(dir)?;
    for (name, content) in files::FILES {
        let path = fresh.path().join(name);
        if let Some(parent) = path.parent() {
            nbos_private::make_dir(parent)?;
        }
        let mut file = File::create(path)?;
        file.write_all(content)?;
        file.sync_all()?;
    }
    Ok(fresh)
}

/// Names what is in the directory: the shim's files and what was installed beside them.
fn fingerprint(beside: &[&str]) -> String {
    let mut hasher = blake3::Hasher::new();
    for text in beside {
        hasher.update(&(text.len() as u64).to_le_bytes());
        hasher.update(text.as_bytes());
    }
    for (name, content) in files::FILES {
        hasher.update(name.as_bytes());
        hasher.update(&(content.len() as u64).to_le_bytes());
        hasher.update(content);
    }
    hasher.finalize().to_hex()[..16].to_owned()
}

/// Digest of every file of a directory that is neither the shim's nor made by Python.
fn digest_beside(target: &Path) -> io::Result<Vec<u8>> {
    let (mut found, mut open) = (Vec::new(), vec![target.to_owned()]);
    while let Some(dir) = open.pop() {
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let (name, path) = (entry.file_name(), entry.path());
            if name == COMPILED
                || [BESIDE, files::SCANNER, "nbos_kernel", "requirements.txt"]
                    .iter()
                    .any(|own| path == target.join(own))
            {
                continue;
            }
            match entry.file_type()?.is_dir() {
                true => open.push(path),
                false => found.push(path),
            }
        }
    }
    found.sort();
    let mut hasher = blake3::Hasher::new();
    for path in found {
        let content = fs::read(&path)?;
        let name = path.strip_prefix(target).unwrap_or(&path);
        hasher.update(name.as_os_str().as_encoded_bytes());
        hasher.update(&(content.len() as u64).to_le_bytes());
        hasher.update(&content);
    }
    Ok(hasher.finalize().as_bytes().to_vec())
}

fn io_error(path: &Path) -> impl Fn(io::Error) -> Error + use<> {
    let path = path.to_owned();
    move |source| Error::Io {
        path: path.clone(),
        source,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requirements_are_found_by_name() {
        let found = requirements_of(&["blake3", "six"]);
        assert!(found.iter().any(|line| line.starts_with("blake3==")), "{found:?}");
        assert!(requirements_of(&["blake"]).is_empty() && requirements_of(&[]).is_empty());
    }

    #[test]
    fn unpacked_once_and_whole() {
        let dir = tempfile::tempdir().unwrap();
        let path = unpack(dir.path()).unwrap();
        assert!(path.join("nbos_kernel/__main__.py").is_file());
        let marker = path.join("nbos_kernel/marker");
        fs::write(&marker, "").unwrap();
        assert_eq!(unpack(dir.path()).unwrap(), path);
        assert!(marker.is_file(), "it was unpacked again");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "temporary files are left");
    }

    #[test]
    fn damaged_sources_are_written_again() {
        let dir = tempfile::tempdir().unwrap();
        let path = unpack(dir.path()).unwrap();
        let compiled = path.join("nbos_kernel").join(COMPILED);
        fs::create_dir(&compiled).unwrap();
        let (emptied, cut, lost) = (
            "nbos_kernel/__init__.py",
            "nbos_kernel/__main__.py",
            "nbos_kernel/internal/detect/capture.py",
        );
        fs::write(path.join(emptied), "").unwrap();
        fs::write(path.join(cut), &fs::read(path.join(cut)).unwrap()[..10]).unwrap();
        fs::remove_file(path.join(lost)).unwrap();
        assert_eq!(unpack(dir.path()).unwrap(), path);
        for (name, content) in files::FILES {
            assert_eq!(fs::read(path.join(name)).unwrap(), *content, "{name}");
        }
        assert!(
            !compiled.exists(),
            "Python would run what it compiled from the damaged files"
        );
    }

    #[test]
    fn python_imports_the_shim_without_compiling_it() {
        const IMPORT: &str = "
import importlib.machinery, pathlib, sys
importlib.machinery.SourceFileLoader.source_to_code = None
for path in pathlib.Path(sys.argv[1]).rglob('*.py'):
    assert importlib.machinery.SourceFileLoader('it', str(path)).get_code('it').co_filename == str(path)
";
        let (python, cache) = (Path::new("python3"), tempfile::tempdir().unwrap());
        let is_compiled = |shim: &Path| {
            let status = Command::new(python).args(["-IBc", IMPORT]).arg(shim).status();
            status.unwrap().success()
        };
        let files_in = |dir: &Path| fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
        let cut = |path: PathBuf| fs::write(&path, &fs::read(&path).unwrap()[..20]).unwrap();
        let states = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [first, second] = states.each_ref().map(|state| unpack(state.path()).unwrap());
        assert!(!is_compiled(&first));
        compile(&first, python, cache.path());
        assert!(is_compiled(&first));

        let kept = files_in(cache.path()).find(|path| path.is_dir()).unwrap();
        files_in(&kept).take(5).for_each(cut);
        compile(&second, python, cache.path());
        assert!(is_compiled(&second), "the cache of another cluster was damaged");

        files_in(&first.join("nbos_kernel").join(COMPILED)).for_each(cut);
        assert!(!is_compiled(&first));
        compile(&first, python, Path::new("/dev/null"));
        assert!(is_compiled(&first), "no cache could be written");
    }

    #[test]
    fn damaged_packages_beside_it_are_installed_again() {
        use crate::python::interpreter::tests::script;
        let dir = tempfile::tempdir().unwrap();
        // Called as `python -m pip install … --target DIR NAME`.
        let pip = script(
            dir.path(),
            "python",
            "while [ \"$1\" != --target ]; do shift; done; mkdir -p \"$2/$3\"; echo code > \"$2/$3/__init__.py\"",
        );
        let state = dir.path().join("state");
        let install = || unpack_with(&state, &pip, &["blake3"], &mut |_| {}).unwrap();
        let path = install();
        let source = path.join("blake3/__init__.py");
        fs::write(path.join("kept"), "").unwrap();
        assert_eq!(install(), path);
        assert!(!path.join("kept").exists(), "a change beside the shim was not noticed");
        fs::write(&source, "").unwrap();
        assert_eq!(install(), path);
        assert_eq!(fs::read_to_string(&source).unwrap(), "code\n");
        assert_eq!(fs::read_dir(&state).unwrap().count(), 1, "temporary files are left");
    }
}
