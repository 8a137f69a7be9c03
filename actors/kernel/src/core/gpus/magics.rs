//! The magics `%%gpu` and `%gpu`. The replica reads them, because a cell needs its GPUs before its code runs. Python gets the cell without
//! them; one that it still meets is misplaced, and Python says so.

use nbos_protocol::{GpuKind, GpuWish};

/// Cell magics whose body is Python.
const OF_PYTHON: [&str; 5] = ["gpu", "time", "timeit", "capture", "prun"];

/// Cell magics whose body is a text, in which `%%gpu` is only a word.
const OF_TEXT: [&str; 10] = [
    "writefile",
    "file",
    "markdown",
    "html",
    "HTML",
    "latex",
    "svg",
    "SVG",
    "javascript",
    "js",
];

const USAGE: &str = "write for example `%%gpu 1` or `%%gpu 2 --memory 40G --model A100`";

/// What the magics of a cell ask for.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Magics {
    /// `%%gpu`: for this cell.
    pub(super) cell: Option<GpuWish>,
    /// The last `%gpu`: for this cell and all later ones.
    pub(super) notebook: Option<GpuWish>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Line {
    CellGpu,
    NotebookGpu,
    /// `%nbos`, which is placed like `%gpu`.
    Nbos,
    /// Another cell magic before the cell's code.
    CellMagic,
    /// A comment or an empty line before the cell's code.
    Comment,
    Other,
}

impl Magics {
    /// An error says what is wrong with one of them.
    pub(super) fn of(code: &str) -> Result<Self, String> {
        let mut magics = Self::default();
        for (line, kind) in classify(code) {
            match kind {
                Line::CellGpu if magics.cell.is_some() => return Err("the cell has `%%gpu` twice".to_owned()),
                Line::CellGpu => magics.cell = Some(wish(line)?),
                Line::NotebookGpu => magics.notebook = Some(wish(line)?),
                Line::Nbos | Line::CellMagic | Line::Comment | Line::Other => {}
            }
        }
        Ok(magics)
    }
}

/// The code as Python is to see it; none when it has no such magic. A magic becomes a comment, so that lines keep their numbers. Above
/// another cell magic it becomes an empty line, as comments above that one do, because IPython takes a cell magic only as the first line.
pub(super) fn without_magics(code: &str) -> Option<String> {
    let lines = classify(code);
    let is_ours = |kind| matches!(kind, Line::CellGpu | Line::NotebookGpu | Line::Nbos);
    lines.iter().find(|(_, kind)| is_ours(*kind))?;
    let last_magic = lines.iter().rposition(|(_, kind)| *kind == Line::CellMagic);
    let rewritten = lines.iter().enumerate().map(|(number, &(line, kind))| {
        let is_above_magic = last_magic.is_some_and(|last| number < last);
        match kind {
            Line::CellGpu if last_magic.is_some() => "\n".to_owned(),
            Line::NotebookGpu | Line::Nbos | Line::Comment if is_above_magic => "\n".to_owned(),
            Line::CellGpu | Line::NotebookGpu | Line::Nbos => line.replacen('%', "# %", 1),
            Line::CellMagic | Line::Comment | Line::Other => line.to_owned(),
        }
    });
    Some(rewritten.collect())
}

/// The lines of a cell that ask for GPUs.
pub(in crate::core) fn gpu_magics(code: &str) -> String {
    let lines = classify(code).into_iter();
    let ours = lines.filter(|(_, kind)| matches!(kind, Line::CellGpu | Line::NotebookGpu));
    ours.flat_map(|(line, _)| [line.trim(), "\n"]).collect()
}

/// The lines of a cell that begin with `%nbos`.
pub(in crate::core) fn nbos_magics(code: &str) -> impl Iterator<Item = &str> {
    let ours = classify(code).into_iter().filter(|(_, kind)| *kind == Line::Nbos);
    ours.map(|(line, _)| line.trim())
}

