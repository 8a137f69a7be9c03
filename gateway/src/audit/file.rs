//! Writes the audit log on a thread of its own, so that no request waits for the disk.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use nbos_protocol::time::iso8601;
use serde_json::{Value, json};

use crate::clock::unix_micros;

/// Lines that wait for the disk. Further ones are counted, and the log says how many.
const MAX_WAITING: usize = 1_024;

/// A larger file becomes `audit.log.1`; so many older ones are kept.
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
            .spawn(move || keep_writing(&path, &waiting, &counted))?;
        Ok(Self { lines, lost })
    }

    pub(super) fn write(&self, line: &Value) {
        if self.lines.try_send(format!("{line}\n")).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }
}

fn keep_writing(path: &Path, waiting: &Receiver<String>, lost: &AtomicU64) {
    nbos_private::narrow(path);
    while let Ok(first) = waiting.recv() {
        let lines: Vec<String> = [first]
            .into_iter()
            .chain(waiting.try_iter().take(MAX_WAITING))
            .collect();
        let (mut text, missing) = (lines.concat(), lost.swap(0, Ordering::Relaxed));
        if missing > 0 {
            text += &format!(
                "{}\n",
                json!({"time": iso8601(unix_micros()), "action": "lines lost", "detail": missing})
            );
        }
        if let Err(error) = append(path, &text) {
            lost.fetch_add(missing + lines.len() as u64, Ordering::Relaxed);
            if missing == 0 {
                tracing::error!(%error, "the audit log cannot be written");
            }
        }
    }
}

/// Opens the file each time, so that an operator's own rotation may move it away.
fn append(path: &Path, text: &str) -> io::Result<()> {
    let mut file = File::options().create(true).append(true).mode(0o600).open(path)?;
    let before = file.metadata()?.len();
    // A full disk must not leave half a line.
    file.write_all(text.as_bytes())
        .inspect_err(|_| drop(file.set_len(before)))?;
    if before >= MAX_BYTES {
        let older = |number: u32| path.with_added_extension(number.to_string());
        for number in (1..OLDER).rev() {
            // A young log has fewer files.
            let _ = fs::rename(older(number), older(number + 1));
        }
        fs::rename(path, older(1))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_log_is_put_aside_and_the_oldest_goes() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit.log");
        for _ in 0..OLDER + 3 {
            File::create(&path).unwrap().set_len(MAX_BYTES).unwrap();
            append(&path, "last\n").unwrap();
        }
        append(&path, "first\n").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "first\n");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), OLDER as usize + 1);
    }
}
