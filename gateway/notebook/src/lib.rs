//! Notebooks in files: read as people and programs save them, written byte for byte as Jupyter writes them, and replaced in one step.
//!
//! `python_json` knows what JSON is to Python, `upgrade` nbformat 3, `file_form` how nbformat leaves a file. `api_form` has the same
//! notebook as Jupyter's contents API shows it.

mod api_form;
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
    match root.get("nbformat").and_then(Value::as_u64) {
        Some(4) => {}
        Some(3) => root = upgrade::from_3(&root).ok_or("not a notebook: `worksheets` is missing")?,
        Some(other) => {
            return Err(format!(
                "nbformat {other} is not supported; save it as nbformat 4 with Jupyter"
            ));
        }
        None => return Err("not a notebook: `nbformat` is missing".into()),
    }
    if !root.get("cells").is_some_and(Value::is_array) {
        return Err("not a notebook: `cells` is missing".into());
    }
    tidy(&mut root);
    Ok(root)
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
