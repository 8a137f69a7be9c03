//! What is kept of a cell's outputs for pages that were not there: bounded, and committed with the cell.
//!
//! Messages are kept as they are while they fit. A progress bar fills that room in minutes, so from then on they are condensed to what a page
//! would show: texts are joined, and what was overwritten, cleared or drawn anew is left out. When even that is too much, the middle makes
//! room for the end, which has the result or the error; the shell writes it to the disk (`replica/spill.rs`).

use std::collections::VecDeque;

use nbos_protocol::JupyterMessage;
use nbos_protocol::internal::ErrorCode;
use serde_json::{Value, json};

use crate::state::NumberedOutput;

const KEPT_BYTES: usize = 1 << 20;

/// So much of the beginning stays when the middle goes.
const HEAD_BYTES: usize = KEPT_BYTES / 4;

/// A text of this size is joined with no other: each joining reads and writes all of it.
const JOINED_BYTES: usize = 4 << 10;

fn gap_notice() -> String {
    format!(
        "\n[{}] output lost: the kernel keeps only the beginning and the end of what this cell has shown\n",
        ErrorCode::OutputLost
    )
}

#[derive(Default)]
pub(super) struct Outputs {
    kept: VecDeque<(Kind, NumberedOutput)>,
    bytes: usize,
    /// The number of the last one.
    last: u64,
    is_condensed: bool,
    /// The notice of a gap, and what has gone into the gap since the shell last took it.
    overflow: Option<(JupyterMessage, Vec<JupyterMessage>)>,
}

/// What an output does to a page. It is looked at only once the outputs are condensed.
#[derive(PartialEq, Eq)]
enum Kind {
    /// `status` and `execute_input`, which no `clear_output` removes.
    Frame,
    Text,
    /// Draws the display of this id anew.
    Update(String),
    Clear,
    Gap,
    Other,
}

impl Outputs {
    /// Gives the output its number.
    pub(super) fn add(&mut self, message: JupyterMessage) -> u64 {
        let number = self.next_number();
        if !self.is_condensed && self.bytes + message.size() > KEPT_BYTES {
            self.is_condensed = true;
            self.bytes = 0;
            for (_, output) in std::mem::take(&mut self.kept) {
                self.condense(output);
            }
        }
        let output = NumberedOutput { number, message };
        if self.is_condensed {
            self.condense(output);
            self.make_room();
            if let Some((_, first)) = self.kept.front_mut() {
                first.number = NumberedOutput::CONDENSED;
            }
        } else {
            self.push(Kind::Other, output);
        }
        number
    }

    /// Comes after each `add`.
    pub(super) fn take_overflow(&mut self) -> Option<(JupyterMessage, Vec<JupyterMessage>)> {
        self.overflow.take()
    }

    pub(super) fn skip(&mut self, upto: u64) {
        self.last = self.last.max(upto);
    }

