//! A scheduling policy of one's own: the built-in one, with cells always on the first of a kernel's hosts.

use nbos::Node;
use nbos::client::{Execute, Framing, KernelSession, StartOptions};
use nbos::config::ClusterConfig;
use nbos::plugin::policy::{Action, Event, Micros, Own, OwnOptions, Policy};

/// A policy must also replace the replicas of lost hosts, so this one leaves most decisions to the built-in policy.
struct FirstHostFirst(Own);

impl Policy for FirstHostFirst {
    fn step(&mut self, now: Micros, event: &Event, actions: &mut Vec<Action>) {
        let earlier = actions.len();
        self.0.step(now, event, actions);
        for action in &mut actions[earlier..] {
            if let Action::Place { hosts, .. } = action {
                // The first host of the list runs the kernel's cells.
                hosts.sort();
                println!("the policy has placed a kernel on {} host", hosts.len());
            }
        }
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let state = tempfile::tempdir()?;
    let node = Node::builder(ClusterConfig::single_node()?)
        .state_dir(state.path())
        .policy(|bounds| FirstHostFirst(Own::new(bounds, OwnOptions::default())))
        .start()
        .await?;
    node.ready().await?;

    let kernel = node.client().start_kernel(&StartOptions::default()).await?;
    let mut session = KernelSession::new(node.client().clone(), &kernel.id, Framing::V1);
    print!("{}", session.execute(&Execute::new("print(6 * 7)")).await?.stdout());
    node.stop().await
}
