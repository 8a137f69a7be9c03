//! Lets a kernel start while a minority of the cluster's hosts is out of service.

use super::{Board, Stage};
use crate::event::{HostId, Hosts, MAX_REPLICAS, Need, Origin};

impl Board {
    /// Completes a majority of hosts that are up with hosts that are drained, or else lost. Such a host gets a standby, which is the last
    /// to run cells. Hosts that scaling added do not come back, so they get none.
    pub(crate) fn with_absent(&self, mut hosts: Hosts, need: &Need, wanted: usize) -> Hosts {
        let is_up = |host: &&HostId| self.host(**host).is_some_and(|host| host.stage == Stage::Up);
        if hosts.iter().filter(is_up).count() * 2 <= wanted {
            return hosts;
        }
        let mut absent: Vec<_> = self
            .hosts()
            .filter(|(_, host)| matches!(host.stage, Stage::Draining | Stage::Lost { .. }))
            .filter(|(id, host)| host.origin == Origin::Configured && self.fits(*id, &need.of_standby()))
            .map(|(id, host)| (host.stage != Stage::Draining, id))
            .collect();
        absent.sort_unstable();
        let lacking = wanted.min(MAX_REPLICAS).saturating_sub(hosts.len());
        hosts.extend(absent.into_iter().map(|(_, id)| id).take(lacking));
        hosts
    }
}
