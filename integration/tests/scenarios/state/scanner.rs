//! The program carries the shim's native library.

use nbos::client::Framing;
use nbos_integration::{Cluster, Shape};
use serde_json::json;

#[tokio::test]
async fn a_kernel_loads_the_scanner_and_gets_its_switch_from_the_node() {
    let mut cluster = Cluster::prepared(&Shape::default());
    cluster.variables.push(("NBOS_SCANNER", "no-pages".into()));
    cluster.up().await;
    let mut cells = cluster.kernel().await.open(Framing::V1).await;
    cells.ok("from nbos_kernel.internal.wire import native, pages").await;
    let said = cells.value("[native.WHY_MISSING, pages.why_untracked()]").await;
    assert_eq!(said, json!(["", "NBOS_SCANNER is no-pages"]));
}
