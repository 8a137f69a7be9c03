//! The notice in a cell that waits for GPUs. It is a display that is rewritten during the wait and emptied at its end, and the log does
//! not keep it.

use bytes::Bytes;

use crate::core::turn::Cell;
use crate::core::{Clients, Micros, Step};

/// The hosts are asked for the cell's place as often.
const RENEW_US: Micros = 2_000_000;

#[derive(Default)]
pub(in crate::core) struct WaitNotice(Option<Shown>);

struct Shown {
    /// Each wait has a name of its own, or front ends would fill the emptied notices of earlier waits again.
    name: String,
    header: Bytes,
    text: String,
    at: Micros,
}

impl WaitNotice {
    pub(in crate::core) fn show(&mut self, cell: &Cell, text: String, clients: &mut Clients, step: &mut Step) {
        let (kind, name) = match &self.0 {
            Some(shown) if shown.text == text || !step.reached(shown.at + RENEW_US) => return,
            Some(shown) => ("update_display_data", shown.name.clone()),
            None => ("display_data", format!("gpus-{}-{}", cell.msg_id(), step.now)),
        };
        let (header, at) = (cell.header().clone(), step.now);
        Clients::publish(None, clients.line(kind, &name, header.clone(), Some(&text), at), step);
        self.0 = Some(Shown { name, header, text, at });
    }

    /// Comes before the cell's `idle`, after which front ends take no update.
    pub(in crate::core) fn hide(&mut self, clients: &mut Clients, step: &mut Step) {
        if let Some(Shown { name, header, .. }) = self.0.take() {
            Clients::publish(
                None,
                clients.line("update_display_data", &name, header, None, step.now),
                step,
            );
        }
    }
}

/// Seconds as people read them: `75 s`, `12 min` or `3 h`.
pub(crate) fn span(seconds: u64) -> String {
    match seconds {
        ..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        _ => format!("{} h", seconds / 3_600),
    }
}
