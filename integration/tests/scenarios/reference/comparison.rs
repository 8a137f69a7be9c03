//! The reference says what the code does.

use std::fs;

use crate::reference::{commands, configuration, http, lists};
use crate::repository::tidy::root;

#[track_caller]
fn is_current(name: &str, made: &str) {
    is_generated(&format!("docs/reference/{name}"), made);
}

/// With `NBOS_WRITE_REFERENCE` set, the file is written instead.
#[track_caller]
fn is_generated(name: &str, made: &str) {
    let path = root().join(name);
    if std::env::var_os("NBOS_WRITE_REFERENCE").is_some() {
        return fs::write(path, made).expect("the page is written");
    }
    let kept = fs::read_to_string(path).unwrap_or_default();
    let same = kept.lines().zip(made.lines()).take_while(|(a, b)| a == b).count();
    assert!(
        kept == made,
        "{name} is out of date: run `just reference`, and commit the result\nline {} is: {}\nand should be: {}",
        same + 1,
        kept.lines().nth(same).unwrap_or_default(),
        made.lines().nth(same).unwrap_or_default(),
    );
}

#[test]
fn commands_are_those_of_the_command_line() {
    is_current("commands.md", &commands::page());
}

#[test]
fn keys_are_those_of_the_configuration() {
    is_current("configuration.md", &configuration::page());
}

#[test]
fn routes_are_those_of_the_gateway() {
    let api = http::Api::read();
    is_current("http-api.md", &api.page());
    is_current("openapi.json", &api.openapi());
}

#[test]
fn metrics_are_those_of_the_gateway() {
    is_current("metrics.md", &lists::metrics());
}

#[test]
fn the_index_of_errors_has_every_page() {
    is_current("errors.md", &lists::errors());
}

/// Helm installs the chart from a checkout too, and takes its version only from this file.
#[test]
fn the_charts_version_is_that_of_the_workspace() {
    let (name, version) = ("runtime/deploy/chart/Chart.yaml", env!("CARGO_PKG_VERSION"));
    let kept = fs::read_to_string(root().join(name)).expect("the chart");
    let made = kept.lines().map(|line| match line.split_once(':') {
        Some(("version", _)) => format!("version: {version}\n"),
        Some(("appVersion", _)) => format!("appVersion: \"{version}\"\n"),
        _ => format!("{line}\n"),
    });
    is_generated(name, &made.collect::<String>());
}
