//! Lists the pages of errors so that the binary can carry them.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::{env, fs, io};

fn main() -> io::Result<()> {
    let directory = |name| {
        env::var_os(name)
            .map(PathBuf::from)
            .ok_or_else(|| io::Error::other("not run by cargo"))
    };
    let errors = directory("CARGO_MANIFEST_DIR")?.join("../../docs/errors");
    println!("cargo::rerun-if-changed={}", errors.display());
    let pages = fs::read_dir(errors)?.map(|entry| Ok(entry?.path()));
    let mut pages = pages.collect::<io::Result<Vec<_>>>()?;
    pages.retain(|page| page.extension().is_some_and(|extension| extension == "md"));
    pages.sort();
    let mut code = String::from("const PAGES: &[(&str, &str)] = &[\n");
    for page in &pages {
        let name = page.file_stem().unwrap_or_default();
        let _ = writeln!(code, "    ({name:?}, include_str!({page:?})),");
    }
    fs::write(directory("OUT_DIR")?.join("error_pages.rs"), code + "];\n")
}
