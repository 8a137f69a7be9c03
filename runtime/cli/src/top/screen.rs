//! The state of the view, and what each key does to it. Pure.

use std::fmt;

use nbos_protocol::health::{LogLine, Overview};
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};

use super::rows::{self, Row};
use crate::client::TreeNode;
use crate::command::logs::Filter;
use crate::show::Holders;

/// The rows that Page Up and Page Down pass.
const PAGE: isize = 20;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum List {
    #[default]
    Hosts,
    Kernels,
    Line,
    Tree,
    Gpus,
}

/// The cluster's last answers.
#[derive(Debug, Default)]
pub(super) struct Data {
    pub(super) overview: Overview,
    pub(super) holders: Holders,
    /// The viewer is no admin, and sees only their part.
    pub(super) is_partial: bool,
    pub(super) tree: Option<TreeNode>,
    pub(super) log: Vec<LogLine>,
}

#[derive(Debug, Default)]
pub(super) struct Screen {
    pub(super) data: Data,
    /// The reason why the data are old.
    pub(super) trouble: Option<String>,
    pub(super) list: List,
    /// The key of the chosen row. Rows come and go, so its number could mean another one a moment later.
    chosen: Option<String>,
    pub(super) filter: String,
    pub(super) mode: Mode,
    /// The log that is shown in place of the list, and the number of its lines below the window.
    pub(super) log: Option<Filter>,
    pub(super) scrolled: usize,
    pub(super) message: String,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum Mode {
    #[default]
    Moving,
    Typing,
    Asking(Action),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Drain(String),
    EndDrain(String),
    HandOver(String),
    Restart(String),
    /// The kernel's id, and its name for people.
    Interrupt(String, String),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Nothing,
    /// The view needs other data.
    Look,
    Act(Action),
    Quit,
}

impl List {
    pub(super) const ALL: [Self; 5] = [Self::Hosts, Self::Kernels, Self::Line, Self::Tree, Self::Gpus];
}

impl Screen {
    pub(super) fn new(data: Data) -> Self {
        Self {
            data,
            ..Self::default()
        }
    }

    pub(super) fn learn(&mut self, data: Result<Data, String>) {
        match data {
            Ok(data) => (self.data, self.trouble) = (data, None),
            Err(why) => self.trouble = Some(why),
        }
    }

    /// The rows that pass the filter, and the number of the chosen one.
    pub(super) fn rows(&self) -> (Vec<Row>, usize) {
        let (mut rows, filter) = (rows::of(self.list, &self.data), self.filter.to_lowercase());
        rows.retain(|row| {
            row.cells
                .iter()
                .chain([&row.key])
                .any(|text| text.to_lowercase().contains(&filter))
        });
        let chosen = rows.iter().position(|row| Some(&row.key) == self.chosen.as_ref());
        (rows, chosen.unwrap_or_default())
    }

    pub(super) fn step(&mut self, key: KeyEvent) -> Step {
        let code = match (key.code, key.modifiers.contains(KeyModifiers::CONTROL)) {
            (KeyCode::Char('c'), true) => return Step::Quit,
            // A line that was typed before the view began ends with this key.
            (KeyCode::Char('j'), true) => KeyCode::Enter,
            (_, true) => KeyCode::Null,
            (code, false) => code,
        };
        match (std::mem::take(&mut self.mode), code) {
            (Mode::Asking(action), KeyCode::Char('y')) => {
                self.message = format!("Under way: {action}");
                return Step::Act(action);
            }
            (Mode::Asking(_), _) | (Mode::Typing, KeyCode::Enter) => {}
            (Mode::Typing, KeyCode::Esc) => self.filter.clear(),
            (Mode::Typing, code) => {
                self.mode = Mode::Typing;
                match code {
                    KeyCode::Char(letter) => self.filter.push(letter),
                    KeyCode::Backspace => drop(self.filter.pop()),
                    _ => {}
                }
            }
            (Mode::Moving, code) => return self.command(code),
        }
        Step::Nothing
    }

    fn command(&mut self, code: KeyCode) -> Step {
        self.message.clear();
        match code {
            KeyCode::Char('q') | KeyCode::Esc if self.log.take().is_some() => return Step::Look,
            KeyCode::Char('q') => return Step::Quit,
            KeyCode::Esc => self.filter.clear(),
            KeyCode::Char(digit @ '1'..='5') => return self.show(usize::from(digit as u8 - b'1')),
            KeyCode::Tab => return self.show(self.list as usize + 1),
            KeyCode::Up | KeyCode::Char('k') => self.go(-1),
            KeyCode::Down | KeyCode::Char('j') => self.go(1),
            KeyCode::PageUp => self.go(-PAGE),
            KeyCode::PageDown => self.go(PAGE),
            KeyCode::Home | KeyCode::Char('g') => self.go(-isize::MAX),
            KeyCode::End | KeyCode::Char('G') => self.go(isize::MAX),
            KeyCode::Char('/') if self.log.is_none() => self.mode = Mode::Typing,
            KeyCode::Char(letter) if self.log.is_none() => {
                let (rows, chosen) = self.rows();
                match rows.into_iter().nth(chosen) {
                    Some(row) if letter == 'l' && !self.data.is_partial => {
                        (self.log, self.scrolled, self.chosen) = (Some(row.log), 0, Some(row.key));
                        return Step::Look;
                    }
                    Some(row) => {
                        let action = row.actions.into_iter().find(|it| it.hint().starts_with(letter));
                        self.mode = action.map_or(Mode::Moving, Mode::Asking);
                    }
                    None => {}
                }
            }
            _ => {}
        }
        Step::Nothing
    }

