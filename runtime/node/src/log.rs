//! The newest lines of this process's log, which `nbos logs` reads through a gateway.

use std::collections::VecDeque;
use std::io::{self, Write};

use nbos_protocol::NodeName;
use nbos_protocol::health::LogLine;
use nbos_protocol::time::now_us;
use parking_lot::Mutex;

/// The lines that are kept and the bytes of each, which bound the memory at 20 MiB. Usual lines take 2 MiB.
const KEPT: usize = 10_000;
const MAX_LINE: usize = 2_048;

static LINES: Mutex<VecDeque<(u64, String)>> = Mutex::new(VecDeque::new());

/// Writes each event to standard error, and keeps it.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Writer;

impl Write for Writer {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(&event[..event.len().min(MAX_LINE)]);
        let mut lines = LINES.lock();
        let at_us = lines.back().map_or(0, |(last, _)| last + 1).max(now_us());
        if lines.len() == KEPT {
            lines.pop_front();
        }
        lines.push_back((at_us, text.trim_end().to_owned()));
        drop(lines);
        io::stderr().write_all(event).map(|()| event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// The newest lines that contain a text and came after a time, the oldest first.
pub(crate) fn newest(node: &NodeName, containing: &str, after_us: u64, most: usize) -> Vec<LogLine> {
    let lines = LINES.lock();
    let later = lines.iter().rev().take_while(|(at_us, _)| *at_us > after_us);
    let found = later.filter(|(_, text)| text.contains(containing)).take(most);
    let line = |(at_us, text): &(u64, String)| LogLine {
        at_us: *at_us,
        node: node.clone(),
        text: text.clone(),
    };
    let mut found: Vec<_> = found.map(line).collect();
    found.reverse();
    found
}
