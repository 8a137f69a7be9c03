//! What a private environment holds.

use std::path::Path;

use super::error::Error;
use super::shim;
use crate::config::PythonSection;

/// These have wheels for Python 3.15. The default list itself stays, because all nodes must agree on it during an upgrade.
const NEWER: [(&str, &str); 4] = [
    ("numpy==", "2.6.0"),
    ("pandas==", "3.1.2"),
    ("scikit-learn==", "1.10.0"),
    ("matplotlib==", "3.11.2"),
];

/// pip requirements, one a line: the shim's own, then those of `[python] packages`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Requirements {
    lines: Vec<String>,
}

impl Requirements {
    pub(super) fn new(packages: &[String]) -> Self {
        let own = shim::requirements().lines();
        let lines = own.chain(packages.iter().map(String::as_str)).map(str::trim);
        let lines = lines
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
            .map(str::to_owned);
        Self { lines: lines.collect() }
    }

    /// What a file lists, as people save it. Files that it names lie beside it.
    pub(super) fn add_file(&mut self, path: &Path) -> Result<(), Error> {
        let path = &std::path::absolute(path).unwrap_or_else(|_| path.to_path_buf());
        let bytes = std::fs::read(path).map_err(|source| Error::Io {
            path: path.clone(),
            source,
        })?;
        let beside = path.parent().unwrap_or(path);
        let text = decode(&bytes);
        let lines = text.lines().map(str::trim_end);
        self.lines.extend(
            lines
                .filter(|line| !line.trim().is_empty())
                .map(|line| settled(line, beside)),
        );
        Ok(())
    }

    /// The list that stands for the default one on a Python that is too new for it. An admin's own list has none.
    pub(super) fn for_newer_python(&self) -> Option<Self> {
        if *self != Self::new(&PythonSection::default().packages) {
            return None;
        }
        let mut lines = self.lines.clone();
        for (name, version) in NEWER {
            lines.retain(|line| !line.starts_with(name));
            lines.push(format!("{name}{version}"));
        }
        Some(Self { lines })
    }

    pub(super) fn count(&self) -> usize {
        self.lines.len()
    }

    /// The content of a `requirements.txt`.
    pub(super) fn text(&self) -> String {
        self.lines.iter().map(|line| format!("{line}\n")).collect()
    }

    /// Names the environment: another list or another interpreter makes another one, and the old one stays usable.
    pub(super) fn fingerprint(&self, interpreter: &str) -> String {
        let mut hasher = blake3::Hasher::new();
        hasher.update(interpreter.as_bytes());
        hasher.update(b"\n");
        hasher.update(self.text().as_bytes());
        // 64 bits are plenty to tell a handful of environments apart, and keep paths short.
        hasher.finalize().to_hex()[..16].to_owned()
    }
}

/// The requirements of a file, one each, for other hosts: files that it names count from where it lies.
pub fn requirement_lines(path: &Path) -> Result<Vec<String>, Error> {
    let mut found = Requirements { lines: Vec::new() };
    found.add_file(path)?;
    let is_one = |line: &String| !line.trim_start().starts_with('#');
    Ok(joined(found.lines.into_iter().filter(is_one)))
}

/// A line that ends with a backslash goes on with the next one, as in lists with hashes.
fn joined(lines: impl Iterator<Item = String>) -> Vec<String> {
    let mut whole: Vec<String> = Vec::new();
    let mut goes_on = false;
    for line in lines {
        let (text, more) = match line.strip_suffix('\\') {
            Some(text) => (text.trim(), true),
            None => (line.trim(), false),
        };
        match whole.last_mut().filter(|_| goes_on) {
            Some(last) => *last = format!("{last} {text}"),
            None => whole.push(text.to_owned()),
        }
        goes_on = more;
    }
    whole
}

