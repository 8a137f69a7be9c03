//! What released versions offer stays: commands and flags, keys of `cluster.toml`, error codes, and what programs that embed nbos use.
//! The lists are in `integration/released`; they may grow, not shrink.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use nbos::config::{Ports, Source, load};
use nbos_integration::{Cluster, Shape};

pub(crate) const VERSIONS: [&str; 3] = ["0b50b90", "74f5774", "867f14a"];

/// A file that describes a released version.
pub(crate) fn released(version: &str, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("released")
        .join(version)
        .join(name)
}

/// A list of these released versions, one after the other.
pub(crate) fn lines(versions: &[&str], name: &str) -> Vec<String> {
    let of = |version| {
        let text = fs::read_to_string(released(version, name)).expect("the list is there");
        assert!(text.lines().count() > 10, "{name} of {version} is cut off");
        text.lines().map(str::to_owned).collect::<Vec<_>>()
    };
    versions.iter().copied().flat_map(of).collect()
}

#[tokio::test]
async fn every_command_and_flag_is_there() {
    let anywhere = Cluster::prepared(&Shape::default());
    let (mut asked, mut help) = (Vec::new(), String::new());
    for line in lines(&VERSIONS, "commands.txt") {
        let words: Vec<&str> = line.split(' ').skip(1).collect();
        let (command, part): (Vec<&str>, Vec<&str>) = words.iter().partition(|word| !word.starts_with(['-', '<']));
        if help.is_empty() || asked != command {
            let shown = anywhere.nbos_alone(&[&command[..], &["--help"]].concat()).await;
            assert_eq!(shown.code, Some(0), "{line}: {}", shown.stderr);
            (asked, help) = (command.iter().map(|word| (*word).to_owned()).collect(), shown.stdout);
        }
        let is_shown = |part: &&str| help.split([' ', '\n', ',']).any(|word| word == *part);
        assert!(part.iter().all(is_shown), "`{line}` is gone");
    }
}

#[test]
fn the_configuration_is_still_read() {
    for version in VERSIONS {
        let file = Source::File(released(version, "cluster.toml"));
        let loaded = load(&file, &Default::default(), Ports::AsWritten).expect("a valid configuration");
        assert_eq!(loaded.config.nodes.len(), 3);
    }
}

#[test]
fn every_route_is_in_the_table() {
    // The name and the expression of a parameter may change, unless they spell a page's name.
    let plain = |path: &str| {
        let is_parameter = |part: &str| part.starts_with('{') && !part.starts_with("{page:");
        Vec::from_iter(path.split('/').map(|part| if is_parameter(part) { "{}" } else { part })).join("/")
    };
    let routes = nbos_gateway::Endpoint::all().into_iter();
    let routes: Vec<_> = routes
        .map(|it| plain(&format!("{} {}", it.method, it.pattern)))
        .collect();
    for line in lines(&VERSIONS, "routes.txt") {
        assert!(routes.contains(&plain(&line)), "`{line}` is gone");
    }
}

/// The reference is made from the code, and has the keys that the shipped file leaves out.
#[test]
fn every_key_is_in_the_reference() {
    let page =
        fs::read_to_string(crate::repository::tidy::root().join("docs/reference/configuration.md")).expect("the page");
    for line in lines(&VERSIONS[2..], "keys.txt") {
        let (table, key) = line.split_once(' ').expect("a table and a key");
        let section = page
            .split("\n#")
            .find(|it| it.trim_start_matches(['#', ' ']).starts_with(&format!("`{table}`")));
        assert!(
            section.is_some_and(|it| it.contains(&format!("**`{key}`**"))),
            "`{line}` is gone"
        );
    }
}

#[test]
fn every_error_code_still_has_its_page() {
    let pages = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/errors");
    for code in lines(&VERSIONS, "codes.txt") {
        assert!(pages.join(format!("{code}.md")).exists(), "{code} is gone");
    }
}

