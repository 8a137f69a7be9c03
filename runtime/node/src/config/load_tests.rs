use std::net::SocketAddr;

use nbos_gpu::GpuOptions;

use super::*;
use crate::config::Role;
use crate::config::sections::{ClusterSection, PythonSection};

const GOOD: &str = r#"
[cluster]
replicas = 1

[[node]]
name = "h1"
roles = ["control", "host", "gateway"]
mesh = "127.0.0.1:7601"
gateway = "127.0.0.1:8888"
gpus = { simulated = 4 }
"#;

fn load_text(text: &str, environment: &[(&str, &str)], ports: Ports) -> Result<Config, Error> {
    let file = tempfile::Builder::new().suffix(".toml").tempfile().unwrap();
    std::fs::write(file.path(), text).unwrap();
    let environment = environment
        .iter()
        .map(|(k, v)| (k.to_string(), v.to_string()))
        .collect();
    Config::load(&Source::File(file.path().to_path_buf()), &environment, ports)
}

#[track_caller]
fn refused(text: &str, code: &str, parts: &[&str]) {
    let error = load_text(text, &[], Ports::AsWritten).expect_err("must be refused");
    let message = error.to_string();
    assert_eq!(error.code(), code, "{message}");
    for part in parts {
        assert!(message.contains(part), "`{part}` is missing in: {message}");
    }
    assert!(message.contains(".toml"), "the file is not named in: {message}");
}

#[test]
fn shipped_file_states_the_defaults() {
    let config = Config::load(&Source::BuiltIn, &BTreeMap::new(), Ports::AsWritten).unwrap();
    assert_eq!(config.cluster, ClusterSection::default());
    assert_eq!(config.python, PythonSection::default());
    assert_eq!(config.kernel.options, nbos_python::Options::default());
    assert_eq!(config.objects.options, nbos_objects::Options::default());
    assert_eq!(config.scheduler.options(), nbos_scheduler::Options::default());
    assert_eq!(config.mesh.options, nbos_mesh::Options::default());
    assert_eq!(config.gateway.options, nbos_gateway::Options::default());
    let names: Vec<_> = config.nodes.iter().map(|node| node.name.as_str()).collect();
    assert_eq!(names, ["h1", "h2", "h3"]);
    for (n, node) in (0u16..).zip(&config.nodes) {
        assert_eq!(node.roles, [Role::Control, Role::Host, Role::Gateway]);
        assert_eq!(node.mesh.local, SocketAddr::from(([127, 0, 0, 1], 7601 + n)));
        assert_eq!(node.gateway, Some(SocketAddr::from(([127, 0, 0, 1], 8888 + n))));
        assert_eq!(node.gpus, Some(GpuOptions::Simulated(4)));
    }
}

#[test]
fn effective_text_loads_to_the_same() {
    let first = Config::load(&Source::BuiltIn, &BTreeMap::new(), Ports::GatewaysFrom(9100)).unwrap();
    let again = load_text(&first.text, &[], Ports::AsWritten).unwrap();
    assert_eq!(again.nodes, first.nodes);
    let ports: Vec<_> = again.nodes.iter().map(|node| node.gateway.unwrap().port()).collect();
    assert_eq!(ports, [9100, 9101, 9102]);
    assert_eq!(again.nodes[0].mesh.local.port(), 7601);
}

#[test]
fn free_ports_are_distinct() {
    let config = Config::load(&Source::BuiltIn, &BTreeMap::new(), Ports::Free).unwrap();
    let nodes = &config.nodes;
    let ports = nodes
        .iter()
        .flat_map(|node| [node.mesh.local.port(), node.gateway.unwrap().port()]);
    assert_eq!(ports.collect::<std::collections::BTreeSet<_>>().len(), 6);
}

