//! Values that a run gives its notebook, as papermill does.

use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::Value;

use super::Error;
use super::language::{Language, python_assignment};
use super::literal::Literal;
use super::yaml;

const HEADING: &str = "# Parameters\n";

/// Variables and their values, in the order in which they were first named.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Parameters {
    values: Vec<(String, Literal)>,
    /// Names are checked when the notebook's language is known, and not at once by Python's rules.
    is_for_any_language: bool,
}

impl Parameters {
    /// Parameters for [`Self::source_in`].
    pub(crate) fn for_any_language() -> Self {
        Self {
            values: Vec::new(),
            is_for_any_language: true,
        }
    }

    /// Puts a text before all others, unless its name has a value.
    pub(crate) fn prepend(&mut self, name: &str, text: &str) {
        if self.get(name).is_none() {
            self.values.insert(0, (name.to_owned(), Literal::Text(text.to_owned())));
        }
    }

    /// Takes a value from the command line: `True`, `False`, `None` and numbers are what they are in Python, all else is a text.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), Error> {
        self.insert(name.to_owned(), Literal::from_word(value))
            .map_err(Error::Parameters)
    }

    /// Takes a text as it is.
    pub fn set_text(&mut self, name: &str, text: &str) -> Result<(), Error> {
        self.insert(name.to_owned(), Literal::Text(text.to_owned()))
            .map_err(Error::Parameters)
    }

    /// Takes the values of a YAML or JSON file.
    pub fn read(&mut self, path: &Path) -> Result<(), Error> {
        let origin = path.display().to_string();
        let text = std::fs::read(path).map_err(|error| Error::Parameters(format!("{origin}: {error}")))?;
        self.read_bytes(&origin, text)
    }

    /// Takes the values of a YAML or JSON text in base64, as the command line gives it.
    pub fn read_base64(&mut self, text: &str) -> Result<(), Error> {
        let letters: String = text.split_whitespace().collect();
        let bytes = BASE64_STANDARD.decode(letters);
        self.read_bytes("-b", bytes.map_err(|error| Error::Parameters(format!("-b: {error}")))?)
    }

    fn read_bytes(&mut self, origin: &str, text: Vec<u8>) -> Result<(), Error> {
        let text = String::from_utf8(text);
        self.read_text(
            origin,
            &text.map_err(|_| Error::Parameters(format!("{origin}: is no UTF-8 text")))?,
        )
    }

    /// Takes the values of a YAML or JSON text; `origin` tells people which.
    pub fn read_text(&mut self, origin: &str, text: &str) -> Result<(), Error> {
        let refuse = |why: String| Error::Parameters(format!("{origin}: {why}"));
        for (name, value) in yaml::mapping(text).map_err(refuse)? {
            self.insert(name, value).map_err(refuse)?;
        }
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.values.iter().map(|(name, _)| name.as_str())
    }

    pub(super) fn get(&self, name: &str) -> Option<&Literal> {
        self.values
            .iter()
            .find(|(known, _)| known == name)
            .map(|(_, value)| value)
    }

    pub(super) fn to_json(&self) -> Value {
        Literal::Dict(self.values.clone()).to_json()
    }

    /// The Python code that sets them.
    pub(crate) fn source(&self) -> String {
        let lines = self.values.iter().map(|(name, value)| python_assignment(name, value));
        std::iter::once(HEADING.to_owned()).chain(lines).collect()
    }

    /// Refuses names and values that the language does not have.
    pub(super) fn source_in(&self, language: Language) -> Result<String, Error> {
        let lines = self.values.iter().map(|(name, value)| language.assignment(name, value));
        let lines = lines.collect::<Result<String, _>>().map_err(Error::Parameters)?;
        Ok(format!("{HEADING}{lines}"))
    }

    /// The last value counts.
    fn insert(&mut self, name: String, value: Literal) -> Result<(), String> {
        if !self.is_for_any_language {
            Language::Python.check(&name)?;
        }
        match self.values.iter_mut().find(|(known, _)| *known == name) {
            Some((_, known)) => *known = value,
            None => self.values.push((name, value)),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_values_replace_earlier_ones_in_their_place() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("p.yaml");
        std::fs::write(&file, "b: '5'\na: {z: 1, y: [1.0, null]}\n").unwrap();
        let mut parameters = Parameters::default();
        parameters.read(&file).unwrap();
        parameters.set("größe", "1").unwrap();
        parameters.set("b", "6").unwrap();
        let source = "# Parameters\nb = 6\na = {\"z\": 1, \"y\": [1.0, None]}\ngröße = 1\n";
        assert_eq!(parameters.source(), source);
    }

    #[test]
    fn texts_of_the_command_line_are_yaml_base64_or_as_they_are() {
        let mut parameters = Parameters::default();
        parameters.read_base64("YTogMQpiOiBbeWVz\nXQ==").unwrap();
        parameters.read_text("-y", "{c: 2, a: '3'}").unwrap();
        parameters.set_text("d", "1e3").unwrap();
        let source = "# Parameters\na = \"3\"\nb = [True]\nc = 2\nd = \"1e3\"\n";
        assert_eq!(parameters.source(), source);
        for (wrong, why) in [
            (parameters.read_base64("a b!"), "-b"),
            (parameters.read_base64("/w=="), "UTF-8"),
            (parameters.read_text("-y", "[1]"), "-y: "),
            (parameters.set_text("1", ""), "`1`"),
        ] {
            let error = wrong.unwrap_err();
            assert!(error.code() == "NB0143" && error.to_string().contains(why), "{error}");
        }
    }

    #[test]
    fn what_is_no_variable_is_refused() {
        let mut parameters = Parameters::default();
        for name in ["", "1a", "a b", "a-b", "a.b", "class", "None", "a\n"] {
            let error = parameters.set(name, "1").unwrap_err();
            assert_eq!(error.code(), "NB0143");
            assert!(error.to_string().contains(&format!("`{name}`")), "{error}");
        }
        for name in ["_", "print", "Ärger", "x1", "match", "cafe\u{301}"] {
            parameters.set(name, "1").unwrap();
        }
    }

    #[test]
    fn a_file_that_cannot_be_used_is_named_with_the_reason() {
        let dir = tempfile::tempdir().unwrap();
        for (text, why) in [
            ("- 1\n", "names"),
            ("a: [1\n", "line"),
            ("a b: 1\n", "`a b`"),
            ("a: !secret x\n", "!secret"),
        ] {
            let file = dir.path().join("p.yaml");
            std::fs::write(&file, text).unwrap();
            let error = Parameters::default().read(&file).unwrap_err().to_string();
            assert!(error.contains("p.yaml") && error.contains(why), "{error}");
        }
        assert!(Parameters::default().read(&dir.path().join("none")).is_err());
    }
}
