//! Stands in for a replica that has ended its actors. To the rest of the cluster such a replica only starts again from its log, as after a
//! crash, so the replicas of a kernel need not agree on it.

use std::sync::{Arc, Once, OnceLock};

use nbos_consensus::{Absence, GroupId};
use nbos_kernel::{HostServices, Summary};
use nbos_mesh::internal::{Caller, Leveled};
use nbos_mesh::{Delivery, Hold};
use nbos_protocol::internal::{KernelReply, KernelRequest};
use nbos_protocol::{KernelId, replica_path};

const MAX_INFO_REQUEST: usize = 1 << 10;

/// Holds what gateways and other replicas send, until it is dropped.
pub(crate) struct StandIn {
    summary: Arc<OnceLock<Arc<Summary>>>,
    _raft: Option<Absence>,
    _requests: Hold,
}

impl StandIn {
    /// The first request that needs the replica itself calls `wake`.
    pub(crate) fn new(services: &HostServices, kernel: KernelId, wake: impl Fn() + Send + Sync + 'static) -> Self {
        let once = Once::new();
        let wake = Arc::new(move || once.call_once(&wake));
        let summary = Arc::new(OnceLock::<Arc<Summary>>::new());
        let (known, summon) = (summary.clone(), wake.clone());
        let screen = move |delivery: Delivery| {
            // The mesh waits for this function, so a large request is not read here.
            let request = (delivery.body.len() <= MAX_INFO_REQUEST).then(|| KernelRequest::decode(&delivery.body));
            let asks_for_info = matches!(request, Some(Ok(KernelRequest::Info)));
            let Some(summary) = known.get().filter(|_| asks_for_info) else {
                wake();
                return Some(delivery);
            };
            let reply = KernelReply::Info(Box::new(summary.info.clone()));
            Caller::of(delivery)?.1.answer(reply);
            None
        };
        let group = GroupId::new(kernel.to_string()).ok();
        Self {
            summary,
            _raft: group.map(|group| services.groups.absence(group, move || summon())),
            _requests: services.mesh.hold(&replica_path(kernel), screen),
        }
    }

    /// From now on it answers questions about the replica.
    pub(crate) fn brief(self, summary: Summary) -> Hibernating {
        Hibernating {
            summary: self.summary.get_or_init(|| Arc::new(summary)).clone(),
            _stand_in: self,
        }
    }
}

pub(crate) struct Hibernating {
    pub(crate) summary: Arc<Summary>,
    _stand_in: StandIn,
}
