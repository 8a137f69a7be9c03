//! Puts a script's output together from messages that may come twice, or not at all. Pure.

use std::collections::BTreeSet;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use nbos_protocol::internal::{ErrorCode, OUTPUT_GAP, OUTPUT_MISSED};
use serde::Deserialize;
use serde_json::Value;

use crate::client::Message;

/// The media type of the pieces of `runner.py`.
const PIECE: &str = "application/vnd.nbos.script+json";

#[derive(Default)]
pub(super) struct Transcript {
    /// The number of the next piece.
    next: u64,
    replay: Replay,
    /// The ids of the notices that were shown.
    notices: BTreeSet<String>,
    pub(super) has_begun: bool,
    pub(super) has_gap: bool,
    pub(super) code: Option<u8>,
    pub(super) reply: Option<Value>,
}

/// The state of this connection's request for all that the kernel has kept.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Replay {
    #[default]
    NotAsked,
    Awaited,
    Begun,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Nothing,
    Write { stdout: Vec<u8>, stderr: Vec<u8> },
    AskForReplay,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Piece {
    number: u64,
    begun: bool,
    stdout: String,
    stderr: String,
    code: Option<u8>,
}

impl Transcript {
    pub(super) fn connected(&mut self, replay: Replay) {
        self.replay = replay;
    }

    pub(super) fn take(&mut self, message: &Message) -> Step {
        let content = &message.content;
        if let Ok(piece) = Piece::deserialize(&content["data"][PIECE]) {
            return self.piece(&piece);
        }
        let notice = match message.msg_type() {
            "stream" => content["text"].as_str(),
            "display_data" => content["data"]["text/plain"].as_str(),
            _ => None,
        };
        let notice = notice.unwrap_or_default().trim();
        let is_loss = [OUTPUT_GAP, OUTPUT_MISSED].contains(&message.metadata.to_string().as_str());
        if message.msg_type() == "execute_reply" {
            self.reply = Some(content.clone());
        } else if message.msg_type() == "clear_output" || is_loss {
            // A replay begins with one of these. The numbers say whether anything is lost for this client.
            if self.replay == Replay::Awaited {
                self.replay = Replay::Begun;
            }
        } else if !notice.is_empty() && self.notices.insert(message.msg_id().to_owned()) {
            return Step::Write {
                stdout: Vec::new(),
                stderr: format!("{notice}\n").into(),
            };
        }
        Step::Nothing
    }

    fn piece(&mut self, piece: &Piece) -> Step {
        let mut stderr = Vec::new();
        match (piece.number.checked_sub(self.next), self.replay) {
            (None, _) | (Some(1..), Replay::Awaited) => return Step::Nothing,
            (Some(1..), Replay::NotAsked) => return Step::AskForReplay,
            (Some(1..), Replay::Begun) => {
                self.has_gap = true;
                stderr = format!("\n[{}] some of the output is missing here\n", ErrorCode::OutputLost).into();
            }
            (Some(0), _) => {}
        }
        (self.next, self.code) = (piece.number.saturating_add(1), piece.code);
        self.has_begun |= piece.begun || self.has_gap;
        stderr.extend(BASE64_STANDARD.decode(&piece.stderr).unwrap_or_default());
        Step::Write {
            stdout: BASE64_STANDARD.decode(&piece.stdout).unwrap_or_default(),
            stderr,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::client::Channel;

    /// A digit is a piece, and `c` is the beginning of a replay. `?` stands for the wish for one.
    fn shown(transcript: &mut Transcript, messages: &str) -> String {
        let show = |letter: char| {
            let piece = json!({"number": letter.to_digit(10), "stdout": BASE64_STANDARD.encode(letter.to_string())});
            let kind = if letter == 'c' { "clear_output" } else { "display_data" };
            match transcript.take(&Message::request(
                Channel::Iopub,
                kind,
                "",
                None,
                json!({"data": {PIECE: piece}}),
            )) {
                Step::Nothing => String::new(),
                Step::Write { stdout, .. } => String::from_utf8(stdout).unwrap(),
                Step::AskForReplay => "?".to_owned(),
            }
        };
        messages.chars().map(show).collect()
    }

    #[test]
    fn a_replay_begins_with_a_marked_notice_and_not_with_its_words() {
        let mut notice = Message::request(
            Channel::Iopub,
            "stream",
            "",
            None,
            json!({"text": "[NB0515] output lost"}),
        );
        let mut transcript = Transcript::default();
        transcript.connected(Replay::Awaited);
        assert!(matches!(transcript.take(&notice), Step::Write { .. }));
        assert_eq!(shown(&mut transcript, "5"), "");
        notice.metadata = serde_json::from_str(OUTPUT_MISSED).unwrap();
        assert_eq!(transcript.take(&notice), Step::Nothing);
        assert_eq!(shown(&mut transcript, "5"), "5");
    }

    #[test]
    fn each_piece_is_shown_once_and_in_order_or_is_known_to_be_missing() {
        for (again, rest, has_gap) in [
            ("45c0123456", "23456", false),
            ("2c0123", "23", false),
            ("6c056", "56", true),
        ] {
            let mut transcript = Transcript::default();
            assert_eq!(shown(&mut transcript, "0113"), "01?");
            transcript.connected(Replay::Awaited);
            assert_eq!(
                (shown(&mut transcript, again).as_str(), transcript.has_gap),
                (rest, has_gap)
            );
        }
    }
}