/// Text in UTF-8 or, with its byte-order mark, in UTF-16, as PowerShell's `pip freeze > requirements.txt` writes it.
fn decode(bytes: &[u8]) -> String {
    let pairs = |of: fn([u8; 2]) -> u16| -> Vec<u16> { bytes[2..].as_chunks().0.iter().copied().map(of).collect() };
    match bytes {
        [0xff, 0xfe, ..] => String::from_utf16_lossy(&pairs(u16::from_le_bytes)),
        [0xfe, 0xff, ..] => String::from_utf16_lossy(&pairs(u16::from_be_bytes)),
        _ => String::from_utf8_lossy(bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes)).into_owned(),
    }
}

/// The list is copied into the environment: a file that a line names is named so that it is found from there.
fn settled(line: &str, beside: &Path) -> String {
    const NAMING: [&str; 6] = ["-r", "--requirement", "-c", "--constraint", "-e", "--editable"];
    let parts = line.split_once([' ', '=']).or_else(|| line.split_at_checked(2));
    match parts {
        Some((option, file)) if NAMING.contains(&option) && !file.contains("://") => {
            format!("{option} {}", beside.join(file.trim()).display())
        }
        _ if line.starts_with("./") || line.starts_with("../") => beside.join(line).display().to_string(),
        _ => line.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_as_people_save_it() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name).display().to_string();
        let text = "numpy==2.3.5 \r\n\r\n# why\r\n-r more.txt\r\n-cpins.txt\r\n./own\r\npandas >= 2\r\n--index-url https://a.example/simple\r\n";
        let wanted = [
            "numpy==2.3.5".to_owned(),
            "# why".to_owned(),
            format!("-r {}", at("more.txt")),
            format!("-c {}", at("pins.txt")),
            at("./own"),
            "pandas >= 2".to_owned(),
            "--index-url https://a.example/simple".to_owned(),
        ];
        let utf16: Vec<u8> = [0xff, 0xfe]
            .into_iter()
            .chain(text.encode_utf16().flat_map(u16::to_le_bytes))
            .collect();
        for bytes in [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            utf16,
        ] {
            std::fs::write(dir.path().join("requirements.txt"), bytes).unwrap();
            let mut found = Requirements { lines: Vec::new() };
            found.add_file(&dir.path().join("requirements.txt")).unwrap();
            assert_eq!(found.lines, wanted);
        }
        let hashed = dir.path().join("hashed.txt");
        std::fs::write(
            &hashed,
            "# made by a tool\na==1 \\\n    --hash=sha256:0 \\\n    --hash=sha256:1\n    # via b\nb==2\n",
        )
        .unwrap();
        assert_eq!(
            requirement_lines(&hashed).unwrap(),
            ["a==1 --hash=sha256:0 --hash=sha256:1", "b==2"]
        );
        let missing = Requirements::new(&[]).add_file(&dir.path().join("none.txt"));
        assert!(matches!(missing, Err(Error::Io { .. })));
    }

    #[test]
    fn fingerprint_depends_on_list_and_interpreter() {
        let some = Requirements::new(&["numpy==2".into()]);
        let other = Requirements::new(&["numpy==3".into()]);
        assert_eq!(
            some.fingerprint("a"),
            Requirements::new(&[" numpy==2 ".into(), "# why".into()]).fingerprint("a")
        );
        assert_ne!(some.fingerprint("a"), some.fingerprint("b"));
        assert_ne!(some.fingerprint("a"), other.fingerprint("a"));
        assert!(
            some.text().contains("ipykernel==") && some.text().ends_with("numpy==2\n"),
            "{}",
            some.text()
        );
    }

    #[test]
    fn only_the_default_list_gets_newer_versions() {
        let mut packages = PythonSection::default().packages;
        let text = Requirements::new(&packages).for_newer_python().unwrap().text();
        let of_numpy: Vec<_> = text.lines().filter(|line| line.starts_with("numpy")).collect();
        assert_eq!(of_numpy, ["numpy==2.6.0"]);
        assert!(text.contains("ipykernel==") && text.contains("tqdm==4.67.1"));
        packages.push("polars".into());
        assert_eq!(Requirements::new(&packages).for_newer_python(), None);
    }
}
