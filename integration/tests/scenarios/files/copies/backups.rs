//! Backups of files that are not beside a notebook on every host.

use nbos::client::{Execute, StartOptions};
use nbos_integration::{Hosts, Kernel};

use super::{is_done, project};

#[tokio::test]
async fn heavy_a_backup_names_a_file_that_stays_and_restores_a_kernels_own_directory() {
    if is_done() {
        return;
    }
    let hosts = Hosts::with_disks(50).await;
    let (_, mut cells) = project(&hosts, "p").await;
    cells.ok("open('data', 'w').write('small')").await;
    cells.run(&Execute::new("os.truncate('data', 2 << 30)")).await;
    let client = hosts.client_of(&["h2"]);
    let started = client.start_kernel(&StartOptions::default()).await;
    let kernel = Kernel::new(client, started.expect("a kernel").id);
    let writes = "import os; os.mkdir('in'); open('in/own', 'w').write('saved'); print(os.getcwd())";
    assert!(kernel.visit().await.ok(writes).await.contains(&kernel.id));

    let said = hosts.nbos("h2", &["backup", "backups"]).await;
    assert!(said.contains("p/data\", which is on h1 alone"), "{said}");
    kernel.visit().await.ok("open('in/own', 'w').write('later')").await;
    kernel.delete().await;
    hosts.nbos("h3", &["restore", "backups", "--kernel", &kernel.id]).await;
    for host in hosts.names() {
        assert_eq!(kernel.visit().await.value("open('in/own').read()").await, "saved");
        kernel.handover(Some(host)).await;
    }
    hosts.end().await;
}
