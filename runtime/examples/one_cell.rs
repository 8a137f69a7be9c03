//! A node in this program's own process runs one cell: `cargo run --example one_cell -- 'print(6 * 7)'`.

use nbos::Node;
use nbos::client::{Execute, Framing, KernelSession, StartOptions};
use nbos::config::ClusterConfig;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let code = std::env::args().nth(1).unwrap_or_else(|| "print(6 * 7)".into());

    let config = ClusterConfig::single_node()?;
    let node = Node::builder(config).state_dir("one-cell-state").start().await?;
    node.ready().await?;

    let client = node.client();
    let kernel = client.start_kernel(&StartOptions::default()).await?;
    let mut session = KernelSession::new(client.clone(), &kernel.id, Framing::V1);
    let outcome = session.execute(&Execute::new(code)).await?;
    client.delete_kernel(&kernel.id).await?;
    node.stop().await?;

    anyhow::ensure!(outcome.is_ok(), "the cell failed: {:?}", outcome.outputs);
    print!("{}", outcome.stdout());
    Ok(())
}
