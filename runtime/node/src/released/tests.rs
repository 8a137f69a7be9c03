use super::*;
use crate::config::{Config, Ports};

const FILE: &str = include_str!("tests.toml");

fn read(text: &str) -> Config {
    Config::of_text("a test", text, Ports::AsWritten).unwrap()
}

#[test]
fn fingerprints_are_those_of_a_released_node() {
    let released = [
        ("[cells]", "299c4d7c52c4cc4f"),
        ("[cluster] name", "5fc7d7502c8221fa"),
        ("[cluster] replicas", "d63bd9a826af91c1"),
        ("[cluster] witnesses", "0655a6f5ef4ddaf4"),
        ("[history]", "d80192cad2b307c3"),
        ("[idle]", "e67900fed8d78d88"),
        ("[kernel] gpus", "813e9b729141e7f3"),
        ("[login]", "cc0c904d1831ffd5"),
        ("[prices]", "dbe61432014a3ec2"),
        ("[python] packages", "7cb486b2a6dcef3f"),
        ("[scheduler]", "f12fc84fb91c86e3"),
        ("[slurm] and [kubernetes]", "c8b71acb012b1412"),
        ("[users] admins and proxies", "0c9aed2a7b35fca1"),
        ("[users] groups and limits", "964c57a2b5948ea2"),
        ("[users] hub and homes", "a7f9e48723b65520"),
        ("the names of [environments]", "3a3c6d4c1964cb19"),
    ];
    let released = released.map(|(part, digest)| (part.to_owned(), digest.to_owned()));
    assert_eq!(read(FILE).digests(&read(FILE), &[]), released.into());
}

#[test]
fn the_released_structs_carry_every_key_without_the_file() {
    let (mut working, loaded) = (read(FILE), Loaded::of(read(FILE)));
    let mut settings = loaded.settings();
    assert_eq!(loaded.config.with(&settings), working);
    settings.text.clear();
    working.text.clear();
    assert_eq!(loaded.config.with(&settings), working);
}

#[test]
fn a_programs_values_count_before_those_of_its_file() {
    let (empty, text) = (toml::from_str::<ClusterConfig>("").unwrap(), FILE.to_owned());
    let config = empty.with(&Settings {
        text: text.clone(),
        ..Settings::default()
    });
    assert_eq!(
        config,
        Config {
            text,
            ..Config::default()
        }
    );
}

#[test]
fn a_change_of_any_table_needs_a_restart_or_reaches_the_digests() {
    let started = read(FILE);
    for line in FILE.lines().filter(|line| line.ends_with('}')) {
        let next = Config::parse(&FILE.replace(line, "")).unwrap();
        let is_one_of = |tables: &[&str]| tables.iter().any(|table| line.starts_with(table));
        let is_reloaded = started.digests(&next, &[]) != started.digests(&started, &[]);
        assert_eq!(is_reloaded, is_one_of(&["cluster", "prices", "users"]), "{line}");
        assert_eq!(started.need_restart(&next).is_empty(), is_one_of(&["prices"]), "{line}");
    }
}
