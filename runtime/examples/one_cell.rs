//! A node in this program's own process runs one cell: `cargo run --example one_cell -- 'print(6 * 7)'`.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use nbos::client::{Client, Execute, Framing, Host, KernelSession, StartOptions};
use nbos::config::{Ports, Source, load};
use nbos::node::{self, NodePaths};
use nbos::python::PythonEnv;
use nbos::secrets::Secrets;
use nbos::state_dir::StateDir;
use nbos::stop::Stop;

const CLUSTER: &str = r#"
cluster.replicas = 1
python.packages = []

[[node]]
name = "one"
roles = ["control", "host", "gateway"]
mesh = "127.0.0.1:7601"
gateway = "127.0.0.1:8888"
"#;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let code = std::env::args().nth(1).unwrap_or_else(|| "print(6 * 7)".into());

    let state = StateDir::open(Path::new("one-cell-state"))?;
    let _lock = state.lock_node("one", Duration::ZERO)?;
    let file = state.root().join("one.toml");
    std::fs::write(&file, CLUSTER)?;
    // `Ports::Free` replaces the ports above by free ones.
    let config = load(&Source::File(file), &Default::default(), Ports::Free)?.config;
    let python = PythonEnv::prepare(&state, None, &config.python.packages, &mut |_| {})?;
    let secrets = Secrets::open(&state, None)?;
    let gateway = config.nodes[0].gateway.expect("the node has a gateway");
    let client = Client::at(&format!("http://{gateway}"), secrets.token.expose())?;

    let (stopper, stop) = Stop::manual();
    let dir = state.node_dir("one")?;
    let node = node::run(Arc::new(config), "one", NodePaths { dir, python, stop }, secrets);
    let cell = async {
        let printed = run_cell(&client, &code).await;
        stopper.fire();
        Ok(printed)
    };
    // A node that fails ends the wait for the cell. A cell that fails lets the node stop first.
    let ((), printed) = tokio::try_join!(Box::pin(node), cell)?;
    print!("{}", printed?);
    Ok(())
}

async fn run_cell(client: &Client, code: &str) -> anyhow::Result<String> {
    tokio::time::timeout(Duration::from_secs(60), host_is_up(client)).await?;
    let kernel = client.start_kernel(&StartOptions::default()).await?;
    let mut session = KernelSession::new(client.clone(), &kernel.id, Framing::V1);
    let outcome = session.execute(&Execute::new(code)).await?;
    client.delete_kernel(&kernel.id).await?;
    anyhow::ensure!(outcome.is_ok(), "the cell failed: {:?}", outcome.outputs);
    Ok(outcome.stdout())
}

async fn host_is_up(client: &Client) {
    let hosts = || client.hosts(Duration::from_secs(3));
    while !hosts().await.is_ok_and(|hosts| hosts.iter().any(Host::is_up)) {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
