//! What a directory of the gateway has.

use super::table::table;
use crate::client::FileModel;

pub(crate) fn files(files: &[FileModel]) -> String {
    if files.is_empty() {
        return "no files\n".into();
    }
    let rows = files.iter().map(|file| {
        let ending = if file.is_directory() { "/" } else { "" };
        [
            file.size.map_or_else(|| "-".into(), |size| size.to_string()),
            // Down to the second.
            file.last_modified
                .chars()
                .take(19)
                .collect::<String>()
                .replace('T', " "),
            format!("{}{ending}", file.name),
        ]
    });
    table(["BYTES", "CHANGED (UTC)", "NAME"], &rows.collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_are_told_apart() {
        let file = |name: &str, kind: &str, size| FileModel {
            name: name.to_owned(),
            path: name.to_owned(),
            kind: kind.to_owned(),
            last_modified: "2026-01-02T03:04:05.000006Z".to_owned(),
            writable: true,
            size,
        };
        let shown = files(&[file("a", "directory", None), file("b.txt", "file", Some(12))]);
        let expected =
            "BYTES  CHANGED (UTC)        NAME\n-      2026-01-02 03:04:05  a/\n12     2026-01-02 03:04:05  b.txt\n";
        assert_eq!(shown, expected);
    }
}