/// Each line with its end; none for a cell that cannot have the magics, as most cells.
fn classify(code: &str) -> Vec<(&str, Line)> {
    if !code.contains("%gpu") && !code.contains("%nbos") {
        return Vec::new();
    }
    let (mut is_head, mut is_python, mut statement) = (true, true, Statement::default());
    let kind_of = |line: &str| {
        let text = line.trim();
        let first = text.split_whitespace().next().unwrap_or_default();
        if is_head && let Some(name) = first.strip_prefix("%%") {
            is_head = !OF_TEXT.contains(&name);
            is_python &= OF_PYTHON.contains(&name);
            return if name == "gpu" { Line::CellGpu } else { Line::CellMagic };
        }
        if is_head && (text.is_empty() || text.starts_with('#')) {
            return Line::Comment;
        }
        // Only Python knows what a capture has cost.
        let is_why = text
            .split('#')
            .take(1)
            .flat_map(str::split_whitespace)
            .eq(["%nbos", "why"]);
        if is_python && !is_why && ["%gpu", "%nbos"].contains(&first) && line.starts_with('%') && statement.has_ended()
        {
            return if first == "%gpu" { Line::NotebookGpu } else { Line::Nbos };
        }
        is_head = false;
        statement.read(text);
        Line::Other
    };
    let lines = code.split_inclusive('\n');
    lines.clone().zip(lines.map(kind_of)).collect()
}

/// How far a Python statement is open at the end of a line. Inside one, `%gpu` is a part of a string or an operation.
#[derive(Default)]
struct Statement {
    quote: Option<&'static str>,
    brackets: usize,
    is_continued: bool,
}

impl Statement {
    fn has_ended(&self) -> bool {
        self.quote.is_none() && self.brackets == 0 && !self.is_continued
    }

    fn read(&mut self, line: &str) {
        let is_command = self.has_ended() && line.starts_with(['%', '!']);
        let mut rest = if is_command { &[][..] } else { line.as_bytes() };
        while let Some(byte) = rest.first() {
            let begins = |quote: &&str| rest.starts_with(quote.as_bytes());
            let quote = ["'''", "\"\"\"", "'", "\""].into_iter().find(begins);
            let mut length = 1;
            match (self.quote, byte) {
                (Some(open), _) if begins(&open) => (self.quote, length) = (None, open.len()),
                (Some(_), b'\\') => length = 2,
                (Some(_), _) => {}
                (None, b'#') => break,
                (None, b'(' | b'[' | b'{') => self.brackets += 1,
                (None, b')' | b']' | b'}') => self.brackets = self.brackets.saturating_sub(1),
                (None, _) => (self.quote, length) = (quote, quote.map_or(1, str::len)),
            }
            rest = rest.get(length..).unwrap_or_default();
        }
        self.is_continued = line.ends_with('\\');
        self.quote = self.quote.filter(|quote| quote.len() > 1 || self.is_continued);
    }
}

/// Reads `%%gpu [N] [--memory SIZE] [--model NAME]`.
fn wish(line: &str) -> Result<GpuWish, String> {
    let wrong = |why: String| format!("`{}`: {why}; {USAGE}", line.trim());
    let plain = line.replace(char::is_whitespace, " ");
    let words = shlex::split(&plain).ok_or_else(|| wrong("a quote is not closed".to_owned()))?;
    let mut words = words.iter().skip(1).map(String::as_str);
    let (mut count, mut kind) = (None, GpuKind::default());
    while let Some(word) = words.next() {
        let (option, value) = word
            .split_once('=')
            .map_or((word, None), |(option, value)| (option, Some(value)));
        let mut value = || {
            let value = value.or_else(|| words.next());
            let value = value.filter(|value| !value.starts_with("--") && value.contains(char::is_alphanumeric));
            value.ok_or_else(|| wrong(format!("`{option}` needs a value")))
        };
        match option {
            "--memory" => {
                let size = value()?;
                kind.memory = bytes(size).ok_or_else(|| wrong(format!("`{size}` is not a size with a unit")))?;
            }
            "--model" => kind.model = Some(value()?.to_owned()),
            _ if count.is_none() && !word.starts_with("--") => {
                let number = word
                    .parse()
                    .map_err(|_| wrong(format!("`{word}` is not a number of GPUs")))?;
                count = Some(number);
            }
            _ => return Err(wrong(format!("`{word}` is not an option"))),
        }
    }
    Ok(GpuWish::new(count.unwrap_or(1), kind))
}

