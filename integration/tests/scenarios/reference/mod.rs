//! The pages of `docs/reference`, made from the code. `just reference` writes them, and `comparison` compares them.

pub(crate) mod commands;
mod comparison;
pub(crate) mod configuration;
pub(crate) mod http;
pub(crate) mod lists;
pub(crate) mod markdown;
mod shape;

/// Longest line of a page, in characters.
pub(crate) const WIDTH: usize = 120;

/// A Markdown page that is being written.
struct Page(String);

impl Page {
    /// `source` tells editors where to change the page.
    fn new(title: &str, source: &str) -> Self {
        let mut page = Self(String::new());
        page.heading(1, title);
        page.paragraph(&format!("<!-- `just reference` makes this page from {source}. -->"));
        page
    }

    fn heading(&mut self, level: usize, title: &str) {
        self.verbatim(&format!("{} {title}", "#".repeat(level)));
    }

    fn paragraph(&mut self, text: &str) {
        self.verbatim(&wrap(text, "", ""));
    }

    /// An item of a list, whose further paragraphs are indented below it.
    fn item(&mut self, depth: usize, text: &str) {
        let indent = "  ".repeat(depth);
        self.verbatim(&wrap(text, &format!("{indent}- "), &format!("{indent}  ")));
    }

    fn verbatim(&mut self, block: &str) {
        if !block.is_empty() {
            let gap = if self.0.is_empty() { "" } else { "\n" };
            self.0.push_str(&format!("{gap}{block}\n"));
        }
    }
}

/// Fills lines to [`WIDTH`]. Empty lines separate paragraphs, and a line is never broken inside backquotes.
fn wrap(text: &str, first: &str, later: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for paragraph in text.split("\n\n").filter(|paragraph| !paragraph.trim().is_empty()) {
        let mut words: Vec<String> = Vec::new();
        for word in paragraph.split_whitespace() {
            match words.last_mut() {
                Some(open) if open.matches('`').count() % 2 == 1 => open.push_str(&format!(" {word}")),
                _ => words.push(word.to_owned()),
            }
        }
        let mut line = if lines.is_empty() { first } else { later }.to_owned() + &words[0];
        if !lines.is_empty() {
            lines.push(String::new());
        }
        for word in &words[1..] {
            if line.chars().count() + 1 + word.chars().count() > WIDTH {
                lines.push(std::mem::replace(&mut line, format!("{later}{word}")));
            } else {
                line.push_str(&format!(" {word}"));
            }
        }
        lines.push(line);
    }
    lines.join("\n")
}

/// Ends a help text with a full stop, which clap leaves out.
fn sentence(text: &str) -> String {
    format!("{}.", text.trim_end().trim_end_matches('.'))
}