#[test]
fn environment_overrides_a_key() {
    let environment = [
        ("NBOS_CLUSTER__NAME", "lab"),
        ("NBOS_PYTHON__PACKAGES", "numpy,polars"),
        ("NBOS_TOKEN", "x"),
        ("NBOS_KERNEL__VISIBLE", r#"["/usr"]"#),
    ];
    let config = load_text(GOOD, &environment, Ports::AsWritten).unwrap();
    assert_eq!(config.cluster.name, "lab");
    assert_eq!(config.python.packages, ["numpy", "polars"]);
    assert_eq!(config.kernel.options.visible, [std::path::Path::new("/usr")]);
}

#[test]
fn environment_mistakes_name_the_environment() {
    let error = load_text(GOOD, &[("NBOS_CLUSTER__REPLIKAS", "3")], Ports::AsWritten).unwrap_err();
    assert_eq!(error.code(), "NB0102");
    assert!(error.to_string().contains("environment"), "{error}");
}

#[test]
fn missing_file() {
    let error = Config::load(
        &Source::File("/nonexistent/cluster.toml".into()),
        &BTreeMap::new(),
        Ports::AsWritten,
    )
    .unwrap_err();
    assert_eq!(error.code(), "NB0101");
    assert!(error.to_string().contains("/nonexistent/cluster.toml"), "{error}");
}

#[test]
fn not_toml() {
    refused("[cluster\nname = 3", "NB0101", &["line 1"]);
}

#[test]
fn unknown_keys_at_every_level() {
    refused(&format!("colour = 1\n{GOOD}"), "NB0102", &["`colour`", "line 1"]);
    refused(
        &GOOD.replace("replicas", "replikas"),
        "NB0102",
        &["[cluster]", "`replikas`", "line 3"],
    );
    refused(
        &GOOD.replace("simulated", "emulated"),
        "NB0102",
        &["[[node]]", "`gpus`", "`emulated`"],
    );
    for table in ["kernel", "kernel.pool", "gateway", "scheduler.hosts"] {
        let policy = if table == "kernel.pool" { "policy = 'fixed'" } else { "" };
        refused(
            &format!("{GOOD}[{table}]\n'*' = 1\n{policy}"),
            "NB0102",
            &[table, "unknown key `*`"],
        );
    }
    refused(&format!("{GOOD}\nrack = 'a'"), "NB0102", &["[[node]]", "`rack`"]);
    refused(
        &format!("{GOOD}\n[python]\npakages = []"),
        "NB0102",
        &["[python]", "`pakages`"],
    );
}

#[test]
fn wrong_types() {
    refused(
        &GOOD.replace("replicas = 1", "replicas = 'x'"),
        "NB0103",
        &["[cluster]", "`replicas`"],
    );
    refused(&GOOD.replace("= 4 }", "= true }"), "NB0103", &["[[node]]", "`gpus`"]);
    refused(&GOOD.replace("name = \"h1\"", ""), "NB0103", &["name"]);
    refused(
        &GOOD.replace("\"control\", \"host\", \"gateway\"", ""),
        "NB0103",
        &["h1", "`roles`"],
    );
}

#[test]
fn the_words_in_a_value_do_not_choose_its_code() {
    for words in ["unknown field", "NB0107: x"] {
        refused(&GOOD.replace("= 1", &format!("= '{words}'")), "NB0103", &[words]);
    }
}

#[test]
fn empty_cluster() {
    refused("[cluster]\nname = 'x'", "NB0104", &["[[node]]"]);
}

#[test]
fn bad_names() {
    for name in ["", "a b", "../up", "-a", "ä", &"x".repeat(64)] {
        refused(
            &GOOD.replace("\"h1\"", &format!("{name:?}")),
            "NB0105",
            &["[[node]]", "`name`"],
        );
    }
    refused(
        &GOOD.replace("replicas = 1", "replicas = 1\nname = 'a/b'"),
        "NB0105",
        &["[cluster]"],
    );
}

#[test]
fn duplicate_names_and_addresses_are_reported_together() {
    let node = &GOOD[GOOD.find("[[node]]").unwrap()..];
    let twice = format!("{GOOD}{node}{node}").replace("replicas = 1", "replicas = 9");
    refused(
        &twice,
        "NB0106",
        &[
            "3 nodes are called `h1`",
            "NB0109",
            "127.0.0.1:7601",
            "127.0.0.1:8888",
            "NB0111",
        ],
    );
}

#[test]
fn mesh_and_gateway_addresses_may_not_collide() {
    refused(
        &GOOD.replace("127.0.0.1:8888", "127.0.0.1:7601"),
        "NB0109",
        &["h1", "`gateway`", "`mesh`"],
    );
}

#[test]
fn unknown_role() {
    refused(
        &GOOD.replace("\"gateway\"]", "\"gatway\"]"),
        "NB0107",
        &["[[node]]", "`roles`", "`gatway`"],
    );
}

#[test]
fn unparsable_addresses() {
    refused(
        &GOOD.replace("127.0.0.1:7601", "here"),
        "NB0108",
        &["[[node]]", "`mesh`", "`here`"],
    );
    refused(
        &GOOD.replace("127.0.0.1:8888", "127.0.0.1:99999"),
        "NB0108",
        &["`gateway`"],
    );
    refused(&GOOD.replace("127.0.0.1:8888", "127.0.0.1:0"), "NB0108", &["`gateway`"]);
}

#[test]
fn even_number_of_control_nodes() {
    let second = "\n[[node]]\nname = 'h2'\nroles = ['control']\nmesh = '127.0.0.1:7602'\n";
    refused(&format!("{GOOD}{second}"), "NB0110", &["2 nodes", "`roles`"]);
    refused(&GOOD.replace("\"control\", ", ""), "NB0110", &["0 nodes"]);
}

#[test]
fn more_replicas_than_hosts() {
    refused(
        &GOOD.replace("replicas = 1", "replicas = 3"),
        "NB0111",
        &["[cluster]", "`replicas`", "3 replicas"],
    );
    refused(&GOOD.replace("replicas = 1", "replicas = 0"), "NB0111", &["`replicas`"]);
}

#[test]
fn gateway_role_and_address_belong_together() {
    refused(
        &GOOD.replace("gateway = \"127.0.0.1:8888\"", ""),
        "NB0112",
        &["h1", "`gateway`"],
    );
    refused(&GOOD.replace(", \"gateway\"]", "]"), "NB0112", &["h1", "`gateway`"]);
}

#[test]
fn hosts_to_be_added() {
    let with = |hosts: &str| format!("{GOOD}\n[scheduler]\nhosts = {{ {hosts} }}\n");
    let good = with(r#"provider = "process", min = 1, max = 8, gpus = { simulated = 4 }"#);
    let config = load_text(&good, &[], Ports::AsWritten).unwrap();
    assert_eq!(
        (config.scheduler.hosts.options.min, config.scheduler.hosts.options.max),
        (1, 8)
    );
    for (wrong, part) in [
        (r#"provider = "process", min = 9, max = 8"#, "`min` = 9"),
        (r#"provider = "process", max = 0"#, "`max` = 0"),
        (r#"provider = "process", mesh = "127.0.0.1:7590""#, "127.0.0.1:7601"),
        (r#"provider = "process", start = "x""#, "`command` alone"),
        (r#"provider = "command", start = "x""#, "`stop`"),
        (r#"provider = "command", start = "x 'y", stop = "z""#, "quote"),
    ] {
        refused(&with(wrong), "NB0103", &["[scheduler]", part]);
    }
    refused(&good.replace("\"h1\"", "\"auto-1\""), "NB0103", &["auto-1"]);
}

#[test]
fn ports_beyond_the_last_are_refused() {
    let error = Config::load(&Source::BuiltIn, &BTreeMap::new(), Ports::GatewaysFrom(65_534)).unwrap_err();
    assert_eq!(error.code(), "NB0103");
    assert!(error.to_string().contains("--port"), "{error}");
}

#[test]
fn an_environment_is_a_python_that_is_there_or_one_to_make() {
    let text = format!(
        "{GOOD}\n[environments.ml]\npackages = [\"torch\"]\npython = \"3.12\"\n[environments.mine]\ninterpreter = \"/opt/venv\"\ndisplay_name = \"Mine\"\n"
    );
    let config = load_text(&text, &[], Ports::AsWritten).unwrap();
    let shown: Vec<String> = config
        .environments
        .iter()
        .map(|(name, it)| it.options.shown_as(name))
        .collect();
    assert_eq!(shown, ["Mine", "Python (ml)"]);
    for (table, code, part) in [
        (
            "[environments.python3]\npackages = [\"a\"]",
            "NB0105",
            "[environments.python3]",
        ),
        ("[environments.\"a b\"]\npackages = [\"a\"]", "NB0105", "`a b`"),
        (
            "[environments.a]\ndisplay_name = \"A\"",
            "NB0103",
            "either `interpreter`",
        ),
        (
            "[environments.a]\ninterpreter = \"x\"\npackages = [\"a\"]",
            "NB0103",
            "either `interpreter`",
        ),
        ("[environments.a]\npython = \"2.7\"", "NB0103", "not a version"),
        ("[environments.a]\npackage = [\"a\"]", "NB0102", "package"),
    ] {
        refused(&format!("{GOOD}\n{table}\n"), code, &[part]);
    }
}

#[test]
fn new_kernels_have_a_gpu_where_hosts_have_real_ones() {
    let gpus = |text: &str, environment: &[(&str, &str)]| {
        let config = load_text(text, environment, Ports::AsWritten).unwrap();
        let defaults = config.kernel_defaults();
        (defaults.gpus, defaults.environments.get("text").copied())
    };
    assert_eq!(gpus(GOOD, &[]), (0, None));
    assert_eq!(gpus(ONE_MACHINE, &[]), (1, None));
    assert_eq!(gpus(ONE_MACHINE, &[("NBOS_KERNEL__GPUS", "0")]), (0, None));
    let tables = "[kernel]\ngpus = 2\nzygote = false\n[environments.text]\npackages = ['spacy']\ngpus = 0";
    assert_eq!(gpus(&format!("{GOOD}\n{tables}"), &[]), (2, Some(0)));
    refused(
        &format!("{GOOD}\n[kernel]\ngpus = -1"),
        "NB0103",
        &["[kernel]", "`gpus`"],
    );
    refused(
        &format!("{GOOD}\n[kernel]\ngpus = 1\ngpu = 1"),
        "NB0102",
        &["[kernel]", "`gpu`"],
    );
}
