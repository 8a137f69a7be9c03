//! Tells a cell's user that their limit on kernels or on memory is near. The accounts do that for GPUs and stored bytes.

use std::sync::Arc;

use nbos_protocol::CellSeq;
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::users::{Limit, Person, Resource};

use super::context::Context;
use super::process::Process;
use crate::core::{Core, Event};

/// A person's limits on kernels, each with the kernels that count against it. The host asks the control state.
pub type KernelLimits = Arc<dyn Fn(&Person) -> Vec<(Limit, u64)> + Send + Sync>;

#[derive(Default)]
pub(super) struct Limits {
    /// The limit on memory was near before the last cell.
    is_short_of_memory: bool,
}

impl Limits {
    /// Comes before a cell runs. Kernels are named in a kernel's first cell, and memory each time that it has become short.
    pub(super) fn warn(&mut self, cx: &Context, core: &Core, process: &Process) {
        let mut limits = Vec::new();
        if core.state().cells() == CellSeq(0) {
            limits = (cx.services.kernel_limits)(&cx.identity.spec.person());
        }
        let memory = Self::memory(cx, process).filter(|(limit, used)| limit.is_near(*used));
        if !std::mem::replace(&mut self.is_short_of_memory, memory.is_some()) {
            limits.extend(memory);
        }
        for (limit, used) in limits.iter().filter(|(limit, used)| limit.is_near(*used)) {
            let warning = format!("[{}] {} are in use\n", ErrorCode::LimitNear, limit.share(*used));
            cx.tell(Event::Warning(warning));
        }
    }

    fn memory(cx: &Context, process: &Process) -> Option<(Limit, u64)> {
        let most = cx.identity.spec.memory_limit?;
        let used = nbos_gpu::memory::held_under(process.pid()?, most)?;
        let limit = Limit {
            resource: Resource::Memory,
            most,
            users: vec![cx.identity.spec.owner().to_owned()],
            group: None,
        };
        Some((limit, used))
    }
}
