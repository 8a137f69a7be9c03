//! A cell's search for GPUs at the hosts' ledgers: at the executor's first, and then at all of its kernel's.

use std::cmp::Reverse;
use std::time::Duration;

use nbos_gpu::internal::{Answer, Lender, Prices, Wish};
use nbos_policy::{Event, HostId};

use super::{Election, Kind, SECOND_US, Search, State, World, kernel};

/// A kernel tells the scheduler of a waiting cell after this time, and then again and again.
const TELL_AFTER_US: u64 = 150_000;
const TELL_AGAIN_US: u64 = 10 * SECOND_US;

/// A kernel takes a lower price as none.
const LEAST_US: u64 = 500_000;

impl World<'_> {
    /// Begins a search, or begins it anew.
    pub(super) fn seek(&mut self, id: u32) {
        self.turn_to(id, Search::AtHome);
        self.sessions[id as usize].asked_us = self.now;
        match self.sessions[id as usize].executor.filter(|host| self.is_up(*host)) {
            Some(host) => self.ask(id, host, 0),
            None => self.widen(id),
        }
    }

    /// Acts on the ledgers' answers, until there are no more.
    pub(super) fn settle(&mut self) {
        while let Some(host) = self.touched.front().copied() {
            match self.host_mut(host).and_then(|host| host.lender.answer()) {
                Some(Answer { holder, devices }) => match devices {
                    Some(devices) => self.granted(holder, host, devices),
                    None => self.widen(holder),
                },
                None => {
                    self.touched.pop_front();
                    let now = self.now;
                    if let Some(record) = self.host_mut(host)
                        && let Some(due_us) = record.lender.next_tick_us()
                        && (record.tick_us <= now || due_us < record.tick_us)
                    {
                        let due_us = due_us.max(now + 1);
                        record.tick_us = due_us;
                        self.at(due_us, Kind::Ledger, host.0, 0);
                    }
                }
            }
        }
    }

    /// Lets a waiting cell join the lines of those of its hosts in which it does not stand.
    pub(super) fn join_lines(&mut self, id: u32) {
        let mut hosts = self.sessions[id as usize].hosts.clone();
        if self.rules.election == Election::MostIdle {
            hosts.sort_by_key(|host| Reverse(self.host(*host).map(|host| host.idle)));
        }
        for host in hosts {
            let is_new = self.host(host).is_some_and(|host| host.up && !host.lender.knows(id));
            if is_new && self.search(id) == Some(Search::Everywhere) {
                self.ask(id, host, u64::MAX);
            }
        }
    }

    /// The time has come that the present stage of a search has set.
    pub(super) fn go_on(&mut self, id: u32) {
        match self.search(id) {
            Some(Search::Loads) => self.seek(id),
            Some(Search::Everywhere) => {
                self.plan(id, self.now + TELL_AGAIN_US, Kind::Search);
                let (kernel, gpus) = (kernel(id), self.gpus(id));
                self.sessions[id as usize].reported = None;
                self.tell(Event::CellWaits { kernel, gpus });
            }
            Some(Search::Unplaced | Search::AtHome) | None => {}
        }
    }

    pub(super) fn search(&self, id: u32) -> Option<Search> {
        match self.sessions[id as usize].state {
            State::Waits { search, .. } => Some(search),
            State::Rests | State::Runs { .. } | State::Closed => None,
        }
    }

    /// Changes a host's ledger. Its answers wait for [`Self::settle`].
    pub(super) fn lender(&mut self, host: HostId, change: impl FnOnce(&mut Lender)) {
        if let Some(record) = self.host_mut(host) {
            change(&mut record.lender);
            self.touched.push_back(host);
        }
    }

    fn widen(&mut self, id: u32) {
        self.turn_to(id, Search::Everywhere);
        self.plan(id, self.now + TELL_AFTER_US, Kind::Search);
        self.join_lines(id);
    }

    fn ask(&mut self, id: u32, host: HostId, within_us: u64) {
        let (now, count) = (self.now, self.gpus(id));
        if count == 0 {
            return self.granted(id, host, 0);
        }
        let (prefers, session) = (self.tie(id, host), &self.sessions[id as usize]);
        let left = |price_us: u64| match prefers != 0 && price_us >= LEAST_US {
            true => Duration::from_micros(price_us.saturating_sub(now - session.asked_us)),
            false => Duration::ZERO,
        };
        let prices = Prices {
            device: left(self.replacing_price_us(id, host)),
            host: left(self.loading_price_us(id) * u64::from(session.hosts.len() > 1)),
        };
        let wish = Wish {
            holder: id,
            user: self.workload.habits.users.map_or(id, |users| id % users),
            count,
            prefers,
            prices,
            within_us,
        };
        self.lender(host, |lender| lender.ask(now, wish));
    }

    /// The first host that grants wins. A cell whose process has to load gives its lease back and asks again, unless it has waited long
    /// or has changed its host before.
    fn granted(&mut self, id: u32, host: HostId, devices: u64) {
        let patience_us = 2 * (self.replacing_price_us(id, host) + LEAST_US);
        let (now, loaded_us) = (self.now, self.prepare(id, host, devices));
        let session = &mut self.sessions[id as usize];
        let is_seated = session.executor.replace(host) == Some(host);
        let may_ask_again = is_seated || !std::mem::replace(&mut session.was_routed, true);
        let gives_back = loaded_us > now && may_ask_again && now - session.asked_us <= patience_us;
        for other in self.sessions[id as usize].hosts.clone() {
            if other != host || gives_back {
                self.lender(other, |lender| lender.leave(now, id));
            }
        }
        let takeover_us = if is_seated { 0 } else { self.costs.takeover_us };
        if gives_back {
            self.turn_to(id, Search::Loads);
            self.plan(id, loaded_us + takeover_us, Kind::Search);
        } else {
            self.start(id, host, devices, takeover_us + loaded_us.saturating_sub(now));
        }
    }

    fn turn_to(&mut self, id: u32, next: Search) {
        if let State::Waits { search, .. } = &mut self.sessions[id as usize].state {
            *search = next;
        }
    }
}
