//! The gateway adds outputs to a notebook's file while no page has it open.
//!
//! A page may still have the notebook as its user has saved it last, on a laptop that sleeps. By a file's hash and time JupyterLab finds whether
//! another program has changed it, and asks its user what to do. So a file to which only outputs were added keeps both.

use std::fs;
use std::io::{self, Write};

use futures_util::future::BoxFuture;
use nbos_notebook::Outputs;
use nbos_protocol::ShownCell;
use nbos_protocol::internal::OUTPUT_GAP;
use nbos_web::Error;
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::checkpoints::Sidecar;
use crate::model::time;
use crate::read::hex;
use crate::resolve::failed;
use crate::{ApiPath, Contents, Disk};

/// The holder of outputs that a notebook's file may lack. Handlers find it among the server's app data.
pub trait OutputSource: Send + Sync {
    /// Puts into a user's notebook what its cells have shown, before a client reads it.
    fn update<'a>(&'a self, user: &'a str, path: &'a ApiPath) -> BoxFuture<'a, ()>;
}

/// The outputs of one cell of a notebook.
#[derive(Debug)]
struct CellOutputs {
    /// The cell's id.
    id: String,
    /// The code that was run, where that is known.
    code: Option<String>,
    execution_count: Option<u64>,
    outputs: Outputs,
}

impl CellOutputs {
    /// Whether the cell that has this source has shown it. Python sees the line `%%gpu` as a comment.
    fn is_of(&self, source: &str) -> bool {
        let ran = self.code.as_deref();
        ran.is_none_or(|code| code == source || code.replacen("# %%gpu", "%%gpu", 1) == source)
    }
}

impl Disk {
    /// The time at which its user saved a file last.
    pub async fn saved_at(&self, path: &ApiPath) -> Result<Option<String>, Error> {
        let path = path.clone();
        let known =
            self.run_now(move |contents| Ok(contents.existing_file(&path).ok().and_then(|it| it.metadata().ok())));
        Ok(known.await?.and_then(|known| known.modified().map(time).ok()))
    }

    /// Adds what cells have shown to their notebook, and tells the other hosts if it has changed.
    pub async fn add_outputs(&self, path: &ApiPath, cells: Vec<ShownCell>) -> Result<(), Error> {
        let notebook = path.clone();
        let has_new = self.run_now(move |contents| match shown(&cells) {
            shown if shown.is_empty() => Ok(false),
            shown => contents.add_outputs(&notebook, &shown),
        });
        if has_new.await? {
            self.share(&[path]).await;
        }
        Ok(())
    }
}

impl Contents {
    /// Adds what cells have shown to their notebook, unless it is saved at this moment. `false` when it has all of it.
    fn add_outputs(&self, path: &ApiPath, shown: &[CellOutputs]) -> Result<bool, Error> {
        if self.is_read_only(path) {
            return Ok(false);
        }
        self.begin_change(path)?;
        let place = self.existing_file(path)?;
        let known = fs::metadata(&place).map_err(failed(path))?;
        let saved_at = known.modified().map_err(failed(path))?;
        let saved = self.read(path, &place, &known)?;
        let unreadable = |why: String| Error::NotebookUnreadable {
            path: path.to_string(),
            why,
        };
        let mut notebook = nbos_notebook::read(&saved).map_err(unreadable)?;
        let mut has_new = false;
        for (index, cell) in shown.iter().enumerate() {
            let is_its = |source: &str| cell.is_of(source);
            has_new |= nbos_notebook::show(&mut notebook, &cell.id, is_its, cell.execution_count, &cell.outputs);
            // An earlier run of a cell must not be taken for another cell with the same code.
            let is_rerun = shown[index + 1..]
                .iter()
                .any(|later| later.id == cell.id && later.code == cell.code);
            if cell.code.is_some() && !is_rerun {
                has_new |= nbos_notebook::show_by_source(&mut notebook, is_its, cell.execution_count, &cell.outputs);
            }
        }
        if !has_new {
            return Ok(false);
        }
        let text = nbos_notebook::write(&notebook).map_err(|error| unreadable(error.to_string()))?;
        self.claim_space(path, &place, text.len() as u64)?;
        self.note_hashes(path, &saved, &text)?;
        let is_trusted = self.is_signed(path, &saved);
        let written = nbos_notebook::replace_with(&place, |file| {
            file.write_all(&text)?;
            file.set_modified(saved_at)?;
            file.sync_all()?;
            let now = fs::metadata(&place)?;
            match now.modified()? == saved_at && now.len() == known.len() {
                true => Ok(()),
                false => Err(io::Error::other("its user saves it at this moment")),
            }
        });
        written.map_err(failed(path))?;
        if is_trusted {
            self.sign(path, &text)?;
        }
        Ok(true)
    }

