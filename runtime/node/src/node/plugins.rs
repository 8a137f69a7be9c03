//! The parts of a node that an embedder adds or replaces.

use std::sync::Arc;

use nbos_gateway::Authenticator;
use nbos_gpu::GpuDevice;
use nbos_scheduler::{HostProvider, PolicyFactory};
use nbos_supervision::{ChildSpec, Options, SupervisorHandle};

use super::Context;
use crate::operation::Reload;

/// Makes an embedder's child once the node runs.
pub(super) type MakeChild = Box<dyn Fn(&Context) -> ChildSpec + Send + Sync>;

/// An empty field leaves the part to the configuration.
#[derive(Default)]
pub(super) struct Plugins {
    pub(super) actors: Vec<MakeChild>,
    /// The host lends these in place of those that its `gpus` key names.
    pub(super) gpus: Option<Vec<Arc<dyn GpuDevice>>>,
    pub(super) policy: Option<PolicyFactory>,
    pub(super) provider: Option<Arc<dyn HostProvider>>,
    pub(super) authenticators: Vec<Arc<dyn Authenticator>>,
    /// Without it, the node reads its files only at its start.
    pub(super) reload: Option<Reload>,
}

impl Plugins {
    /// Starts the embedder's children under a supervisor of their own, so that their failures do not count against the node's actors.
    pub(super) async fn start_actors(&self, context: &Context, root: &SupervisorHandle) -> anyhow::Result<()> {
        if !self.actors.is_empty() {
            let supervisor = root.nest("plugins", Options::one_for_one()).await?;
            for make in &self.actors {
                supervisor.add(make(context)).await?;
            }
        }
        Ok(())
    }
}
