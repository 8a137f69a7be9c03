//! Lists the Python shim's files and compiles its scanner, so that the binary can carry them.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

/// The scanner's file, which lies beside the package.
const SCANNER: &str = "nbos-scanner.so";

fn main() -> io::Result<()> {
    let manifest = PathBuf::from(variable("CARGO_MANIFEST_DIR")?);
    let out = PathBuf::from(variable("OUT_DIR")?);
    let python = manifest.join("../../actors/python/shim");
    let package = python.join("nbos_kernel");
    println!("cargo::rerun-if-changed={}", package.display());
    println!("cargo::rerun-if-changed={}", python.join("requirements.txt").display());

    // The builder of projects' environments reads the requirements.
    let mut files = vec![python.join("requirements.txt")];
    collect(&package, &mut files)?;
    // Directory order is the file system's; the hash of the shim must not depend on it.
    files.sort();
    // An unpacked shim has no Cargo.toml from which to read its version.
    let version = out.join("version.py");
    fs::write(&version, format!("VERSION = {:?}\n", variable("CARGO_PKG_VERSION")?))?;
    let mut code = String::from("pub(super) const FILES: &[(&str, &[u8])] = &[\n");
    for file in &files {
        let name = file.strip_prefix(&python).map_err(io::Error::other)?;
        let file = if name.ends_with("internal/version.py") {
            &version
        } else {
            file
        };
        let _ = writeln!(
            code,
            "    ({:?}, include_bytes!({:?})),",
            name.display().to_string(),
            file.display().to_string()
        );
    }
    if let Some(library) = compile_scanner(&manifest.join("../../actors/python/scanner"), &out)? {
        let _ = writeln!(
            code,
            "    (SCANNER, include_bytes!({:?})),",
            library.display().to_string()
        );
    }
    code.push_str("];\n");
    let _ = writeln!(code, "pub(super) const SCANNER: &str = {SCANNER:?};");
    let requirements = python.join("requirements.txt").display().to_string();
    let _ = writeln!(
        code,
        "pub(super) const REQUIREMENTS: &str = include_str!({requirements:?});"
    );
    fs::write(out.join("shim_files.rs"), code)
}

fn variable(name: &str) -> io::Result<OsString> {
    env::var_os(name).ok_or_else(|| io::Error::other("not run by cargo"))
}

/// Gives the library's path, or `None` for a target without shared libraries. The library is optimised in every profile.
fn compile_scanner(sources: &Path, out: &Path) -> io::Result<Option<PathBuf>> {
    println!("cargo::rerun-if-changed={}", sources.display());
    let library = out.join(SCANNER);
    let mut rustc = Command::new(variable("RUSTC")?);
    rustc
        .current_dir(sources)
        .args(["@arguments", "src/lib.rs", "--target"])
        .arg(variable("TARGET")?);
    if let Ok(linker) = env::var("RUSTC_LINKER") {
        rustc.arg(format!("-Clinker={linker}"));
    }
    // The library of an earlier build must not pass for this build's.
    let _ = fs::remove_file(&library);
    let output = rustc.arg("-o").arg(&library).output()?;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&output.stderr)));
    }
    // rustc leaves out a crate type that the target lacks, and succeeds.
    if !library.exists() {
        println!(
            "cargo::warning=this target has no shared libraries, so kernels will find changes without the scanner"
        );
        return Ok(None);
    }
    Ok(Some(library))
}

fn collect(dir: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            collect(&path, files)?;
        } else if path.extension().is_some_and(|extension| extension == "py") {
            files.push(path);
        }
    }
    Ok(())
}