/// `G` is 10^9 bytes, so that a card satisfies the size on its label: one of "80 GB" has less than 80 GiB.
fn bytes(size: &str) -> Option<u64> {
    let (number, unit) = size.split_at(size.find(char::is_alphabetic)?);
    let unit = match unit.to_ascii_lowercase().trim_end_matches('b') {
        "m" => 1e6,
        "g" => 1e9,
        "mi" => f64::from(1 << 20),
        "gi" => f64::from(1 << 30),
        _ => return None,
    };
    let number: f64 = number.trim().parse().ok()?;
    (number > 0.0).then_some((number * unit) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(code: &str) -> (Option<u32>, Option<u32>) {
        let Magics { cell, notebook } = Magics::of(code).unwrap();
        (cell.map(|wish| wish.count), notebook.map(|wish| wish.count))
    }

    #[test]
    fn the_cell_magic_stands_anywhere_above_the_code() {
        for (code, seen) in [
            ("\n%%gpu 2\nx = 1", "\n# %%gpu 2\nx = 1"),
            ("# train\r\n%%gpu 2\r\nx", "# train\r\n# %%gpu 2\r\nx"),
            ("  %%gpu\u{a0}2 # two\n  x", "  # %%gpu\u{a0}2 # two\n  x"),
            ("%%gpu 2\n%%time\nx", "\n%%time\nx"),
            ("%%time\n%%gpu 2\nx", "%%time\n\nx"),
            (
                "# train\n%%gpu 2\n%%capture out\n%%time\n# it\nx",
                "\n\n%%capture out\n%%time\n# it\nx",
            ),
            ("%%bash\n%%gpu 2\nnvidia-smi", "%%bash\n\nnvidia-smi"),
        ] {
            assert_eq!(counts(code), (Some(2), None), "{code}");
            assert_eq!(without_magics(code).as_deref(), Some(seen));
        }
    }

    #[test]
    fn the_line_magic_stands_between_statements() {
        for (code, seen) in [
            ("%gpu 2", "# %gpu 2"),
            ("import torch\n%gpu 1\n%gpu 2\nx", "import torch\n# %gpu 1\n# %gpu 2\nx"),
            ("%gpu 2\n%%time\nx", "\n%%time\nx"),
            ("!echo it's (\n%gpu 2", "!echo it's (\n# %gpu 2"),
            ("s = '''a\\'''' # (\n%gpu 2", "s = '''a\\'''' # (\n# %gpu 2"),
        ] {
            assert_eq!(counts(code), (None, Some(2)), "{code}");
            assert_eq!(without_magics(code).as_deref(), Some(seen));
        }
    }

    #[test]
    fn other_mentions_are_left_to_python() {
        for code in [
            "x = '%%gpu'",
            "x\n%%gpu 2",
            "%%gpuish\nx",
            "%%gpu?",
            "%gpu?",
            "if x:\n    %gpu 2",
            "s = \"\"\"\n%gpu 2\n\"\"\"",
            "rest = (count\n%gpu )",
            "rest = count \\\n%gpu",
            "%%writefile cell.py\n%%gpu 2",
            "%%bash\n%gpu 2",
        ] {
            assert_eq!((counts(code), without_magics(code)), ((None, None), None), "{code}");
        }
    }

    #[test]
    fn options_choose_a_kind() {
        let kind = |memory, model: &str| GpuKind::new(memory, Some(model.to_owned()).filter(|it| !it.is_empty()));
        for (line, count, kind) in [
            ("%%gpu", 1, kind(0, "")),
            ("%%gpu 1 --memory 40G --model A100", 1, kind(40_000_000_000, "A100")),
            ("%%gpu --model='RTX 4090' 2", 2, kind(0, "RTX 4090")),
            ("%%gpu --memory=1.5GiB", 1, kind(3 << 29, "")),
            ("%%gpu 0 --memory 512mb", 0, kind(512_000_000, "")),
        ] {
            assert_eq!(wish(line), Ok(GpuWish::new(count, kind)), "{line}");
        }
    }

    #[test]
    fn a_mistake_is_named() {
        for (code, said) in [
            ("%%gpu two", "`two` is not a number"),
            ("%gpu -1", "`-1` is not a number"),
            ("%%gpu 1 A100", "`A100` is not an option"),
            ("%%gpu --vram 4G", "`--vram` is not an option"),
            ("%%gpu --memory 40", "not a size with a unit"),
            ("%%gpu --memory --model A100", "`--memory` needs a value"),
            ("%%gpu --model", "`--model` needs a value"),
            ("%%gpu --model 'A100", "quote"),
            ("%%gpu 1\n%%gpu 2", "twice"),
        ] {
            let why = Magics::of(code).unwrap_err();
            assert!(why.contains(said), "{code}: {why}");
        }
    }
}
