//! Follows a script's cell over as many connections as it takes.

use std::cell::Cell;
use std::io::{self, Write};
use std::time::Duration;

use anyhow::Context;
use nbos_protocol::internal::{ErrorCode, SCRIPT_FIELD};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use super::transcript::{Replay, Step, Transcript};
use crate::client::{Channel, Client, Error, Execute, Framing, KernelConnection, Message};

/// A gateway is back within seconds.
const RECONNECT_WITHIN: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// A reply may overtake the last outputs.
const LAST_WORDS: Duration = Duration::from_secs(5);

pub(super) struct Script<'a> {
    pub(super) client: &'a Client,
    pub(super) kernel: &'a str,
    /// The cell's code, until the kernel is known to have it.
    pub(super) unsent: Option<String>,
    pub(super) until: Until,
    /// Ctrl-C looks at this while the script is followed.
    pub(super) has_begun: &'a Cell<bool>,
    pub(super) transcript: Transcript,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Until {
    Begun,
    Ended,
}

impl Script<'_> {
    /// Gives the command's exit code, or none if it has begun and that was enough.
    pub(super) async fn follow(&mut self) -> anyhow::Result<Option<u8>> {
        let mut heard_at = Instant::now();
        loop {
            let error = match self.listen(&mut heard_at).await {
                Ok(true) => break,
                Ok(false) => continue,
                Err(error) => error,
            };
            match error.downcast_ref::<Error>().map(Error::status) {
                Some(Some(404)) => return Err(cut("its kernel was shut down")),
                Some(None | Some(502..=504)) if heard_at.elapsed() < RECONNECT_WITHIN => sleep(RETRY_AFTER).await,
                _ => return Err(error),
            }
        }
        match (self.transcript.code, &self.transcript.reply) {
            (None, Some(reply)) => Err(match (reply["ename"].as_str(), reply["evalue"].as_str()) {
                (Some(name), Some(value)) => cut(&format!("{name}: {value}")),
                _ => cut("its kernel does not know how it ended"),
            }),
            (code, _) => Ok(code),
        }
    }

    /// False if a new connection has to ask for the output again.
    async fn listen(&mut self, heard_at: &mut Instant) -> anyhow::Result<bool> {
        let (msg_id, is_replay) = (format!("script-{}", self.kernel), self.unsent.is_none());
        let mut connection = self.connect(&msg_id).await?;
        loop {
            let heard = match self.transcript.reply {
                None => Ok(connection.recv().await),
                Some(_) if self.transcript.code.is_some() => return Ok(true),
                Some(_) => timeout(LAST_WORDS, connection.recv()).await,
            };
            *heard_at = Instant::now();
            let Ok(message) = heard else {
                self.unsent = None;
                return Ok(is_replay || self.transcript.reply.take_if(|it| it["status"] == "ok").is_none());
            };
            let message = message?;
            if message.parent_id() != msg_id {
                continue;
            }
            match self.transcript.take(&message) {
                Step::Nothing => {}
                Step::Write { stdout, stderr } => {
                    let written = io::stderr()
                        .write_all(&stderr)
                        .and_then(|()| io::stdout().write_all(&stdout));
                    written
                        .and_then(|()| io::stdout().flush())
                        .context("cannot write the output")?;
                }
                Step::AskForReplay => {
                    (self.unsent, self.transcript.reply) = (None, None);
                    return Ok(false);
                }
            }
            if self.transcript.has_begun {
                self.has_begun.set(true);
                self.unsent = None;
                if self.until == Until::Begun && self.transcript.reply.is_none() {
                    return Ok(true);
                }
            }
        }
    }

    /// Under its one message id the cell does not run twice.
    async fn connect(&mut self, msg_id: &str) -> Result<KernelConnection, Error> {
        let mut connection = self.client.connect(self.kernel, Framing::V1).await?;
        let session = connection.session();
        let (request, replay) = match &self.unsent {
            Some(code) => {
                let cell = Execute {
                    msg_id: msg_id.to_owned(),
                    ..Execute::new(code)
                };
                let mut request = cell.request(session);
                request.metadata["nbos"][SCRIPT_FIELD] = true.into();
                (request, Replay::NotAsked)
            }
            None => (
                Message::request(Channel::Shell, "nbos_follow_request", session, Some(msg_id), json!({})),
                Replay::Awaited,
            ),
        };
        self.transcript.connected(replay);
        connection.send(&request).await?;
        Ok(connection)
    }
}

pub(super) fn cut(why: &str) -> anyhow::Error {
    ErrorCode::ScriptCut
        .refusal(format!("the command has no whole result: {why}"))
        .into()
}
