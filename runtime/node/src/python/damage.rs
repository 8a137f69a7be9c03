//! Finds what a crash or a failing disk does to an installed environment: files without their content.

use std::fs;
use std::path::{Path, PathBuf};

/// A file of an installed package that is empty and should not be. pip notes the size of every file in `RECORD`, also when it changes a
/// package later; files that people removed or edited are their own business.
pub(super) fn find(environment: &Path) -> Option<PathBuf> {
    let entries = |path: &Path| fs::read_dir(path).into_iter().flatten().flatten();
    let libraries = entries(&environment.join("lib")).map(|entry| entry.path().join("site-packages"));
    libraries
        .flat_map(|packages| {
            let infos = entries(&packages).map(|entry| entry.path());
            let infos = infos.filter(|path| path.extension().is_some_and(|extension| extension == "dist-info"));
            infos.map(move |info| (packages.clone(), info.join("RECORD")))
        })
        .find_map(|(packages, record)| {
            let text = fs::read(&record).ok()?;
            if text.is_empty() {
                return Some(record);
            }
            let text = String::from_utf8_lossy(&text);
            text.lines().find_map(|line| emptied(&packages, line))
        })
}

/// The file of a line `path,hash,size`, if it has lost its content.
fn emptied(packages: &Path, line: &str) -> Option<PathBuf> {
    let mut fields = line.rsplitn(3, ',');
    let size: u64 = fields.next()?.parse().ok()?;
    let path = packages.join(fields.nth(1)?.trim_matches('"'));
    (size > 0 && fs::metadata(&path).ok()?.len() == 0).then_some(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_without_their_content_are_damage() {
        let dir = tempfile::tempdir().unwrap();
        let packages = dir.path().join("lib/python3.12/site-packages");
        let info = packages.join("six-1.17.0.dist-info");
        fs::create_dir_all(&info).unwrap();
        let record = info.join("RECORD");
        fs::write(
            &record,
            "six.py,sha256=x,5\n\"a,b.py\",sha256=x,3\npy.typed,,0\ngone.py,sha256=x,9\nRECORD,,\n",
        )
        .unwrap();
        for (name, content) in [("six.py", "edited by its user"), ("a,b.py", "abc"), ("py.typed", "")] {
            fs::write(packages.join(name), content).unwrap();
        }
        assert_eq!(find(dir.path()), None);
        for path in [packages.join("six.py"), packages.join("a,b.py"), record] {
            let before = fs::read(&path).unwrap();
            fs::write(&path, "").unwrap();
            assert_eq!(find(dir.path()), Some(path.clone()));
            fs::write(&path, before).unwrap();
        }
        assert_eq!(find(&dir.path().join("none")), None);
    }
}
