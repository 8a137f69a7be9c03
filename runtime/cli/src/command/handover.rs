//! `nbos handover`.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use nbos_protocol::internal::{Coded, ErrorCode};

use super::kernel_id;
use super::target::Target;
use crate::client::{Error, Kernel};
use crate::show::{self, MoveProgress};

/// Between two looks at how far it is. Most hand-overs are over before the first.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A Python process that is still loading the session is waited for so long.
const LOADS_WITHIN: Duration = Duration::from_secs(3_600);

/// Make another replica run a kernel's cells
///
/// The command returns when that replica can run a cell. While it is loading the session, cells keep running on the old
/// host.
#[derive(Debug, clap::Args)]
pub(super) struct Handover {
    /// The kernel: its notebook's name, its id, or the beginning of the id
    id: String,
    /// Host of that replica. Default: the cluster chooses
    #[arg(long, value_name = "HOST")]
    to: Option<String>,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: show::Output,
}

impl Handover {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        let client = self.target.client()?;
        let id = kernel_id::resolve(&client, &self.id).await?;
        let began = Instant::now();
        let handing = async {
            loop {
                match client.handover(&id, self.to.as_deref()).await {
                    // The replica has waited half a minute before it says this.
                    Err(error) if is_loading(&error) && began.elapsed() < LOADS_WITHIN => {}
                    answer => return answer,
                }
            }
        };
        let look = async || Some(describe(&client.cluster_kernel(&id).await.ok()?, self.to.as_deref()));
        let answer = MoveProgress::during(handing, LOOK_EVERY, look).await?;
        let kernel = client.cluster_kernel(&id).await?;
        self.output.print(answer, |_: &serde_json::Value| {
            let executor = kernel.executor.as_deref().unwrap_or("no host yet");
            format!("kernel {id} runs its cells on {executor}\n")
        })
    }
}

fn is_loading(error: &Error) -> bool {
    error
        .special_refusal()
        .is_some_and(|why| why.has_code(ErrorCode::SessionLoading))
}

/// What the hand-over waits for. Without `to` the cluster takes the first standby by name.
fn describe(kernel: &Kernel, to: Option<&str>) -> String {
    let executor = kernel.executor.as_deref().unwrap_or("no host");
    let targets = kernel
        .replicas
        .iter()
        .filter(|replica| to.map_or(replica.role == "standby", |to| replica.host == to));
    match targets.min_by_key(|replica| &replica.host) {
        Some(target) if target.applied < Some(kernel.cells) => format!(
            "{} is loading the session, {} of {} cells so far; cells run on {executor}",
            target.host,
            target.applied.unwrap_or_default(),
            kernel.cells
        ),
        Some(_) | None => format!("waiting for {executor} to end its cell and save the session"),
    }
}
