//! GPUs that a waiting cell is about to take on one of its own hosts.
//!
//! A policy hears of a cell's start only after the session has loaded and the host has reported. Until then the cell seems to wait and its
//! GPUs seem free, which would cause a second move for the cell, and send other cells to these GPUs.

use super::{Activity, Board, Stage};
use crate::event::{Event, HostId, KernelNo, Micros};

impl Board {
    /// Applies an event. True when some host has more room than before.
    pub(crate) fn note(&mut self, now: Micros, event: &Event) -> bool {
        let (mut more_room, mut opened) = (false, None);
        match event {
            // A cell that says again that it waits has not got the GPUs.
            Event::CellWaits { kernel, .. }
            | Event::CellStarted { kernel, .. }
            | Event::CellGaveUp { kernel }
            | Event::KernelClosed { kernel } => more_room = self.drop_claims(|of, _| of == *kernel),
            Event::HostAway { host } | Event::HostLost { host } | Event::HostGone { host } => {
                self.drop_claims(|_, at| at == *host);
            }
            Event::KernelAt {
                kernel,
                hosts,
                moving: false,
                ..
            } => {
                more_room = self.drop_claims(|of, at| of == *kernel && !hosts.contains(&at));
                let order = self.kernel(*kernel).and_then(|kernel| kernel.transit?.order);
                opened = order.map(|(_, to)| to);
            }
            Event::CellEnded { kernel } => opened = self.kernel(*kernel).and_then(|kernel| kernel.executor),
            _ => {}
        }
        more_room |= self.apply(now, event);
        if let Event::CellStarted { host, .. } = event
            && self
                .host(*host)
                .is_some_and(|it| it.held + it.promised > it.capacity.gpus)
        {
            self.drop_claims(|_, at| at == *host);
            opened = Some(*host);
        }
        if let Some(host) = opened {
            self.claim(host);
        }
        more_room
    }

    /// Whether a kernel's cell needs no further help, because a replica is on its way or has found room.
    pub(crate) fn is_served(&self, kernel: KernelNo) -> bool {
        self.claims.contains_key(&kernel) || self.kernel(kernel).is_some_and(|kernel| kernel.transit.is_some())
    }

    /// Promises a host's idle GPUs to the cells in its line. The longest wait comes first, and ties are broken by number.
    fn claim(&mut self, id: HostId) {
        let Some(host) = self.host(id).filter(|host| host.stage == Stage::Up && host.line > 0) else {
            return;
        };
        let waits = |number: &KernelNo| match self.kernel(*number)?.activity {
            Activity::Waits { since, gpus } if !self.is_served(*number) => Some((since, *number, gpus)),
            Activity::Waits { .. } | Activity::Rests { .. } | Activity::Runs { .. } => None,
        };
        let mut line: Vec<_> = host.kernels.iter().filter_map(waits).collect();
        line.sort_unstable();
        for (_, kernel, gpus) in line {
            if self.host(id).is_some_and(|host| host.idle() >= gpus) {
                self.claims.insert(kernel, (id, gpus));
                self.change(id, |host| host.promised += gpus);
            }
        }
    }

    fn drop_claims(&mut self, which: impl Fn(KernelNo, HostId) -> bool) -> bool {
        let dropped = self.claims.extract_if(.., |kernel, (host, _)| which(*kernel, *host));
        let dropped: Vec<_> = dropped.map(|(_, claim)| claim).collect();
        for (host, gpus) in &dropped {
            self.change(*host, |host| host.promised = host.promised.saturating_sub(*gpus));
        }
        !dropped.is_empty()
    }
}
