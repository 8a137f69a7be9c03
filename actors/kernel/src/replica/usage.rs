//! What a cell's reply says about the GPUs it had: `metadata.nbos` of its `execute_reply`.

use std::cell::Cell;
use std::time::{Duration, Instant};

use nbos_protocol::{JupyterMessage, ReplyMeta, histogram};

/// The GPUs of the cell at hand.
#[derive(Default)]
pub(super) struct GpuUsage {
    asked: Option<Instant>,
    lent: Option<Lent>,
    /// The time for which the running cell has waited and held GPUs before its present lease.
    before: (Duration, Duration),
    /// The start of the cell's code, until its reply is counted.
    began: Cell<Option<Instant>>,
}

struct Lent {
    gpus: usize,
    /// In this host's line, from the question to the grant.
    waited: Duration,
    since: Instant,
    until: Option<Instant>,
}

impl GpuUsage {
    pub(super) fn asked(&mut self) {
        self.asked = Some(Instant::now());
    }

    /// The running cell asks for its GPUs again, after a prompt or a turn of others.
    pub(super) fn carry_over(&mut self) {
        if let Some(Lent {
            waited,
            since,
            until: Some(until),
            ..
        }) = &mut self.lent
        {
            self.before.0 += std::mem::take(waited);
            self.before.1 += *until - std::mem::replace(since, *until);
        }
    }

    pub(super) fn lent(&mut self, gpus: usize) {
        let now = Instant::now();
        let waited = self.asked.take().map_or(Duration::ZERO, |asked| now - asked);
        histogram::GPU_WAITS.record(waited);
        self.lent = Some(Lent {
            gpus,
            waited,
            since: now,
            until: None,
        });
    }

    pub(super) fn given_back(&mut self) {
        if let Some(lent) = &mut self.lent {
            lent.until.get_or_insert_with(Instant::now);
        }
    }

    pub(super) fn code_begins(&mut self) {
        self.before = Default::default();
        self.began.set(Some(Instant::now()));
    }

    /// A cell that shares the lease of other work has stood in no line.
    pub(super) fn cell_has(&mut self, gpus: usize) {
        self.lent.get_or_insert_with(|| Lent {
            gpus,
            waited: Duration::ZERO,
            since: Instant::now(),
            until: None,
        });
    }

    /// A cell without a lease of its own begins.
    pub(super) fn clear(&mut self) {
        self.lent = None;
    }

    /// The host, and the GPUs if the cell had any. None for a message that is no cell's reply.
    pub(super) fn meta(&self, reply: &JupyterMessage, host: &str) -> Option<ReplyMeta> {
        reply.header_fields().filter(|it| it.msg_type == "execute_reply")?;
        if let Some(began) = self.began.take() {
            histogram::CELLS.record(began.elapsed());
        }
        let mut meta = ReplyMeta::default();
        meta.host = host.to_owned();
        if let Some(lent) = &self.lent {
            let held = lent.until.unwrap_or_else(Instant::now) - lent.since + self.before.1;
            meta.gpus = lent.gpus;
            meta.waited_us = (lent.waited + self.before.0).as_micros().try_into().ok();
            meta.held_us = held.as_micros().try_into().ok();
        }
        Some(meta)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn noted(usage: &GpuUsage) -> Value {
        let mut reply = JupyterMessage {
            metadata: r#"{"status": "ok"}"#.into(),
            header: r#"{"msg_type": "execute_reply"}"#.into(),
            ..JupyterMessage::default()
        };
        usage.meta(&reply, "h1").unwrap().write(&mut reply);
        serde_json::from_slice(&reply.metadata).unwrap()
    }

    #[test]
    fn a_reply_tells_its_host_and_its_gpus() {
        let mut usage = GpuUsage::default();
        assert_eq!(
            noted(&usage),
            json!({"status": "ok", "nbos": {"host": "h1", "gpus": 0}})
        );
        let other = JupyterMessage::build(&json!({"msg_type": "kernel_info_reply"}), "{}".into(), &json!({}));
        assert_eq!(usage.meta(&other, "h1"), None);
        usage.asked();
        usage.lent(2);
        usage.given_back();
        let told = &noted(&usage)["nbos"];
        assert_eq!((&told["host"], &told["gpus"]), (&json!("h1"), &json!(2)));
        assert!(told["waited_us"].is_u64() && told["held_us"].is_u64());
        std::thread::sleep(Duration::from_millis(2));
        assert_eq!(noted(&usage)["nbos"]["held_us"], told["held_us"], "it was given back");
        usage.clear();
        assert_eq!(noted(&usage)["nbos"]["gpus"], 0);
    }
}
