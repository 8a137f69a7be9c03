//! The providers that run added hosts on Slurm and on Kubernetes.

mod kubernetes;
mod slurm;

use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use nbos_scheduler::{HostProvider, Provided};

use crate::config::{Config, Provider};

type Outcome<T = Provided> = Result<T, Box<dyn Error + Send + Sync>>;

/// The provider that the configuration names, if it is one of these. `state` is this node's state directory.
pub(crate) fn provider(
    config: &Config,
    state: &Path,
    takes_files: bool,
) -> std::io::Result<Option<Arc<dyn HostProvider>>> {
    Ok(match config.scheduler.hosts.provider {
        Provider::None | Provider::Process | Provider::Command => None,
        Provider::Slurm => Some(Arc::new(slurm::Jobs::new(config, state, takes_files)?)),
        Provider::Kubernetes => Some(Arc::new(kubernetes::Pods {
            template: config.kubernetes.pod_template.clone().unwrap_or_default(),
        })),
    })
}

/// Pauses before the answer, because the scheduler would else ask the platform twice a second.
async fn pending(pause: Duration) -> Outcome {
    tokio::time::sleep(pause).await;
    Ok(Provided::Pending)
}
