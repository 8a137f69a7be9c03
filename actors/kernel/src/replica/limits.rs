//! Tells a cell's user that their limit on kernels or on memory is near. The accounts do that for GPUs and stored bytes.

use std::sync::Arc;

use nbos_protocol::CellSeq;
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::users::{Limit, Person, Resource};

use super::actor::State;
use super::message::Message;
use crate::core::Event;

/// A person's limits on kernels, each with the kernels that count against it. The host asks the control state.
pub type KernelLimits = Arc<dyn Fn(&Person) -> Vec<(Limit, u64)> + Send + Sync>;

impl State {
    /// Comes before a cell runs. Kernels are named in a kernel's first cell, and memory each time that it has become short.
    pub(super) fn warn_of_limits(&mut self) {
        let mut limits = Vec::new();
        if self.core.state().cells() == CellSeq(0) {
            limits = (self.services.kernel_limits)(&self.identity.spec.person());
        }
        let memory = self.memory().filter(|(limit, used)| limit.is_near(*used));
        if !std::mem::replace(&mut self.is_short_of_memory, memory.is_some()) {
            limits.extend(memory);
        }
        for (limit, used) in limits.iter().filter(|(limit, used)| limit.is_near(*used)) {
            let warning = format!("[{}] {} are in use\n", ErrorCode::LimitNear, limit.share(*used));
            let _ = self.myself.cast(Message::Event(Event::Warning(warning)));
        }
    }

    fn memory(&self) -> Option<(Limit, u64)> {
        let most = self.identity.spec.memory_limit()?;
        let used = nbos_gpu::memory::held_under(self.child.as_ref()?.pid()?, most)?;
        let limit = Limit {
            resource: Resource::Memory,
            most,
            users: vec![self.identity.spec.owner().to_owned()],
            group: None,
        };
        Some((limit, used))
    }
}
