//! Hosts that come and go.

use nbos_gpu::internal::Lender;
use nbos_policy::{Capacity, Event, HostId, Origin};

use super::{Host, Kind, Pipe, World};
use crate::run::Provisioned;

impl World<'_> {
    pub(super) fn add_configured(&mut self) {
        let host = self.new_host(true);
        self.tell_up(host, Origin::Configured);
    }

    /// A host costs from the moment at which it is ordered.
    pub(super) fn order_host(&mut self) {
        let host = self.new_host(false);
        let deviation = self.random.normal() * self.costs.host_start_deviation_us as f64;
        let takes = (self.costs.host_start_us as f64 + deviation).max(1.0) as u64;
        let life = self.host(host).map_or(0, |host| host.life);
        self.at(self.now + takes, Kind::HostStarts, host.0, life);
        self.tell(Event::HostComing { host });
    }

    pub(super) fn host_starts(&mut self, host: HostId, life: u32) {
        if let Some(record) = self.host_mut(host).filter(|record| record.life == life) {
            record.up = true;
            self.tell_up(host, Origin::Ordered);
            self.place_the_unplaced();
        }
    }

    pub(super) fn keep_host(&mut self, host: HostId) {
        if self.host(host).is_some_and(|host| host.up) {
            self.tell_up(host, Origin::Ordered);
        }
    }

    pub(super) fn remove_host(&mut self, host: HostId) {
        if self.host(host).is_some() {
            self.end_host(host);
            self.tell(Event::HostGone { host });
        }
    }

    /// It costs nothing any more, and its number is free.
    pub(super) fn end_host(&mut self, host: HostId) {
        if let Some(record) = self.hosts.get_mut(host.0 as usize).and_then(Option::take) {
            self.run.provisioned.push(Provisioned {
                from_us: record.since_us,
                to_us: self.now,
                gpus: self.costs.gpus_per_host,
            });
            self.free_numbers.insert(host.0);
        }
    }

    pub(super) fn tell_up(&mut self, host: HostId, origin: Origin) {
        let capacity = Capacity {
            gpus: self.costs.gpus_per_host,
            ..Capacity::default()
        };
        self.tell(Event::HostUp { host, capacity, origin });
    }

    fn new_host(&mut self, up: bool) -> HostId {
        let number = self.free_numbers.pop_first().unwrap_or_else(|| {
            self.hosts.push(None);
            self.hosts.len() as u32 - 1
        });
        self.lives += 1;
        self.hosts[number as usize] = Some(Host {
            since_us: self.now,
            life: self.lives,
            up,
            idle: self.costs.gpus_per_host,
            lender: Lender::new(self.costs.gpus_per_host),
            tick_us: 0,
            processes: Vec::new(),
            disk: Pipe::default(),
            spares: Pipe::default(),
            link: Pipe::default(),
        });
        HostId(number)
    }
}
