//! Puts into notebooks what their cells have shown while no page was there to take it.
//!
//! The kernel's log has it. It is written when a cell ends while no client is connected, and before a client reads the notebook.

use std::sync::Arc;
use std::time::Duration;

use nbos_files::Files;
use nbos_protocol::{KernelId, ReplicaReply, ReplicaRequest, ShownCell};
use nbos_scheduler::KernelRecord;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::contents::{ApiPath, Contents, Homes, Shown};
use crate::error::Error;

/// An executor sends up to 21 MiB, and a client waits for the notebook.
const ASK_WITHIN: Duration = Duration::from_secs(3);

/// Jupyter's word for sessions whose path is a notebook.
const NOTEBOOK: &str = "notebook";

#[derive(Clone)]
pub(crate) struct Keeper {
    cluster: Arc<Cluster>,
    homes: Arc<Homes>,
    files: Option<Files>,
}

impl Keeper {
    pub(crate) fn new(cluster: Arc<Cluster>, homes: Arc<Homes>, files: Option<Files>) -> Self {
        Self { cluster, homes, files }
    }

    /// Puts into a notebook what its cells have shown, before a client reads it.
    pub(crate) async fn update(&self, user: &str, path: &ApiPath) {
        self.update_all(self.notebooks(|of, at| at == path && of.spec.owner() == user))
            .await;
    }

    /// Does the same for a kernel whose cells have ended while no client was connected.
    pub(crate) async fn save(&self, kernel: KernelId) {
        self.update_all(self.notebooks(|of, _| of.id == kernel)).await;
    }

    /// The cells of notebooks that run or wait at a kernel.
    pub(crate) async fn running(&self, kernel: &KernelRecord) -> Result<Vec<Value>, Error> {
        let request = ReplicaRequest::Cells { since: None };
        let ReplicaReply::Cells(cells) = self.cluster.ask_executor(kernel, &request, ASK_WITHIN).await? else {
            return Ok(Vec::new());
        };
        let named = cells.iter().filter_map(|cell| {
            let header: Value = serde_json::from_slice(&cell.header).ok()?;
            let id = header["cellId"].as_str()?;
            Some(json!({"cell": id, "msg_id": header["msg_id"], "session": header["session"]}))
        });
        Ok(named.collect())
    }

    /// The notebooks in which owners run their kernels, with these kernels.
    fn notebooks(&self, is_meant: impl Fn(&KernelRecord, &ApiPath) -> bool) -> Vec<(ApiPath, KernelRecord)> {
        let state = self.cluster.view();
        let sessions = state.sessions.values().filter(|session| session.kind == NOTEBOOK);
        let notebooks = sessions.filter_map(|session| {
            let path = ApiPath::parse(&session.path).ok()?;
            let kernel = state.kernels.get(&session.kernel)?;
            (state.owner_of(session) == kernel.spec.owner() && is_meant(kernel, &path)).then(|| (path, kernel.clone()))
        });
        notebooks.collect()
    }

    async fn update_all(&self, notebooks: Vec<(ApiPath, KernelRecord)>) {
        for (path, kernel) in notebooks {
            if let Err(error) = self.add_outputs(path, &kernel).await {
                // They stay in the log, and the next reader finds them.
                tracing::info!(kernel = %kernel.id, %error, "a notebook does not get its outputs yet");
            }
        }
    }

    async fn add_outputs(&self, path: ApiPath, kernel: &KernelRecord) -> Result<(), Error> {
        let contents = self.homes.of(kernel.spec.owner());
        if let Some(files) = self.files.as_ref().filter(|files| !files.is_current(contents.root())) {
            // Its user may have saved it through another gateway, which has another disk.
            let _ = tokio::time::timeout(ASK_WITHIN, files.bring(contents.root())).await;
        }
        let notebook = path.clone();
        let Some(since) = on_disk(&contents, move |contents| Ok(contents.saved_at(&notebook))).await? else {
            return Ok(());
        };
        let request = ReplicaRequest::Cells { since: Some(since) };
        let ReplicaReply::Cells(cells) = self.cluster.ask_executor(kernel, &request, ASK_WITHIN).await? else {
            return Ok(());
        };
        let notebook = path.clone();
        let has_new = on_disk(&contents, move |contents| match shown(&cells) {
            shown if shown.is_empty() => Ok(false),
            shown => contents.add_outputs(&notebook, &shown),
        });
        if has_new.await?
            && let Some(files) = &self.files
        {
            files.share(contents.root(), contents.traces(&path)).await;
        }
        Ok(())
    }
}

/// Does the work on a thread that may wait.
async fn on_disk<T: Send + 'static>(
    contents: &Arc<Contents>,
    work: impl FnOnce(&Contents) -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let contents = Arc::clone(contents);
    let done = tokio::task::spawn_blocking(move || contents.enter(work));
    done.await.map_err(|error| Error::Server(error.to_string()))?
}

/// What the cells of a notebook have shown, in the form of its file.
fn shown(cells: &[ShownCell]) -> Vec<Shown> {
    let mut all: Vec<Shown> = Vec::new();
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

fn one(cell: &ShownCell) -> Shown {
    let read = |json: &[u8]| nbos_notebook::parse(json).unwrap_or_default();
    let mut shown = Shown {
        id: read(&cell.header)["cellId"].as_str().unwrap_or_default().to_owned(),
        code: None,
        execution_count: None,
        outputs: nbos_notebook::Outputs::default(),
    };
    for message in &cell.outputs {
        let content = read(&message.content);
        let msg_type = message.header_fields().unwrap_or_default().msg_type;
        if msg_type == "execute_input" {
            shown.code = content["code"].as_str().map(str::to_owned);
        }
        shown.outputs.apply(&msg_type, &content);
    }
    if !cell.is_whole {
        let text = "[NB0515] output lost: the kernel keeps no more of what this cell has shown\n";
        shown.outputs.apply("stream", &json!({"name": "stderr", "text": text}));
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
