//! Replicas on their way.

use nbos_policy::{Event, HostId, Why};

use super::{Kind, Search, State, World, kernel};

impl World<'_> {
    pub(super) fn move_replica(&mut self, id: u32, from: HostId, to: HostId, why: Why) {
        let life = self.host(to).map(|host| host.life);
        let session = &mut self.sessions[id as usize];
        let sound = session.hosts.contains(&from) && !session.hosts.contains(&to);
        let Some(life) = life.filter(|_| sound && session.moving.is_none() && session.state != State::Closed) else {
            // Out of date: the policy hears how things are.
            return self.tell_of(id);
        };
        let (now, tolls, hosts) = (self.now, session.tolls, self.hosts.len() - self.free_numbers.len());
        if why == Why::Foresight
            && self
                .move_budget
                .as_mut()
                .is_some_and(|it| !it.spend(now, hosts, tolls.bytes))
        {
            return self.tell(Event::MoveFailed { kernel: kernel(id) });
        }
        // A session that has run no cell has imported nothing.
        let imported_us = now + self.rates.imports_us * u64::from(session.ran.is_some());
        self.traffic.moved_bytes += tolls.bytes as f64;
        session.moving = Some((from, to, life));
        match why {
            Why::Room => self.run.migrations += 1,
            Why::Repair | Why::Foresight | Why::Drain => self.run.background_migrations += 1,
        }
        let sent_us = self.host_mut(to).map_or(now, |host| host.link.take(now, tolls.send_us));
        self.at(sent_us.max(imported_us) + self.costs.migration_us, Kind::Arrive, id, 0);
    }

    pub(super) fn arrive(&mut self, id: u32) {
        let Some((from, to, life)) = self.sessions[id as usize].moving else {
            return;
        };
        let runs_there = matches!(self.sessions[id as usize].state, State::Runs { host, .. } if host == from);
        let is_there = self.host(to).is_some_and(|host| host.life == life && host.up);
        if runs_there && is_there {
            // The old replica stays until its cell has ended; then both change places at once.
            return self.at(self.now + super::SECOND_US, Kind::Arrive, id, 0);
        }
        let session = &mut self.sessions[id as usize];
        session.moving = None;
        if session.state == State::Closed {
            return;
        }
        if is_there && let Some(place) = session.hosts.iter_mut().find(|host| **host == from) {
            *place = to;
            let (now, was_executor) = (self.now, session.executor == Some(from));
            self.lender(from, |lender| lender.leave(now, id));
            self.end_process(id, from);
            if was_executor {
                self.sessions[id as usize].executor = Some(to);
                self.prepare(id, to, 0);
                if matches!(self.search(id), Some(Search::AtHome | Search::Loads)) {
                    self.seek(id);
                }
            }
        }
        self.tell_of(id);
        self.join_lines(id);
    }
}
