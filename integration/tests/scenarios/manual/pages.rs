//! The pages of the manual: their links lead somewhere, their commands exist, and error pages have one form.

use clap::Parser;
use nbos::command::Cli;

use crate::reference::WIDTH;
use crate::reference::markdown::{Document, documents};
use crate::repository::tidy::root;

#[track_caller]
fn assert_none(faults: &[String]) {
    assert!(faults.is_empty(), "\n{}\n", faults.join("\n"));
}

#[test]
fn links_and_their_anchors_lead_somewhere() {
    let mut faults = Vec::new();
    for (path, document) in documents() {
        let page = root().join(&path);
        for link in document.links.iter().filter(|link| !link.contains(':')) {
            let (file, anchor) = link.split_once('#').unwrap_or((link.as_str(), ""));
            let target = if file.is_empty() {
                page.clone()
            } else {
                page.with_file_name(file)
            };
            if !target.exists() {
                faults.push(format!("{path} links to {link}, which does not exist"));
            } else if !anchor.is_empty() && target.extension().is_some_and(|it| it == "md") {
                let anchors = Document::parse(&std::fs::read_to_string(target).expect("a page")).anchors();
                if !anchors.iter().any(|it| it == anchor) {
                    faults.push(format!("{path} links to {link}, but that page has only {anchors:?}"));
                }
            }
        }
    }
    assert_none(&faults);
}

#[test]
fn every_nbos_command_in_a_shell_block_is_understood() {
    let (mut faults, mut count) = (Vec::new(), 0);
    for (path, document) in documents() {
        for block in &document.blocks {
            for command in block.commands() {
                let Some(words) = nbos_words(&command) else { continue };
                count += 1;
                if let Some(error) = Cli::try_parse_from(words).err().filter(clap::Error::use_stderr) {
                    faults.push(format!("{path}:{}: {command}\n{error}", block.line));
                }
            }
        }
    }
    assert!(count > 0, "no command was found");
    assert_none(&faults);
}

/// The words of an `nbos` command that begins the line, up to the first operator of the shell.
fn nbos_words(line: &str) -> Option<Vec<String>> {
    let words = shlex::split(line)?.into_iter();
    let words = words.skip_while(|word| word == "sudo" || word.contains('='));
    let is_operator = |word: &str| word.trim_start_matches('2').starts_with(['|', '&', '>', '<', ';']);
    let words: Vec<_> = words.take_while(|word| !is_operator(word)).collect();
    (words.first()? == "nbos").then_some(words)
}

#[test]
fn error_pages_say_what_happened_why_and_what_to_do() {
    const SECTIONS: [&str; 3] = ["What happened", "Why", "What to do"];
    let mut faults = Vec::new();
    for (path, page) in documents().iter().filter(|(path, _)| path.starts_with("docs/errors/")) {
        let sections = page.headings.iter().skip(1).filter(|(level, _)| *level <= 2);
        if !sections.map(|(_, title)| title).eq(SECTIONS) {
            faults.push(format!("{path} must have these sections, with `##`: {SECTIONS:?}"));
        }
        // The title stands alone, and every section has text.
        let has_text = page.text.split("\n## ").map(|part| part.trim().contains('\n'));
        if !has_text.eq([false, true, true, true]) {
            faults.push(format!(
                "{path} must have text in each section, and none above the first"
            ));
        }
        let long = page
            .text
            .lines()
            .zip(1..)
            .filter(|(line, _)| line.chars().count() > WIDTH);
        faults.extend(long.map(|(_, number)| format!("{path}:{number} is longer than {WIDTH} characters")));
    }
    assert_none(&faults);
}
