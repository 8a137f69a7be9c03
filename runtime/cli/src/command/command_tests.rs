use super::*;

fn parse(line: &str) -> Result<Cli, clap::Error> {
    Cli::try_parse_from(line.split_whitespace())
}

#[test]
fn definition_is_consistent() {
    Cli::command().debug_assert();
}

#[test]
fn help_has_each_command_in_one_group_and_examples_that_are_understood() {
    let nbos = Cli::command();
    let mut all: Vec<_> = nbos
        .get_subcommands()
        .filter(|it| !it.is_hide_set())
        .map(|it| it.get_name())
        .collect();
    let mut grouped = help::GROUPS.map(|(_, names)| names).concat();
    all.sort_unstable();
    grouped.sort_unstable();
    assert_eq!(all, grouped);
    assert!(help::EXAMPLES.iter().all(|(line, _)| parse(line).is_ok()));
}

#[test]
fn documented_lines_are_understood() {
    for line in [
        "nbos up",
        "nbos up --config c.toml --state-dir d --port 9000 --token t --python /usr/bin/python3",
        "nbos node h1 --config c.toml --state-dir d",
        "nbos node h1 --supervised --config c.toml --state-dir d",
        "nbos run a.ipynb",
        "nbos run a.ipynb -o b.ipynb --gpus 1 --url http://127.0.0.1:1 --url http://127.0.0.1:2 --token t",
        "nbos run a.ipynb -p x 1 -p y -2 --parameters p.yaml -f q.json --execution-timeout 1.5 --allow-errors",
        "nbos run a.ipynb --execution-timeout -1",
        "nbos run a.ipynb b.ipynb -r x -1 -y a:1 -b YTox --cwd d --no-progress-bar --progress-bar --log-output --report-mode -k python3",
        "nbos run - --start_timeout 60 --prepare-only --inject-paths --stdout-file a --stderr-file b --autosave-cell-every 0",
        "nbos run a.ipynb --inplace",
        "nbos tree",
        "nbos hosts --json",
        "nbos kernels --state-dir d",
        "nbos kernel 0123",
        "nbos handover 0123 --to h2 --json",
        "nbos restart h1/host",
        "nbos load --trace t.csv --speed 60",
        "nbos load --trace t.csv --speed 200 --start-min 29400 --minutes 1050 --sessions 18 --with-idle --gpus-max 1 --out d --json --url http://127.0.0.1:1 --token t",
        "nbos trace synth --profile bursty --sessions 100000 --days 90 --seed 7 -o t.jsonl --check --json",
        "nbos trace synth",
        "nbos trace show t.csv --json",
        "nbos sim --trace t.csv",
        "nbos sim --trace t.csv --start-min 29400 --hours 17.5 --policy lcp,batch --policy oracle --seeds 0..10 --hosts 48 --jitter --costs documented --cost migration=0.5 --price gpu-hour=2 --out d --json",
        "nbos environment add ml --packages torch==2.9.1 numpy --display-name ML",
        "nbos environment add ml --requirements a.txt --python 3.12 --url http://127.0.0.1:1",
        "nbos environment add ml --path /opt/venv --state-dir d",
        "nbos environment list --json",
        "nbos environment remove ml",
        "nbos files ls",
        "nbos files ls work --json --state-dir d",
        "nbos files get work/a.ipynb",
        "nbos files get a.ipynb - --url http://127.0.0.1:1 --token t",
        "nbos files put a.bin work/b.bin",
        "nbos files mv a b",
        "nbos files rm a b",
        "nbos guard /tmp/nbos-0-0123456789-abcdef",
    ] {
        parse(line).unwrap_or_else(|error| panic!("{line}: {error}"));
    }
}

#[test]
fn mistakes_are_refused() {
    for line in [
        "nbos",
        "nbos run",
        "nbos up --port 0",
        "nbos up --port 70000",
        "nbos up extra",
        "nbos run a.ipynb --gpus -1",
        "nbos run a.ipynb -p x",
        "nbos run a.ipynb -r x",
        "nbos run a.ipynb b.ipynb -o c.ipynb",
        "nbos run a.ipynb --inplace -o c.ipynb",
        "nbos run a.ipynb --engine e",
        "nbos run a.ipynb --execution-timeout soon",
        "nbos kernel",
        "nbos load --speed 60",
        "nbos load --trace t.csv --gpus-max -1",
        "nbos trace synth --profile other",
        "nbos trace synth --sessions 0",
        "nbos trace",
        "nbos environment",
        "nbos environment add ml",
        "nbos environment add ml --path /opt/venv --packages numpy",
        "nbos environment remove",
        "nbos files",
        "nbos files get",
        "nbos files mv a",
        "nbos files rm",
        "nbos sim",
        "nbos sim --trace t.csv --seed 1 --seeds 1..3",
        "nbos sim --trace t.csv --seeds 3..1",
        "nbos sim --trace t.csv --hosts 0",
    ] {
        assert!(parse(line).is_err(), "{line}");
    }
}

#[test]
fn a_wrapped_error_keeps_its_code() {
    let inner = crate::client::Error::Malformed("x".into());
    let error = anyhow::Error::new(inner).context("cannot start a kernel");
    assert_eq!(
        describe(&error),
        "error NB0134: cannot start a kernel: malformed kernel message: x"
    );
    assert_eq!(describe(&anyhow::anyhow!("plain")), "error NB0173: plain");
}

#[test]
fn a_cause_is_told_once() {
    let cause = std::io::Error::other("no such file");
    let repeats = anyhow::Error::new(cause).context("no driver: no such file");
    assert_eq!(
        describe(&repeats.context("no gpus")),
        "error NB0172: no gpus: no driver: no such file"
    );
}

#[test]
fn a_coded_error_is_shown_as_its_refusal_is() {
    for code in ErrorCode::ALL {
        let both = [anyhow::Error::new(code.error("why")), code.refusal("why").into()];
        assert!(both.iter().all(|it| describe(it) == format!("error {code}: why")));
        let [coded, refusal] = both.map(|error| describe(&error.context("cannot")));
        assert_eq!(coded, refusal);
    }
}