    pub(super) fn next_number(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    pub(super) fn last(&self) -> u64 {
        self.last
    }

    pub(super) fn kept(&self) -> Vec<NumberedOutput> {
        self.kept.iter().map(|(_, output)| output.clone()).collect()
    }

    fn condense(&mut self, output: NumberedOutput) {
        let kind = match output.message.header_fields().unwrap_or_default().msg_type.as_str() {
            // A page asks the process for the state of its widgets.
            "comm_open" | "comm_msg" | "comm_close" => return,
            "status" | "execute_input" => Kind::Frame,
            "stream" => Kind::Text,
            "update_display_data" => Kind::Update(content(&output.message)["transient"]["display_id"].to_string()),
            "clear_output" => Kind::Clear,
            _ => Kind::Other,
        };
        match (&kind, self.kept.back_mut()) {
            (Kind::Update(_), _) => self.retain(|earlier| *earlier != kind),
            // With `wait` a page clears only when the next output comes. An update may concern another cell.
            (Kind::Text | Kind::Other, Some((Kind::Clear, _))) => {
                self.retain(|earlier| matches!(earlier, Kind::Frame | Kind::Update(_)));
            }
            (Kind::Text, Some((Kind::Text, before))) => {
                if let Some(message) = join(&before.message, &output.message) {
                    self.bytes = self.bytes - before.message.size() + message.size();
                    *before = NumberedOutput {
                        number: NumberedOutput::CONDENSED,
                        message,
                    };
                    return;
                }
            }
            _ => {}
        }
        self.push(kind, output);
    }

    /// Drops the oldest outputs behind the beginning, and says so in their place.
    fn make_room(&mut self) {
        if self.bytes <= KEPT_BYTES {
            return;
        }
        let mut head = 0;
        let gap = self.kept.iter().position(|(kind, output)| {
            head += output.message.size();
            *kind == Kind::Gap || head > HEAD_BYTES
        });
        let Some(gap) = gap else { return };
        let (kind, output) = &mut self.kept[gap];
        let mut overflow = Vec::new();
        if *kind != Kind::Gap {
            overflow.push(output.message.clone());
            self.bytes -= output.message.size();
            (*kind, *output) = (Kind::Gap, NumberedOutput::gap(&output.message, &gap_notice()));
            self.bytes += output.message.size();
        }
        while self.bytes > KEPT_BYTES
            && let Some((_, dropped)) = self.kept.remove(gap + 1)
        {
            self.bytes -= dropped.message.size();
            overflow.push(dropped.message);
        }
        self.overflow = Some((self.kept[gap].1.message.clone(), overflow));
    }

    fn push(&mut self, kind: Kind, output: NumberedOutput) {
        self.bytes += output.message.size();
        self.kept.push_back((kind, output));
    }

    fn retain(&mut self, stays: impl Fn(&Kind) -> bool) {
        self.kept.retain(|(kind, _)| stays(kind));
        self.bytes = self.kept.iter().map(|(_, output)| output.message.size()).sum();
    }
}

fn content(message: &JupyterMessage) -> Value {
    serde_json::from_slice(&message.content).unwrap_or_default()
}

/// One message for two short texts of the same stream.
fn join(before: &JupyterMessage, next: &JupyterMessage) -> Option<JupyterMessage> {
    if before.content.len().max(next.content.len()) >= JOINED_BYTES {
        return None;
    }
    let (first, second) = (content(before), content(next));
    if first["name"] != second["name"] {
        return None;
    }
    let text = [first["text"].as_str()?, second["text"].as_str()?].concat();
    let (unchanged, rest) = text.split_at(text.find('\r').unwrap_or(text.len()));
    let text = unchanged.to_owned() + &rest.split_inclusive('\n').map(without_overwritten).collect::<String>();
    let content = json!({"name": first["name"], "text": text}).to_string().into();
    Some(JupyterMessage {
        content,
        ..next.clone()
    })
}

/// A line with the states between its first and its last carriage return laid over each other. Its two ends may go on in other messages.
fn without_overwritten(line: &str) -> String {
    let parts = line
        .split_once('\r')
        .and_then(|(first, rest)| Some((first, rest.rsplit_once('\r')?)));
    let Some((first, (between, last))) = parts else {
        return line.to_owned();
    };
    let (mut shown, mut column) = (Vec::new(), 0);
    for letter in between.chars() {
        match letter {
            '\r' => column = 0,
            '\u{8}' if column == 0 => {}
            '\u{8}' => {
                column -= 1;
                shown.remove(column);
            }
            _ => {
                shown.resize(shown.len().max(column + 1), letter);
                shown[column] = letter;
                column += 1;
            }
        }
    }
    format!("{first}\r{}\r{last}", String::from_iter(shown))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is kept of these outputs, whose headers have the size of real ones.
    fn kept(all: impl IntoIterator<Item = (&'static str, Value)>) -> Vec<NumberedOutput> {
        let mut outputs = Outputs::default();
        for (msg_type, content) in [("status", json!({}))].into_iter().chain(all) {
            outputs.add(JupyterMessage::build(
                &json!({"msg_type": msg_type}),
                vec![b' '; 500].into(),
                &content,
            ));
            assert!(outputs.bytes <= KEPT_BYTES);
        }
        let kept = outputs.kept();
        assert_eq!(
            kept.iter().map(|output| output.message.size()).sum::<usize>(),
            outputs.bytes
        );
        kept
    }

    fn print(text: &str) -> (&'static str, Value) {
        ("stream", json!({"name": "stdout", "text": text}))
    }

    fn text(kept: &[NumberedOutput]) -> String {
        kept.iter()
            .filter_map(|output| content(&output.message)["text"].as_str().map(str::to_owned))
            .collect()
    }

    #[test]
    fn many_short_lines_and_a_progress_bar_are_kept_whole() {
        let lines: Vec<String> = (0..3_000).map(|line| format!("{line}\r\n")).collect();
        let all = kept(lines.iter().map(|line| print(line)));
        assert!(NumberedOutput::are_whole(&all) && text(&all) == lines.concat());
        let bar = kept((0..5_000).map(|step| print(&format!("\r{step} %"))));
        assert!(NumberedOutput::are_whole(&bar));
        assert_eq!(text(&bar), "\r4998 %\r4999 %");
        assert_eq!(without_overwritten("a\rlönger\rxy\u{8}\rb\n"), "a\rxnger\rb\n");
    }

    #[test]
    fn of_a_picture_that_is_drawn_again_and_again_the_last_stays() {
        let picture = |step: u32| json!({"data": "x".repeat(100_000), "text": step.to_string(), "transient": {"display_id": "d"}});
        let cleared =
            kept((0..30).flat_map(|step| [("display_data", picture(step)), ("clear_output", json!({"wait": true}))]));
        let updated = kept((0..30).map(|step| ("update_display_data", picture(step))));
        for all in [cleared, updated] {
            assert!(NumberedOutput::are_whole(&all));
            assert_eq!(text(&all), "29");
        }
    }

    #[test]
    fn too_much_output_loses_its_middle() {
        for (size, count) in [(10_000, 300), (2 * KEPT_BYTES, 2)] {
            let much = std::iter::repeat_n(print(&"x".repeat(size)), count);
            let all = kept([print("first")].into_iter().chain(much).chain([print("last")]));
            assert!(!NumberedOutput::are_whole(&all));
            assert_eq!(text(&all).replace('x', ""), format!("first{}last", gap_notice()));
        }
    }
}
