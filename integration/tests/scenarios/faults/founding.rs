//! A host dies while a kernel is being founded.

use nbos::client::StartOptions;
use nbos_integration::{Fleet, Kernel};
use nix::sys::signal::Signal;
use serde_json::json;

#[tokio::test]
async fn a_late_founder_on_a_new_cluster_stands_in_for_a_host_that_it_has_never_heard() {
    let mut fleet = Fleet::empty();
    let nodes = [
        ("h1", "control,gateway"),
        ("h2", "host"),
        ("h3", "host"),
        ("h4", "host"),
    ];
    fleet.configure(&nodes, "");
    nodes.iter().for_each(|(name, _)| fleet.boot(name));
    fleet.hosts_are_up(3).await;
    // A kernel on all hosts shows that each of them has seen its own registration.
    fleet.kernel().await.delete().await;

    fleet.signal("h4", Signal::SIGSTOP);
    let started = fleet.client().start_kernel(&StartOptions::default()).await;
    let kernel = Kernel::new(fleet.client(), started.expect("two hosts start it").id);
    kernel.visit().await.ok("x = 41").await;
    fleet.kill_9("h3");
    fleet.signal("h4", Signal::SIGCONT);

    assert_eq!(kernel.program(fleet.client()).value("x + 1").await, json!(42));
}