    /// The hash of what a file's user has saved, where only outputs have been added since.
    pub(crate) fn hash_for_clients(&self, path: &ApiPath, hash: String) -> String {
        let noted = self.read_note(Sidecar::Hashes, path).unwrap_or_default();
        match noted.split_once(' ') {
            Some((saved, since)) if since.split(' ').any(|known| known == hash) => saved.to_owned(),
            _ => hash,
        }
    }

    /// Notes that a file has the outputs of cells in addition to what its user has saved, or is about to get them.
    fn note_hashes(&self, path: &ApiPath, now: &[u8], next: &[u8]) -> Result<(), Error> {
        let (now, next) = (hex(&Sha256::digest(now)), hex(&Sha256::digest(next)));
        let saved = self.hash_for_clients(path, now.clone());
        let noted = self.place_of(Sidecar::Hashes, path)?;
        let made = fs::create_dir_all(noted.with_file_name(""));
        made.and_then(|()| nbos_notebook::replace(&noted, format!("{saved} {now} {next}").as_bytes()))
            .map_err(failed(path))
    }
}

/// The outputs of the cells of a notebook, in the form of its file.
fn shown(cells: &[ShownCell]) -> Vec<CellOutputs> {
    let mut all: Vec<CellOutputs> = Vec::new();
    // A cell that waits keeps what it has shown before.
    let begun = cells
        .iter()
        .filter(|cell| cell.reply.is_some() || !cell.outputs.is_empty());
    for cell in begun {
        let one = one(cell);
        // A later cell may draw a picture of an earlier one anew.
        for update in one.outputs.updates() {
            all.iter_mut().for_each(|earlier| earlier.outputs.update(update));
        }
        all.push(one);
    }
    all.retain(|cell| !cell.id.is_empty());
    all
}

fn one(cell: &ShownCell) -> CellOutputs {
    let read = |json: &[u8]| nbos_notebook::parse(json).unwrap_or_default();
    let mut shown = CellOutputs {
        id: read(&cell.header)["cellId"].as_str().unwrap_or_default().to_owned(),
        code: None,
        execution_count: None,
        outputs: Outputs::default(),
    };
    for message in &cell.outputs {
        let content = read(&message.content);
        let msg_type = message.header_fields().unwrap_or_default().msg_type;
        if msg_type == "execute_input" {
            shown.code = content["code"].as_str().map(str::to_owned);
        }
        match content["text"].as_str().filter(|_| message.metadata == OUTPUT_GAP) {
            Some(notice) => shown.outputs.apply_gap(notice),
            None => shown.outputs.apply(&msg_type, &content),
        }
    }
    if !cell.is_whole {
        let text = "[NB0515] output lost: the kernel keeps no more of what this cell has shown\n";
        shown.outputs.apply_gap(text);
    }
    let reply: Value = cell.reply.as_ref().map_or(Value::Null, |reply| read(&reply.content));
    // A cell that has not run has the number 0.
    shown.execution_count = reply["execution_count"].as_u64().filter(|count| *count > 0);
    shown
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use nbos_protocol::JupyterMessage;
    use serde_json::json;

    use super::*;

    fn message(msg_type: &str, content: &Value) -> JupyterMessage {
        JupyterMessage::build(&json!({"msg_id": "m", "msg_type": msg_type}), Bytes::new(), content)
    }

    fn cell(id: &str, outputs: Vec<JupyterMessage>, is_whole: bool) -> ShownCell {
        ShownCell {
            header: json!({"msg_id": "r", "cellId": id}).to_string().into(),
            outputs,
            is_whole,
            reply: Some(message("execute_reply", &json!({"status": "ok", "execution_count": 3}))),
        }
    }

    #[test]
    fn outputs_are_those_of_an_open_page_and_a_gap_is_seen() {
        let picture = |kind: &str, text: &str| {
            let content = json!({"data": {"text/plain": text}, "metadata": {}, "transient": {"display_id": "d"}});
            message(kind, &content)
        };
        let input = message("execute_input", &json!({"code": "x", "execution_count": 3}));
        let stream = message("stream", &json!({"name": "stdout", "text": "a"}));
        let cells = [
            cell("first", vec![input, picture("display_data", "1")], true),
            cell("", vec![picture("update_display_data", "2")], true),
            cell("second", vec![stream], false),
        ];
        let shown = shown(&cells);
        assert_eq!(
            shown.iter().map(|cell| cell.id.as_str()).collect::<Vec<_>>(),
            ["first", "second"]
        );
        assert_eq!(
            (shown[0].code.as_deref(), shown[0].execution_count),
            (Some("x"), Some(3))
        );
        assert_eq!(shown[0].outputs.list()[0]["data"]["text/plain"], "2");
        let gap = shown[1].outputs.list()[1]["text"].as_str().unwrap();
        assert!(gap.contains("NB0515"), "{gap}");
    }
}
