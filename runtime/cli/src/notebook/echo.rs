//! What cells write, passed on while they run.

use std::fs::File;
use std::io::{Write, stderr};

use serde_json::Value;

/// Where the outputs of a run's cells go, beside the notebook.
#[derive(Debug, Default)]
pub struct Echo {
    /// All outputs that have a text, to this program's standard error.
    pub to_stderr: bool,
    /// What cells write to their standard output.
    pub stdout: Option<File>,
    /// What cells write to their standard error.
    pub stderr: Option<File>,
}

impl Echo {
    /// A full disk or a closed pipe costs the copy, never the run; the notebook has everything.
    pub(super) fn take(&mut self, msg_type: &str, content: &Value) {
        let Some(text) = text_of(msg_type, content) else {
            return;
        };
        let file = match (msg_type, content["name"].as_str()) {
            ("stream", Some("stdout")) => self.stdout.as_mut(),
            ("stream", Some("stderr")) => self.stderr.as_mut(),
            _ => None,
        };
        if let Some(file) = file {
            let _ = file.write_all(text.as_bytes());
        }
        if self.to_stderr {
            let _ = stderr().write_all(text.as_bytes());
        }
    }
}

fn text_of(msg_type: &str, content: &Value) -> Option<String> {
    let field = |value: &Value| value.as_str().map(str::to_owned);
    match msg_type {
        "stream" => field(&content["text"]),
        "execute_result" | "display_data" => field(&content["data"]["text/plain"]).map(|text| text + "\n"),
        "error" => Some(format!(
            "{}: {}\n",
            content["ename"].as_str()?,
            content["evalue"].as_str()?
        )),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn streams_go_to_their_files_and_results_have_a_line_of_their_own() {
        let dir = tempfile::tempdir().unwrap();
        let [out, err] = ["out", "err"].map(|name| dir.path().join(name));
        let mut echo = Echo {
            to_stderr: false,
            stdout: Some(File::create(&out).unwrap()),
            stderr: Some(File::create(&err).unwrap()),
        };
        echo.take("stream", &json!({"name": "stdout", "text": "a"}));
        echo.take("stream", &json!({"name": "stderr", "text": "b\n"}));
        echo.take("execute_result", &json!({"data": {"text/plain": "c"}}));
        assert_eq!(std::fs::read_to_string(out).unwrap(), "a");
        assert_eq!(std::fs::read_to_string(err).unwrap(), "b\n");
        let result = text_of("execute_result", &json!({"data": {"text/plain": "c"}}));
        assert_eq!(result.as_deref(), Some("c\n"));
        assert_eq!(text_of("display_data", &json!({"data": {"image/png": "x"}})), None);
        assert_eq!(text_of("status", &json!({"execution_state": "idle"})), None);
    }
}
