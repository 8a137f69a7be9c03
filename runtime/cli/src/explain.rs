//! The pages of `docs/errors`, carried in the program.

include!(concat!(env!("OUT_DIR"), "/error_pages.rs"));

/// The page of a code that is written as `NB0401`, `nb0401` or `401`, as text for a terminal.
pub(crate) fn page(written: &str) -> Option<String> {
    let written = written.trim_matches(|it: char| !it.is_alphanumeric()).to_uppercase();
    let code = format!("NB{:0>4}", written.strip_prefix("NB").unwrap_or(&written));
    let (_, page) = PAGES.iter().find(|(known, _)| *known == code)?;
    Some(without_links(page))
}

/// The most specific code in the text of an error, which is the last: an error names its cause after its own code.
pub(crate) fn code_in(text: &str) -> Option<&'static str> {
    let found = PAGES.iter().filter_map(|(code, _)| Some((text.rfind(code)?, *code)));
    found.max().map(|(_, code)| code)
}

/// A link to another code becomes that code, and a link to the manual gets the page's path in the repository.
fn without_links(page: &str) -> String {
    let (mut text, mut rest) = (String::new(), page);
    while let Some((before, after)) = rest.split_once("](")
        && let Some((before, label)) = before.rsplit_once('[')
        && let Some((target, after)) = after.split_once(')')
    {
        text.push_str(before);
        text.push_str(label);
        if !target.starts_with("NB") {
            text.push_str(&format!(" ({})", target.replacen("../", "docs/", 1)));
        }
        rest = after;
    }
    text + rest
}

#[cfg(test)]
mod tests {
    use nbos_protocol::internal::ErrorCode;

    use super::*;

    #[test]
    fn every_code_has_its_page_in_the_program() {
        for code in ErrorCode::ALL.iter().map(|it| it.as_str()) {
            let page = page(code).unwrap_or_else(|| panic!("write docs/errors/{code}.md"));
            assert!(
                page.starts_with(&format!("# {code}: ")) && !page.contains("]("),
                "{page}"
            );
        }
    }

    #[test]
    fn codes_are_read_as_people_type_and_paste_them() {
        for written in ["nb0401", "401", "0401", "NB401", "[NB0401]", " NB0401: "] {
            assert_eq!(page(written), Some(page("NB0401").unwrap()), "{written}");
        }
        for written in ["", "NB", "9999", "04010", "4 01", "ü", "../NB0401.md"] {
            assert_eq!(page(written), None, "{written}");
        }
    }

    #[test]
    fn links_become_plain_text() {
        let page = "`[gpu]` ([NB0901](NB0901.md)), see [GPUs](../guide/gpus.md).";
        assert_eq!(without_links(page), "`[gpu]` (NB0901), see GPUs (docs/guide/gpus.md).");
    }

    #[test]
    fn the_cause_is_the_code_to_look_up() {
        assert_eq!(
            code_in("error NB0133: refused: gone [NB0506] (HTTP 404)"),
            Some("NB0506")
        );
        assert_eq!(code_in("error NB0140: cannot read NB1.ipynb"), Some("NB0140"));
    }
}
