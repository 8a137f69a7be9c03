//! Columns as wide as their widest cell.

/// A table with a header line; numbers are no wider than words here, so everything is left-aligned.
pub fn table<const N: usize>(header: [&str; N], rows: &[[String; N]]) -> String {
    let header = header.map(str::to_owned);
    let rows: Vec<_> = rows
        .iter()
        .map(|row| row.each_ref().map(|cell| printable(cell)))
        .collect();
    let lines = || std::iter::once(&header).chain(&rows);
    let mut widths = [0; N];
    for line in lines() {
        for (width, cell) in widths.iter_mut().zip(line) {
            *width = (*width).max(cell.chars().count());
        }
    }
    let mut text = String::new();
    for line in lines() {
        let mut row = String::new();
        for (width, cell) in widths.iter().zip(line) {
            row.push_str(&format!("{cell:<width$}  "));
        }
        text.push_str(row.trim_end());
        text.push('\n');
    }
    text
}

/// Users choose the names of files, threads and notebooks; such a text must not break a line or steer the terminal.
pub fn printable(text: &str) -> String {
    // These characters end a line, or turn the direction in which the rest of it is shown.
    let is_layout = |c| matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    text.replace(|c: char| c.is_control() || is_layout(c), "?")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_text_stays_text() {
        for (text, shown) in [
            ("a\nsecond line\u{1b}[2J", "a?second line?[2J"),
            ("\r\t\u{7}", "???"),
            ("\u{9b}31m", "?31m"),
            ("txt.\u{202e}exe é", "txt.?exe é"),
        ] {
            assert_eq!(table(["NAME"], &[[text.to_owned()]]), format!("NAME\n{shown}\n"));
        }
    }

    #[test]
    fn columns_line_up() {
        let rows = [
            ["h1".to_owned(), "über".to_owned()],
            ["host-2".to_owned(), String::new()],
        ];
        assert_eq!(table(["HOST", "X"], &rows), "HOST    X\nh1      über\nhost-2\n");
        assert_eq!(table(["A"], &[]), "A\n");
    }
}
