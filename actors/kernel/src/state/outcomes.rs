//! Outcomes of cells, kept so that a request sent twice is answered, not run again, and lost outputs can be sent again.

use std::collections::{BTreeMap, VecDeque};

use nbos_protocol::internal::OUTPUT_GAP;
use nbos_protocol::{CellSeq, JupyterMessage};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Replies and outputs kept in full, over all cells. A front end asks again within seconds, so a few megabytes last.
const KEPT_BYTES: usize = 4 << 20;

/// Cells whose `msg_id` is remembered: beyond this a request from the distant past would be run as new.
const REMEMBERED_IDS: usize = 4_096;

/// An iopub message of a cell and its number, from 1.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NumberedOutput {
    pub number: u64,
    pub message: JupyterMessage,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outcome {
    pub seq: CellSeq,
    pub msg_id: String,
    pub reply: JupyterMessage,
    pub outputs: Vec<NumberedOutput>,
}

impl NumberedOutput {
    /// The number of an output that stands for several, and of the first of a cell whose outputs were condensed.
    pub(crate) const CONDENSED: u64 = 0;

    /// A notice in the place of this message and those behind it.
    pub(crate) fn gap(first: &JupyterMessage, text: &str) -> Self {
        let mut header: serde_json::Map<String, Value> = serde_json::from_slice(&first.header).unwrap_or_default();
        header.insert("msg_type".to_owned(), json!("stream"));
        let content = json!({"name": "stderr", "text": text});
        let mut message = JupyterMessage::build(&Value::Object(header), first.parent_header.clone(), &content);
        message.metadata = OUTPUT_GAP.into();
        Self {
            number: Self::CONDENSED,
            message,
        }
    }

    pub(crate) fn is_gap(message: &JupyterMessage) -> bool {
        message.metadata == OUTPUT_GAP
    }

    /// When it was shown, as Jupyter writes times.
    pub(crate) fn date(&self) -> Option<String> {
        date(&self.message)
    }

    /// Condensed outputs say themselves where some are missing.
    pub(crate) fn are_condensed(outputs: &[Self]) -> bool {
        outputs.first().is_some_and(|first| first.number == Self::CONDENSED)
    }

    /// Whether a page that gets these outputs shows all that the cell has shown.
    pub(crate) fn are_whole(outputs: &[Self]) -> bool {
        if Self::are_condensed(outputs) {
            return outputs.iter().all(|output| !Self::is_gap(&output.message));
        }
        u64::try_from(outputs.len()) == Ok(outputs.last().map_or(0, |last| last.number))
    }
}

fn date(message: &JupyterMessage) -> Option<String> {
    #[derive(Deserialize)]
    struct Dated {
        date: String,
    }
    let header: Dated = serde_json::from_slice(&message.header).ok()?;
    Some(header.date)
}

impl Outcome {
    /// When it ended, as Jupyter writes times.
    pub(crate) fn ended(&self) -> Option<String> {
        date(&self.reply)
    }

    /// Whether its outputs are all that the cell has shown.
    pub(crate) fn is_whole(&self) -> bool {
        NumberedOutput::are_whole(&self.outputs)
    }

    fn size(&self) -> usize {
        self.reply.size() + self.outputs.iter().map(|output| output.message.size()).sum::<usize>()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outcomes {
    kept: VecDeque<Outcome>,
    kept_bytes: usize,
    ids: BTreeMap<String, CellSeq>,
    id_order: VecDeque<String>,
}

impl Outcomes {
    /// Position of the cell with this `msg_id`, if it has an outcome.
    pub(crate) fn seq_of(&self, msg_id: &str) -> Option<CellSeq> {
        self.ids.get(msg_id).copied()
    }

    /// The outcome itself; `None` once it made room for later ones.
    pub(crate) fn get(&self, seq: CellSeq) -> Option<&Outcome> {
        self.kept.iter().rev().find(|outcome| outcome.seq == seq)
    }

    /// The cells whose outcomes are kept, oldest first.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Outcome> {
        self.kept.iter()
    }

    /// Those that a client of this Jupyter session has run.
    pub(crate) fn of_session(&self, session: &str) -> impl Iterator<Item = &Outcome> {
        self.all()
            .filter(move |outcome| outcome.reply.parent_fields().session == session)
    }

    pub(super) fn push(&mut self, outcome: Outcome) {
        self.ids.insert(outcome.msg_id.clone(), outcome.seq);
        self.id_order.push_back(outcome.msg_id.clone());
        if self.id_order.len() > REMEMBERED_IDS
            && let Some(oldest) = self.id_order.pop_front()
        {
            self.ids.remove(&oldest);
        }
        self.kept_bytes += outcome.size();
        self.kept.push_back(outcome);
        // The newest outcome always stays: its client may not have seen it yet.
        while self.kept_bytes > KEPT_BYTES && self.kept.len() > 1 {
            if let Some(dropped) = self.kept.pop_front() {
                self.kept_bytes -= dropped.size();
            }
        }
    }
}
