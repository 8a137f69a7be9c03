//! Hosts that fail.

use nbos_gpu::internal::Lender;
use nbos_policy::{Event, HostId, Origin};

use super::{Kind, Search, State, World};

/// Failures of hosts, at random. Those that fail come back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Faults {
    /// From one to the next, on average.
    pub every_us: u64,
    /// How long a host stays away, at most.
    pub away_us: u64,
}

impl World<'_> {
    pub(super) fn plan_fault(&mut self) {
        if let Some(faults) = self.faults {
            let pause = self.random.below(faults.every_us * 2);
            self.at(self.now + pause, Kind::Fault, 0, 0);
        }
    }

    /// One host is gone with everything on it. Its cells are run again, as their users would.
    pub(super) fn fail(&mut self) {
        self.plan_fault();
        let up: Vec<u32> = (0..self.hosts.len() as u32)
            .filter(|id| self.host(HostId(*id)).is_some_and(|host| host.up))
            .collect();
        let (Some(faults), false) = (self.faults, up.is_empty()) else {
            return;
        };
        let failed = HostId(up[self.random.below(up.len() as u64) as usize]);
        let gpus = self.costs.gpus_per_host;
        let Some(host) = self.host_mut(failed) else { return };
        (host.up, host.idle, host.lender) = (false, gpus, Lender::new(gpus));
        host.processes.clear();
        let life = host.life;
        let away = self.random.below(faults.away_us) + 1;
        self.at(self.now + away, Kind::HostReturns, failed.0, life);
        let cut = |session: &super::Session| matches!(session.state, State::Runs { host, .. } if host == failed);
        let cut: Vec<u32> = (0..self.sessions.len())
            .filter(|id| cut(&self.sessions[*id]))
            .map(|id| id as u32)
            .collect();
        for id in &cut {
            let session = &mut self.sessions[*id as usize];
            session.attempt += 1;
            session.state = State::Rests;
            self.run.cut += 1;
            self.report(*id);
        }
        self.tell(Event::HostLost { host: failed });
        for id in 0..self.sessions.len() as u32 {
            if self.search(id) == Some(Search::AtHome) && self.sessions[id as usize].executor == Some(failed) {
                self.seek(id);
            }
        }
        for id in cut {
            self.ready(id);
        }
    }

    pub(super) fn host_returns(&mut self, host: HostId, life: u32) {
        if let Some(record) = self.host_mut(host).filter(|record| record.life == life) {
            record.up = true;
            let origin = if host.0 < self.rules.configured {
                Origin::Configured
            } else {
                Origin::Ordered
            };
            self.tell_up(host, origin);
            (0..self.sessions.len() as u32).for_each(|id| self.join_lines(id));
        }
    }
}
