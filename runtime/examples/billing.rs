//! A supervised actor of one's own follows the leases, answers over the mesh, and comes back after a panic.

use std::time::Duration;

use nbos::client::{Event, Execute, Framing, KernelSession, StartOptions, UsageRecord};
use nbos::mesh::{Post, codec};
use nbos::node::{Context, Node};
use nbos::ractor::{Actor, ActorProcessingErr, ActorRef};
use nbos::supervision::{ChildSpec, Restart, SpawnTask as _};
use tokio::sync::watch;

/// The leases that are billed. They stand for your database, and so outlive the actor.
type Bills = watch::Sender<Vec<UsageRecord>>;
const WITHIN: Duration = Duration::from_secs(30);

struct Billing;

impl Actor for Billing {
    type Msg = Post;
    type State = Bills;
    type Arguments = (Context, Bills);

    async fn pre_start(&self, myself: ActorRef<Post>, with: Self::Arguments) -> Result<Bills, ActorProcessingErr> {
        let (node, bills) = with.clone();
        node.mesh().register("billing", myself.get_derived());
        let last = bills.borrow().last().map_or(0, |lease| lease.number);
        let mut events = node.client().events_after(last).await?;
        // The task ends with the actor, and its panic restarts the actor.
        myself.spawn_task(async move {
            loop {
                if let Event::LeaseEnded(lease) = events.next().await.expect("a gateway answers") {
                    bills.send_modify(|bills| bills.push(lease));
                }
            }
        });
        Ok(with.1)
    }

    async fn handle(&self, _: ActorRef<Post>, Post(call): Post, bills: &mut Bills) -> Result<(), ActorProcessingErr> {
        let user: String = codec::decode(&call.body)?;
        let leases = bills.borrow().iter().filter(|lease| lease.user == user).count();
        assert!(leases > 0, "a bug: {user} has no bill");
        call.reply.ok_or("a call")?.send(Ok(codec::to_bytes(&leases)));
        Ok(())
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let mut config = nbos::config::ClusterConfig::single_node()?;
    config.nodes[0].gpus = Some(nbos::plugin::GpuOptions::Simulated(1));
    let (bills, mut billed) = watch::channel(Vec::new());
    let billing = move |node: &Context| {
        let arguments = (node.clone(), bills.clone());
        ChildSpec::actor("billing", "billing", Restart::Permanent, || Billing, arguments)
    };
    let state = tempfile::tempdir()?;
    let builder = Node::builder(config).state_dir(state.path());
    let node = builder.actor(billing).start().await?;
    node.ready().await?;

    let kernel = node.client().start_kernel(&StartOptions::default()).await?;
    let mut session = KernelSession::new(node.client().clone(), &kernel.id, Framing::V1);
    let (mesh, here) = (node.mesh(), node.mesh().local());
    for (leases, user) in [(1, "eve"), (2, "admin")] {
        session.execute(&Execute::new("%%gpu\npass")).await?;
        tokio::time::timeout(WITHIN, billed.wait_for(|bills| bills.len() >= leases)).await??;
        match mesh.ask::<_, usize>(here, "billing", &user, WITHIN).await {
            Ok(leases) => println!("{user} has had {leases} leases"),
            Err(error) => eprintln!("no answer about {user}: {error}"),
        }
    }
    let parts = node.tree().snapshot().children;
    let plugins = parts.iter().find(|part| part.path.ends_with("/plugins"));
    let billing = &plugins.expect("the node has an actor of ours").children[0];
    println!("{} was restarted {} time", billing.path, billing.restarts);
    node.stop().await
}
