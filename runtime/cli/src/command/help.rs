//! The first page of `--help`: the commands by their readers, and examples.

use std::fmt::Write;

use clap::Command;

pub(super) const GROUPS: [(&str, &[&str]); 6] = [
    ("Every day", &["up", "open", "stop", "run", "exec", "status", "explain"]),
    (
        "Your kernels",
        &[
            "kernels",
            "kernel",
            "interrupt",
            "shutdown",
            "vars",
            "history",
            "undo",
            "checkout",
            "mark",
            "forget",
            "fork",
            "export",
            "import",
            "share",
        ],
    ),
    (
        "Your files and tools",
        &["files", "token", "usage", "limits", "kernelspec", "completions"],
    ),
    (
        "Watching a cluster",
        &[
            "top", "hosts", "logs", "tree", "restart", "handover", "migrate", "drain",
        ],
    ),
    (
        "Setting up a cluster",
        &[
            "node",
            "helper",
            "prepare",
            "check",
            "doctor",
            "member",
            "join-token",
            "user",
            "settings",
            "environment",
            "next-secret",
            "upgrade",
            "backup",
            "restore",
            "recover",
        ],
    ),
    ("Planning a cluster", &["trace", "sim", "load"]),
];

pub(super) const EXAMPLES: [(&str, &str); 5] = [
    ("nbos up", "start a cluster and JupyterLab on this machine"),
    ("nbos run train.ipynb -p epochs 3", "run a notebook with a parameter"),
    (
        "nbos interrupt train.ipynb",
        "interrupt the cell that runs in this notebook",
    ),
    ("nbos top", "watch hosts, GPUs and kernels"),
    (
        "nbos status --url https://nbos.example.org",
        "ask a cluster elsewhere, with the token in NBOS_TOKEN",
    ),
];

/// clap has one list for all subcommands, so the page is a template of our own.
pub(super) fn grouped(command: Command) -> Command {
    let mut page = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in GROUPS {
        let _ = write!(page, "\n{title}:\n");
        for inner in names.iter().filter_map(|name| command.find_subcommand(name)) {
            let _ = writeln!(
                page,
                "  {:<12} {}",
                inner.get_name(),
                inner.get_about().cloned().unwrap_or_default()
            );
        }
    }
    page.push_str("\nOptions:\n{options}\n\nExamples:\n");
    for (line, does) in EXAMPLES {
        let _ = writeln!(page, "  {line:<44} # {does}");
    }
    command.help_template(page + "\n`nbos COMMAND --help` explains one command.\n")
}
