//! Notebooks in files: read as people and programs save them, written byte for byte as Jupyter writes them, and replaced in one step.
//!
//! `python_json` knows what JSON is to Python, `upgrade` nbformat 3, `file_form` how nbformat leaves a file. `api_form` has the same
//! notebook as Jupyter's contents API shows it.

mod api_form;
mod deep;
mod file;
mod file_form;
mod outputs;
mod python_float;
mod python_json;
mod shown;
mod trust;
mod upgrade;
mod validity;

use serde_json::Value;

pub use self::api_form::to_api;
pub use self::file::{check, fresh_in, replace, replace_with, take_place};
pub use self::file_form::{tidy, tidy_output};
pub use self::outputs::{DisplayUpdate, Outputs};
pub use self::python_float::repr as float_repr;
pub use self::python_json::{parse, write};
pub use self::shown::{show, show_by_source};
pub use self::trust::{is_trusted, mark};
pub use self::validity::problem;

/// Parses a notebook of nbformat 3 or 4, and gives it as nbformat 4 in the form in which it is saved.
///
/// # Errors
/// Says what is wrong in words for the notebook's owner.
pub fn read(text: &[u8]) -> Result<Value, String> {
    in_file_form(parse(text).map_err(|error| format!("not JSON: {error}"))?)
}

/// The same for a notebook that is parsed already.
///
/// # Errors
/// Says what is wrong in words for the notebook's owner.
pub fn in_file_form(mut root: Value) -> Result<Value, String> {
    for key in ["nbformat", "nbformat_minor"] {
        // Python takes 4.0 for 4, so Jupyter opens such a file.
        if let Some(version) = root.get_mut(key)
            && let Some(whole) = (0..10_u8).find(|whole| version.as_f64() == Some(f64::from(*whole)))
        {
            *version = whole.into();
        }
    }
    match root.get("nbformat").and_then(Value::as_u64) {
        Some(4) => {}
        Some(3) => root = upgrade::from_3(&root).ok_or_else(|| wrong(&root, "worksheets", "a list"))?,
        Some(other) => {
            return Err(format!(
                "nbformat {other} is not supported; save it as nbformat 4 with Jupyter"
            ));
        }
        None => return Err(wrong(&root, "nbformat", "the number 4, without quotes")),
    }
    if !root.get("cells").is_some_and(Value::is_array) {
        return Err(wrong(&root, "cells", "a list"));
    }
    tidy(&mut root);
    Ok(root)
}

/// The words for a field that is missing, or has another kind of value than `expected`.
fn wrong(root: &Value, key: &str, expected: &str) -> String {
    match root.get(key) {
        None => format!("not a notebook: `{key}` is missing"),
        Some(found) => format!(
            "not a notebook: `{key}` is {:.40}, but it must be {expected}",
            found.to_string()
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected text is what nbformat 5.11 makes of the same notebook, with other ids.
    #[test]
    fn version_3_becomes_what_nbformat_makes_of_it() {
        let notebook = read(include_bytes!("version_3.ipynb")).unwrap();
        let mut expected = parse(include_bytes!("version_3_upgraded.ipynb")).unwrap();
        for (index, cell) in notebook["cells"].as_array().unwrap().iter().enumerate() {
            expected["cells"][index]["id"] = cell["id"].clone();
        }
        let text = |root| String::from_utf8(write(root).unwrap()).unwrap();
        assert_eq!(text(&notebook), text(&expected));
    }
}
