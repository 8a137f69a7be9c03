//! The answers of the history's magics, for people.

use nbos_protocol::Version;

use super::magic::Target;
use crate::state::{Cause, History, KernelState, NoTarget, Point, Record, Report, Stale};

/// More names than these are counted. The reply's metadata have all.
const MOST_NAMED: usize = 20;

pub(super) fn checked_out(state: &KernelState, point: Version, to: &Target, report: &Report) -> String {
    let described = state.history().get(point).map(describe).unwrap_or_default();
    let mut text = format!("The session is at {}, {described}\n", report.point);
    let lists = [
        ("Changed", &report.changed),
        ("Back again", &report.added),
        ("Removed", &report.removed),
        ("Settings", &report.settings),
        ("Not taken back, because they cannot be copied", &report.kept),
        (
            "Lost, because they cannot be copied (run their cells again)",
            &report.lost,
        ),
        ("Still running, and may change variables again", &report.work),
        ("Packages that were installed since, and stay", &report.packages),
    ];
    for (title, names) in lists.into_iter().filter(|(_, names)| !names.is_empty()) {
        text += &format!("{title}: {}\n", list(names));
    }
    if report.fresh {
        text += "Python was started anew.\n";
    }
    text += match report.files {
        true => "Files have changed since, and stay as they are.",
        false => "Files stay as they are.",
    };
    match to {
        Target::Redo => text + "\n",
        Target::Undo(_) | Target::Point(_) => format!("{text} `%redo` returns to {}.\n", report.left),
    }
}

pub(super) fn no_target(state: &KernelState, cells: usize, why: NoTarget) -> String {
    match why {
        NoTarget::TooFew if cells == 1 => "the history has no cell left to undo".to_owned(),
        NoTarget::TooFew => format!("the history has fewer than {cells} cells to undo"),
        NoTarget::Unkept { nearest } => {
            let (name, described) = (Point::name(nearest), state.history().get(nearest).map(describe));
            format!(
                "nbos cannot go back by exactly {}, because a cell began before the change of the one before it was stored. Nothing was \
                 changed. `%checkout {name}` goes to the nearest point, {}",
                count(cells, "cell"),
                described.unwrap_or_default()
            )
        }
    }
}

/// `ends` names what would end.
pub(super) fn needs_force(state: &KernelState, report: &Report, ends: &[String]) -> String {
    let because = match report.settings.is_empty() {
        true if Stale::of(state).is_some() => "some variables could not be captured".to_owned(),
        true => "a restart lies between".to_owned(),
        false => format!("settings differ ({})", list(&report.settings)),
    };
    format!(
        "going to {} needs a new Python process, because {because}. That would end {}. Nothing was changed; add `--force` to go on",
        report.point,
        list(ends)
    )
}

/// The work beside the session's cells.
pub(super) fn work(state: &KernelState) -> String {
    let names = state.workers();
    match names.is_empty() {
        true => "the running cell of a console".to_owned(),
        false => list(&names),
    }
}

/// `history` is the one before.
pub(super) fn forgotten(history: &History, marks: &[&str], points: usize) -> String {
    let mut text = format!("Forgot {}", count(points, "point"));
    if !marks.is_empty() {
        text += &format!(" and {}", count(marks.len(), "mark"));
    }
    match history.points().len() - points {
        0 => text + ". The history is empty.\n",
        left => format!(
            "{text}. The history still has {}; `%forget --all` empties it.\n",
            count(left, "point")
        ),
    }
}

pub(super) fn timeline(state: &KernelState) -> String {
    let history = state.history();
    if history.points().len() == 0 {
        return "The history is empty.\n".to_owned();
    }
    let text = crate::core::views::points(state).table();
    let old = state.manifest().kept_bytes() - history.live().chunks + history.spare().inline;
    format!("{text}The history takes {} MiB on each host.\n", old.div_ceil(1 << 20))
}

fn describe(point: &Point) -> String {
    match &point.cause {
        Cause::Cell(cell) => format!("{}: {}", point.cause, cell.line),
        cause => cause.to_string(),
    }
}

fn list(names: &[String]) -> String {
    match names.split_at_checked(MOST_NAMED) {
        Some((named, more @ [_, ..])) => format!("{} and {} more", named.join(", "), more.len()),
        _ => names.join(", "),
    }
}

fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}
