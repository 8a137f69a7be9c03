//! Decides which hosts a kernel's replicas go to.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::Documented;
use crate::board::Stage;
use crate::event::{Action, HostId, Hosts, KernelNo, Micros, Need};
use crate::patience::could_help;
use crate::ratio::Ratio;
use crate::refusal::{NotPlaced, Reason};

impl Documented {
    /// Takes the hosts with the most idle GPUs, then those with the lowest subscription; ties are broken by number. Hosts beyond the limit
    /// of subscription take a replica only when no more hosts can be added.
    pub(super) fn place(&mut self, now: Micros, kernel: KernelNo, need: &Need, actions: &mut Vec<Action>) {
        let replicas = self.bounds.replicas as usize;
        let limit = self.limit.now();
        let mut hosts = self.choose(need, Some(limit));
        let lacking = u32::try_from(replicas - hosts.len()).unwrap_or(u32::MAX);
        if lacking > 0 {
            let help = could_help(&self.board, &self.bounds, self.ordered, need);
            if help && !self.patience.is_over(now, kernel) {
                let coming = self.coming();
                self.add(now, lacking.saturating_sub(coming), actions);
            } else {
                hosts = self.board.with_absent(self.choose(need, None), need, replicas);
            }
        }
        if hosts.len() == replicas {
            return actions.push(Action::Place { kernel, hosts });
        }
        let refusal = self.refusal(need, replicas, hosts.len());
        actions.push(Action::Refuse { kernel, refusal });
    }

    fn choose(&self, need: &Need, limit: Option<Ratio>) -> Hosts {
        let mut hosts = Hosts::new();
        while hosts.len() < (self.bounds.replicas as usize).min(hosts.capacity())
            && let Some(next) = self.most_idle(need, &hosts, limit)
        {
            hosts.push(next);
        }
        hosts
    }

    /// The host with the most idle GPUs among those that can take such a replica.
    pub(super) fn most_idle(&self, need: &Need, taken: &Hosts, limit: Option<Ratio>) -> Option<HostId> {
        let within = |host: &HostId| self.board.is_within(*host, need.gpus, self.bounds.replicas, limit);
        let open = self
            .board
            .open
            .by_crowd()
            .filter(|host| !taken.contains(host) && self.board.fits(*host, need) && within(host));
        open.min_by_key(|host| {
            let idle = self.board.host(*host).map_or(0, |host| host.idle());
            (Reverse(idle), self.subscription(*host), *host)
        })
    }

    fn refusal(&self, need: &Need, replicas: usize, fitting: usize) -> NotPlaced {
        let mut reasons = BTreeMap::new();
        for (id, host) in self.board.hosts() {
            let reason = match host.stage {
                Stage::Draining => Reason::Draining,
                Stage::Coming { .. } | Stage::Away | Stage::Lost { .. } => Reason::Away,
                Stage::Up if host.capacity.gpus < need.gpus => Reason::Gpus,
                Stage::Up if !host.capacity.has_gpus_for(need) => Reason::Vram,
                Stage::Up if !self.board.fits(id, need) => Reason::Memory,
                Stage::Up => Reason::Limit,
            };
            *reasons.entry(reason).or_default() += 1;
        }
        if let Some(limited) = reasons.get_mut(&Reason::Limit) {
            *limited -= fitting.min(*limited);
        }
        reasons.retain(|_, count| *count > 0);
        NotPlaced::new(*need, replicas, self.limit.now(), fitting, reasons)
    }
}
