//! Writes the audit log on a thread of its own, so that no request waits for the disk.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use nbos_private::RotatingFile;
use nbos_protocol::time::{iso8601, now_us};
use serde_json::{Value, json};

/// Lines that wait for the disk. Further ones are counted, and the log says how many.
const MAX_WAITING: usize = 1_024;

/// A full file becomes `audit.log.1`; so many older ones are kept.
const MAX_BYTES: u64 = 64 << 20;
const OLDER: u32 = 9;

pub(super) struct AuditFile {
    lines: SyncSender<String>,
    lost: Arc<AtomicU64>,
}

impl AuditFile {
    pub(super) fn start(path: PathBuf) -> io::Result<Self> {
        let (lines, waiting) = sync_channel(MAX_WAITING);
        let lost = Arc::<AtomicU64>::default();
        let counted = Arc::clone(&lost);
        std::thread::Builder::new()
            .name("audit".to_owned())
            .spawn(move || keep_writing(path, &waiting, &counted))?;
        Ok(Self { lines, lost })
    }

    pub(super) fn write(&self, line: &Value) {
        if self.lines.try_send(format!("{line}\n")).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }
}

fn keep_writing(path: PathBuf, waiting: &Receiver<String>, lost: &AtomicU64) {
    let mut file = RotatingFile::new(path, MAX_BYTES, OLDER);
    while let Ok(first) = waiting.recv() {
        let lines: Vec<String> = [first]
            .into_iter()
            .chain(waiting.try_iter().take(MAX_WAITING))
            .collect();
        let (mut text, missing) = (lines.concat(), lost.swap(0, Ordering::Relaxed));
        if missing > 0 {
            text += &format!(
                "{}\n",
                json!({"time": iso8601(now_us()), "action": "lines lost", "detail": missing})
            );
        }
        if let Err(error) = file.append(text.as_bytes()) {
            lost.fetch_add(missing + lines.len() as u64, Ordering::Relaxed);
            if missing == 0 {
                tracing::error!(%error, "the audit log cannot be written");
            }
        }
    }
}
