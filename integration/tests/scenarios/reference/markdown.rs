//! The parts of a Markdown page that tests look at.

use std::collections::BTreeMap;

use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};

use crate::repository::tidy::files;

#[derive(Default)]
pub(crate) struct Document {
    pub(crate) text: String,
    /// The level and the text of each.
    pub(crate) headings: Vec<(usize, String)>,
    /// The targets of links and images.
    pub(crate) links: Vec<String>,
    pub(crate) blocks: Vec<Block>,
}

/// A block of code.
pub(crate) struct Block {
    pub(crate) language: String,
    pub(crate) code: String,
    pub(crate) line: usize,
    /// The text of an HTML comment on the line above.
    pub(crate) mark: Option<String>,
}

/// Every page of the repository, by its path.
pub(crate) fn documents() -> BTreeMap<String, Document> {
    let pages = files(".md").into_iter();
    pages.map(|(path, text)| (path, Document::parse(&text))).collect()
}

impl Document {
    pub(crate) fn parse(text: &str) -> Self {
        let mut document = Self {
            text: text.to_owned(),
            ..Self::default()
        };
        // The text since the last heading or block began.
        let mut inside = String::new();
        for (event, range) in Parser::new_ext(text, Options::ENABLE_TABLES).into_offset_iter() {
            match event {
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    document.links.push(dest_url.into_string());
                }
                Event::Html(html) | Event::InlineHtml(html) => {
                    let targets = ["src=\"", "href=\""].into_iter().flat_map(|it| html.split(it).skip(1));
                    document
                        .links
                        .extend(targets.filter_map(|it| it.split('"').next()).map(str::to_owned));
                }
                Event::Start(Tag::Heading { .. }) => inside.clear(),
                Event::Text(part) | Event::Code(part) => inside.push_str(&part),
                Event::End(TagEnd::Heading(level)) => document.headings.push((level as usize, inside.clone())),
                Event::Start(Tag::CodeBlock(kind)) => {
                    inside.clear();
                    let before = &text[..range.start];
                    let above = before.trim_end().lines().next_back().unwrap_or_default().trim();
                    let comment = above.strip_prefix("<!--").and_then(|it| it.strip_suffix("-->"));
                    document.blocks.push(Block {
                        language: match kind {
                            CodeBlockKind::Fenced(language) => language.into_string(),
                            CodeBlockKind::Indented => String::new(),
                        },
                        code: String::new(),
                        line: before.matches('\n').count() + 1,
                        mark: comment.map(|it| it.trim().to_owned()),
                    });
                }
                Event::End(TagEnd::CodeBlock) => {
                    document.blocks.last_mut().expect("the block has begun").code = inside.clone();
                }
                _ => {}
            }
        }
        document
    }

    /// The anchors that GitHub and mdbook give to the headings.
    pub(crate) fn anchors(&self) -> Vec<String> {
        let mut seen = BTreeMap::new();
        let anchors = self.headings.iter().map(|(_, title)| {
            let mut slug = title.to_lowercase().replace(' ', "-");
            slug.retain(|it| it.is_alphanumeric() || it == '-' || it == '_');
            match *seen
                .entry(slug.clone())
                .and_modify(|earlier| *earlier += 1)
                .or_insert(0)
            {
                0 => slug,
                earlier => format!("{slug}-{earlier}"),
            }
        });
        anchors.collect()
    }
}

impl Block {
    /// The commands of a shell block, each on one line. In a `console` block they follow `$ `.
    pub(crate) fn commands(&self) -> Vec<String> {
        let code = self.code.replace("\\\n", " ");
        match self.language.as_str() {
            "sh" | "bash" | "shell" => code.lines().map(str::to_owned).collect(),
            "console" => code
                .lines()
                .filter_map(|it| it.strip_prefix("$ "))
                .map(str::to_owned)
                .collect(),
            _ => Vec::new(),
        }
    }
}
