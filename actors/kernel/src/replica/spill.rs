//! Outputs that the log has no room for, in files without names on the executor's disk. Pages and notebooks get them in the place of the
//! log's notice of a gap. They are not replicated: where they are gone, the notice stays.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use nbos_mesh::codec;
use nbos_protocol::JupyterMessage;

use crate::state::NumberedOutput;

/// Of a kernel: all of it has to fit into one answer and into a client's queue.
const MOST_BYTES: u64 = 16 << 20;

/// Each gap keeps a file open.
const MOST_GAPS: usize = 8;

/// A disk with less room keeps it for the log and for variables.
const FREE_BYTES: u128 = 1 << 30;

#[derive(Default)]
pub(super) struct Spill {
    /// Oldest first.
    gaps: VecDeque<Gap>,
}

struct Gap {
    /// The `msg_id` of its notice.
    id: String,
    file: Option<File>,
    /// Where each output ends in the file.
    ends: Vec<u64>,
    /// Later outputs were not written.
    is_cut: bool,
}

impl Spill {
    pub(super) fn is_empty(&self) -> bool {
        self.gaps.is_empty()
    }

    pub(super) fn add(&mut self, dir: &Path, notice: &JupyterMessage, outputs: &[JupyterMessage]) {
        let id = id_of(notice);
        let mut gap = self.gaps.pop_back_if(|gap| gap.id == id).unwrap_or_else(|| Gap {
            id,
            file: create(dir)
                .inspect_err(|error| tracing::warn!(%error, "outputs are not spilled"))
                .ok(),
            ends: Vec::new(),
            is_cut: false,
        });
        gap.is_cut = gap.is_cut || outputs.iter().any(|output| gap.write(output).is_none());
        self.gaps.push_back(gap);
        while self.gaps.len() > MOST_GAPS || self.gaps.iter().map(Gap::size).sum::<u64>() > MOST_BYTES {
            self.gaps.pop_front();
        }
    }

    /// The message itself, or the outputs that it stands for.
    pub(super) fn fill(&self, message: JupyterMessage) -> Vec<JupyterMessage> {
        let id = NumberedOutput::is_gap(&message).then(|| id_of(&message));
        let gap = self.gaps.iter().find(|gap| Some(&gap.id) == id.as_ref());
        match gap.and_then(|gap| Some((gap.read()?, gap.is_cut))) {
            Some((outputs, is_cut)) => outputs.into_iter().chain(is_cut.then_some(message)).collect(),
            None => vec![message],
        }
    }
}

impl Gap {
    fn size(&self) -> u64 {
        self.ends.last().copied().unwrap_or_default()
    }

    fn write(&mut self, output: &JupyterMessage) -> Option<()> {
        let bytes = (output.size() as u64 <= MOST_BYTES).then(|| codec::to_bytes(output))?;
        let end = Some(self.size() + bytes.len() as u64).filter(|end| *end <= MOST_BYTES)?;
        self.file.as_ref()?.write_all_at(&bytes, self.size()).ok()?;
        self.ends.push(end);
        Some(())
    }

    fn read(&self) -> Option<Vec<JupyterMessage>> {
        let mut bytes = vec![0; self.size() as usize];
        self.file.as_ref()?.read_exact_at(&mut bytes, 0).ok()?;
        let spans = [0].iter().chain(&self.ends).zip(&self.ends);
        spans
            .map(|(start, end)| codec::decode(&bytes[*start as usize..*end as usize]).ok())
            .collect()
    }
}

fn id_of(notice: &JupyterMessage) -> String {
    notice.header_fields().unwrap_or_default().msg_id
}

fn create(dir: &Path) -> io::Result<File> {
    let disk = nix::sys::statvfs::statvfs(dir)?;
    if u128::from(disk.blocks_available()) * u128::from(disk.fragment_size()) < FREE_BYTES {
        return Err(io::ErrorKind::StorageFull.into());
    }
    tempfile::tempfile_in(dir)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_notice_stays_exactly_where_outputs_are_missing() {
        let (dir, mut spill) = (std::env::temp_dir(), Spill::default());
        let output = |id: &str| JupyterMessage {
            content: vec![b'x'; 5 << 20].into(),
            ..JupyterMessage::build(&json!({"msg_id": id}), "{}".into(), &json!({}))
        };
        let notice = |id: &str| NumberedOutput::gap(&output(id), "lost").message;
        let filled = |spill: &Spill, id: &str| -> String {
            let name = |it: &JupyterMessage| {
                if NumberedOutput::is_gap(it) {
                    "!".to_owned()
                } else {
                    id_of(it)
                }
            };
            spill.fill(notice(id)).iter().map(name).collect()
        };
        spill.add(&dir, &notice("a"), &[output("a")]);
        spill.add(&dir, &notice("a"), &[output("b")]);
        spill.add(&dir.join("no such folder"), &notice("n"), &[output("n")]);
        assert_eq!([filled(&spill, "a"), filled(&spill, "n")], ["ab", "!"]);
        spill.add(&dir, &notice("c"), &["c", "d", "e", "f"].map(output));
        assert_eq!([filled(&spill, "a"), filled(&spill, "c")], ["!", "cde!"]);
    }
}
