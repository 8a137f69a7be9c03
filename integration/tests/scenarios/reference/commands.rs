//! `commands.md`: the command line as clap has it.

use clap::{Arg, Command, CommandFactory};
use nbos::command::Cli;

use super::{Page, sentence};

const INTRODUCTION: &str = "`nbos COMMAND --help` prints the same texts. A command ends with exit code 0 when it succeeds, 1 when it \
    fails, and 2 when its command line is not valid. Every error has a code, which `nbos explain CODE` explains.";

pub(crate) fn page() -> String {
    let mut nbos = Cli::command().disable_help_subcommand(true);
    nbos.build();
    let mut page = Page::new("Commands", "the doc comments in runtime/cli/src/command");
    page.paragraph(INTRODUCTION);
    let rows = visible(&nbos).map(|command| {
        let about = command.get_about().map(ToString::to_string).unwrap_or_default();
        format!("\n| [`{0}`](#nbos-{0}) | {about} |", command.get_name())
    });
    page.verbatim(&format!(
        "| command | what it does |\n|---|---|{}",
        rows.collect::<String>()
    ));
    for command in visible(&nbos) {
        section(&mut page, 2, command);
    }
    page.0
}

fn visible(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|it| !it.is_hide_set())
}

fn section(page: &mut Page, level: usize, command: &Command) {
    let name = command.get_bin_name().expect("a built command has a full name");
    let about = command.get_long_about().or_else(|| command.get_about());
    let about =
        about.unwrap_or_else(|| panic!("`{name}` has no help: give it a doc comment, then run `just reference`"));
    page.heading(level, &format!("`{name}`"));
    for paragraph in about.to_string().split("\n\n") {
        page.paragraph(&sentence(paragraph));
    }
    let usage = command.clone().render_usage().to_string();
    let lines: Vec<_> = usage.trim_start_matches("Usage:").lines().map(str::trim).collect();
    page.verbatim(&format!("```text\n{}\n```", lines.join("\n")));
    let shown = command
        .get_arguments()
        .filter(|it| !it.is_hide_set() && it.get_id() != "help");
    let (positional, options): (Vec<_>, Vec<_>) = shown.partition(|it| it.is_positional());
    for argument in positional.into_iter().chain(options) {
        page.item(0, &describe(name, argument));
    }
    for inner in visible(command) {
        section(page, level + 1, inner);
    }
}

fn describe(command: &str, argument: &Arg) -> String {
    let help = argument.get_long_help().or_else(|| argument.get_help());
    let help = help.unwrap_or_else(|| {
        panic!("`{argument}` of `{command}` has no help: give it a doc comment, then run `just reference`")
    });
    let short = argument.get_short().filter(|_| argument.get_long().is_some());
    let short = short.map(|letter| format!("-{letter}, ")).unwrap_or_default();
    let mut text = format!("**`{short}{argument}`**: {}", sentence(&help.to_string()));
    if argument.get_action().takes_values() {
        let values = argument.get_possible_values();
        let values = values.iter().filter(|it| !it.is_hide_set());
        text += &listed("Values", values.map(|it| it.get_name().to_owned()));
        let defaults = argument.get_default_values().iter().filter(|it| !it.is_empty());
        text += &listed("Default", defaults.map(|it| it.to_string_lossy().into_owned()));
    }
    text
}

fn listed(label: &str, values: impl Iterator<Item = String>) -> String {
    let values: Vec<_> = values.map(|value| format!("`{value}`")).collect();
    if values.is_empty() {
        return String::new();
    }
    format!(" {label}: {}.", values.join(", "))
}
