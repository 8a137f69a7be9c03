//! The calls to replicas: which one is next, to whom, and when.

use nbos_protocol::Origin;

use super::{Core, HOLE_RENEWAL, IDLE_PAUSE, Submitting};
use crate::bridge::event::{Action, Millis, Ticket};

impl Core {
    pub(super) fn submit(&mut self, now: Millis, actions: &mut Vec<Action>) {
        if self.submitting.is_some() || now < self.submit_at {
            return;
        }
        let (Some(request), Some(host)) = (self.pending.next_waiting(), self.route.target().cloned()) else {
            return;
        };
        // Subscribed first, so that no output of the cell can be missed.
        let subscribed = self.subscription.at.as_ref() == Some(&host);
        if !subscribed && !self.subscription.refused_by.contains(&host) {
            self.subscription.next = self.subscription.next.min(now);
            return;
        }
        if request.sent_in == Some(self.cluster_state)
            && let Err(at) = self.repeats.count(now)
        {
            self.submit_at = at;
            return;
        }
        let origin = Origin {
            gateway: self.gateway.clone(),
            connection: request.client.0,
        };
        let (seq, channel) = (request.seq, request.channel);
        let (fields, message) = (request.fields.clone(), self.pending.with_place(request));
        self.pending.sent(seq, self.cluster_state);
        let ticket = self.ticket();
        self.submitting = Some(Submitting {
            ticket,
            seq,
            host: host.clone(),
        });
        actions.push(Action::Submit {
            ticket,
            host,
            origin,
            channel,
            fields,
            message,
        });
    }

    pub(super) fn subscribe(&mut self, now: Millis, actions: &mut Vec<Action>) {
        if self.subscription.in_flight.is_some() || now < self.subscription.next {
            return;
        }
        let Some(host) = self.route.target().cloned() else {
            self.subscription.next = now + IDLE_PAUSE;
            return;
        };
        let renews = self.subscription.at.as_ref() == Some(&host) && now >= self.subscription.renewed + HOLE_RENEWAL;
        if !renews && let Err(at) = self.repeats.count(now) {
            self.subscription.next = at;
            return;
        }
        let ticket = self.ticket();
        self.subscription.in_flight = Some((ticket, host.clone()));
        let (listeners, seen) = (self.clients.announce(), self.stream.cursor());
        actions.push(Action::Subscribe {
            ticket,
            host,
            listeners,
            seen,
        });
    }

    /// When to go on after a host failed: at once while another one has not been asked yet.
    pub(super) fn after_failure(&mut self, now: Millis) -> Millis {
        if self.route.round_is_over() {
            now + self.pause(now)
        } else {
            now
        }
    }

    pub(super) fn pause(&mut self, now: Millis) -> Millis {
        let shortest = if self.pending.has_waiting() { 0 } else { IDLE_PAUSE };
        self.repeats.pause(now).max(shortest)
    }

    fn ticket(&mut self) -> Ticket {
        self.tickets += 1;
        Ticket(self.tickets)
    }
}