    fn show(&mut self, number: usize) -> Step {
        (self.list, self.log, self.chosen) = (List::ALL[number % List::ALL.len()], None, None);
        self.filter.clear();
        Step::Look
    }

    fn go(&mut self, by: isize) {
        if self.log.is_some() {
            self.scrolled = self
                .scrolled
                .saturating_add_signed(-by)
                .min(self.data.log.len().saturating_sub(1));
        } else {
            let (rows, chosen) = self.rows();
            let next = chosen.saturating_add_signed(by).min(rows.len().saturating_sub(1));
            self.chosen = rows.into_iter().nth(next).map(|row| row.key);
        }
    }
}

impl Action {
    /// The action's key, and its name.
    pub(super) fn hint(&self) -> &'static str {
        match self {
            Self::Drain(_) => "d drain",
            Self::EndDrain(_) => "d end drain",
            Self::HandOver(_) => "h hand over",
            Self::Interrupt(..) => "i interrupt",
            Self::Restart(_) => "r restart",
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Drain(host) => write!(f, "drain {host}"),
            Self::EndDrain(host) => write!(f, "end the drain of {host}"),
            Self::HandOver(kernel) => write!(f, "hand over kernel {kernel}"),
            Self::Interrupt(_, name) => write!(f, "interrupt {name}"),
            Self::Restart(path) => write!(f, "restart {path}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use nbos_protocol::health::KernelRow;
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;

    use super::*;

    fn data(notebooks: &[&str]) -> Data {
        let row = |name: &&str| KernelRow {
            id: format!("id-{name}"),
            notebook: (*name).to_owned(),
            hosts: vec!["h1".to_owned(), "h2".to_owned()],
            ..KernelRow::default()
        };
        let mut data = Data::default();
        data.overview.kernels = notebooks.iter().map(row).collect();
        data
    }

    fn press(screen: &mut Screen, keys: &str) -> Step {
        let key = |letter| {
            KeyEvent::from(if letter == '\n' {
                KeyCode::Enter
            } else {
                KeyCode::Char(letter)
            })
        };
        keys.chars().fold(Step::Nothing, |_, letter| screen.step(key(letter)))
    }

    #[test]
    fn an_action_needs_a_yes_and_means_the_row_that_was_chosen() {
        let mut screen = Screen::new(data(&["b", "c"]));
        assert_eq!(press(&mut screen, "2jhn"), Step::Nothing);
        screen.learn(Ok(data(&["a", "b", "c"])));
        assert_eq!(press(&mut screen, "h"), Step::Nothing);
        screen.learn(Ok(data(&["a", "b"])));
        assert_eq!(press(&mut screen, "y"), Step::Act(Action::HandOver("id-c".to_owned())));
        assert_eq!(press(&mut screen, "dy"), Step::Nothing, "a kernel cannot be drained");
        assert_eq!(press(&mut screen, "/q\nhy"), Step::Nothing, "no row has a q");
    }

    #[test]
    fn only_a_possible_action_is_offered() {
        let mut screen = Screen::new(data(&["a"]));
        screen.data.overview.kernels[0].hosts.pop();
        assert_eq!(
            [press(&mut screen, "2hy"), press(&mut screen, "iy")],
            [Step::Nothing, Step::Nothing]
        );
        screen.data.overview.kernels[0].state = "busy".to_owned();
        assert!(matches!(press(&mut screen, "iy"), Step::Act(Action::Interrupt(id, _)) if id == "id-a"));
    }

    #[test]
    fn a_users_text_cannot_steer_the_terminal_at_any_size() {
        let mut screen = Screen::new(data(&["a\u{1b}[2J\nb\u{202e}"]));
        press(&mut screen, "2h");
        for (width, height) in [(1, 1), (20, 5), (160, 30)] {
            let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
            terminal.draw(|frame| crate::top::draw::draw(frame, &screen)).unwrap();
            let shown: String = terminal
                .backend()
                .buffer()
                .content()
                .iter()
                .map(|cell| cell.symbol())
                .collect();
            assert!(
                !shown.contains(['\u{1b}', '\n', '\u{202e}']) && (width < 160 || shown.contains("a?[2J?b?")),
                "{shown}"
            );
        }
    }
}
