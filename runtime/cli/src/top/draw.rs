//! Draws the view. Every text passes `printable`, because users choose the names of their notebooks.

use nbos_protocol::table::printable;
use ratatui::Frame;
use ratatui::layout::Constraint::{Fill, Length};
use ratatui::layout::{Layout, Rect};
use ratatui::style::{Color, Style, Stylize};
use ratatui::text::{Line, Text};
use ratatui::widgets::{Block, Paragraph, Row, Table, TableState, Tabs};

use super::rows;
use super::screen::{Action, List, Mode, Screen};
use crate::show::{counts, verdict};

/// `nbos status` has the others.
const MAX_PROBLEMS: usize = 3;

pub(super) fn draw(frame: &mut Frame<'_>, screen: &Screen) {
    let head = head(screen);
    let parts = Layout::vertical([Length(head.height() as u16), Length(1), Fill(1), Length(1)]);
    let [top, tabs, body, bottom] = parts.areas(frame.area());
    frame.render_widget(head, top);
    let titles = (1..)
        .zip(List::ALL)
        .map(|(key, list)| format!("{key} {}", rows::layout(list).0));
    frame.render_widget(Tabs::new(titles).select(screen.list as usize), tabs);
    match &screen.log {
        Some(filter) => log(frame, body, screen, filter.node.as_ref().unwrap_or(&filter.containing)),
        None => list(frame, body, screen),
    }
    frame.render_widget(foot(screen), bottom);
}

fn head(screen: &Screen) -> Text<'static> {
    let summary = &screen.data.overview.summary;
    let colour = |critical| if critical { Color::Red } else { Color::Yellow };
    let first = match &screen.trouble {
        Some(why) => line(&format!("These figures are old: {why}")).red(),
        None => line(&verdict(summary)).fg(summary.problems.first().map_or(Color::Green, |it| colour(it.critical))),
    };
    let problems = summary
        .problems
        .iter()
        .take(MAX_PROBLEMS)
        .map(|it| line(&it.cause).fg(colour(it.critical)));
    let counts = counts(summary).map(|(name, text)| line(&format!("{name:<9}{text}")));
    [first.bold()].into_iter().chain(problems).chain(counts).collect()
}

fn list(frame: &mut Frame<'_>, area: Rect, screen: &Screen) {
    let ((title, columns), (rows, chosen)) = (rows::layout(screen.list), screen.rows());
    let filter = if screen.filter.is_empty() {
        String::new()
    } else {
        format!("/{} ", screen.filter)
    };
    let block = Block::bordered().title(line(&format!(" {title}: {} {filter}", rows.len())));
    let rows = rows
        .iter()
        .map(|row| Row::new(row.cells.iter().map(|cell| printable(cell))).fg(row.colour));
    let table = Table::new(rows, columns.iter().map(|(_, width)| *width))
        .header(Row::new(columns.iter().map(|(name, _)| *name)).bold())
        .row_highlight_style(Style::new().reversed())
        .block(block);
    frame.render_stateful_widget(table, area, &mut TableState::new().with_selected(chosen));
}

fn log(frame: &mut Frame<'_>, area: Rect, screen: &Screen, about: &str) {
    let lines = &screen.data.log[..screen.data.log.len().saturating_sub(screen.scrolled)];
    let (width, height) = (area.width.saturating_sub(2).max(1), area.height.saturating_sub(2));
    let mut pieces = Vec::new();
    for entry in &lines[lines.len().saturating_sub(height.into())..] {
        let letters: Vec<char> = format!("{} {}", entry.node, entry.text).chars().collect();
        pieces.extend(
            letters
                .chunks(width.into())
                .map(|piece| line(&String::from_iter(piece))),
        );
    }
    let shown = pieces.split_off(pieces.len().saturating_sub(height.into()));
    frame.render_widget(
        Paragraph::new(shown).block(Block::bordered().title(line(&format!(" Log {about} ")))),
        area,
    );
}

fn foot(screen: &Screen) -> Line<'static> {
    match &screen.mode {
        Mode::Asking(action) => line(&format!("Really {action}? y/n")).bold().reversed(),
        Mode::Typing => line(&format!("/{}_", screen.filter)),
        Mode::Moving if !screen.message.is_empty() => line(&screen.message).bold(),
        Mode::Moving if screen.log.is_some() => line("↑↓ scroll   Esc back"),
        Mode::Moving => {
            let (rows, chosen) = screen.rows();
            let mut keys = vec!["↑↓ choose"];
            keys.extend(rows.get(chosen).iter().flat_map(|row| &row.actions).map(Action::hint));
            keys.extend((!screen.data.is_partial).then_some("l log"));
            line(&format!("{}   / filter   1-5 lists   q quit", keys.join("   ")))
        }
    }
}

fn line(text: &str) -> Line<'static> {
    printable(text).into()
}