#[test]
fn without_default_features_the_library_builds_no_command_line() {
    let crates = |features: &[&str]| {
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args("tree --offline --package nbos --edges normal --prefix none".split(' '));
        let tree = cargo
            .args(features)
            .current_dir(env!("CARGO_MANIFEST_DIR"))
            .output()
            .expect("cargo runs");
        assert!(tree.status.success(), "{}", String::from_utf8_lossy(&tree.stderr));
        String::from_utf8_lossy(&tree.stdout).into_owned()
    };
    let (program, library) = (crates(&[]), crates(&["--no-default-features"]));
    for name in [
        "nbos-cli",
        "nbos-sim",
        "nbos-trace",
        "nbos-chart",
        "plotters",
        "clap",
        "indicatif",
    ] {
        let has = |tree: &str| tree.contains(&format!("\n{name} v"));
        assert_eq!((has(&program), has(&library)), (true, false), "{name}");
    }
}

/// Compiled, not run: programs that were written for the first released version.
mod embedded {
    #![allow(dead_code, unused_imports)]

    use std::path::Path;
    use std::sync::Arc;
    use std::time::Duration;

    use nbos::client::{
        Awaited, CellError, Channel, Client, DisplayUpdate, Drained, Error, Execute, ExecuteOutcome, Framing, Gpu,
        Host, Kernel, KernelConnection, KernelModel, KernelSession, Lease, Left, Memory, Message, Move, Outputs,
        PinnedVariable, Replica, Replicating, Resources, ScaledHost, Scaling, Silent, StartOptions, TreeNode,
    };
    use nbos::config::{
        BUILT_IN, ClusterConfig, ClusterTable, Loaded, NodeTable, Ports, Problem, PythonTable, Role, Source, load,
    };
    use nbos::connection::{Connection, NodeEntry};
    use nbos::node::NodePaths;
    use nbos::notebook::{CodeCell, MayFail, Notebook};
    use nbos::python::{Progress, PythonEnv};
    use nbos::secrets::{Secret, Secrets};
    use nbos::state_dir::{Lock, StateDir, write_private};
    use nbos::stop::{Stop, StopHandle};
    use nbos::up::{Cluster, Plan};

    async fn square(url: &str, token: &str) -> Result<String, Error> {
        let client = Client::at(url, token)?;
        let options = StartOptions {
            gpus: Some(1),
            ..Default::default()
        };
        let kernel = client.start_kernel(&options).await?;
        let mut session = KernelSession::new(client.clone(), &kernel.id, Framing::V1);
        let outcome: ExecuteOutcome = session.execute(&Execute::new("print(12 ** 2)")).await?;
        client.interrupt(&kernel.id).await?;
        client.delete_kernel(&kernel.id).await?;
        Ok(outcome.stdout())
    }

    async fn connection(client: &Client, kernel: &str) -> Result<(Message, bool), Error> {
        let mut connection: KernelConnection = client.connect_as(kernel, Framing::Legacy, "session").await?;
        let outcome = connection.execute("1").await?;
        let content = serde_json::json!({});
        let reply = connection
            .request(Channel::Shell, "kernel_info_request", content)
            .await?;
        connection.send(&reply).await?;
        Ok((connection.recv().await?, outcome.is_ok()))
    }

    async fn cluster(program: &Path) -> Result<Cluster, Box<dyn std::error::Error>> {
        let state = StateDir::open(Path::new("state"))?;
        let lock: Lock = state.lock_up()?;
        let loaded: Loaded = load(&Source::BuiltIn, &Default::default(), Ports::Free)?;
        let python = PythonEnv::prepare(&state, None, &loaded.config.python.packages, &mut |_: Progress<'_>| {})?;
        let secrets = Secrets::open(&state, None)?;
        let plan = Plan {
            state,
            lock,
            loaded,
            secrets,
            python,
            program: program.into(),
        };
        let cluster = Cluster::start(plan)?;
        cluster.ready().await?;
        Ok(cluster)
    }

    async fn node(config: ClusterConfig, dir: &Path, python: PythonEnv, stop: Stop, secrets: Secrets) -> bool {
        let dir = dir.to_path_buf();
        let paths = NodePaths { dir, python, stop };
        nbos::node::run(Arc::new(config), "h1", paths, secrets).await.is_ok()
    }

    fn notebook(path: &Path, outputs: Outputs) -> Result<Vec<CodeCell>, nbos::notebook::Error> {
        let mut notebook = Notebook::read(path)?;
        notebook.clear();
        notebook.store(0, Some(1), outputs);
        notebook.write(path)?;
        Ok(notebook.code_cells())
    }
}
