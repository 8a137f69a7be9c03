//! Gives each request to the core, or to the part that can answer it without a decision.

use std::time::Duration;

use nbos_mesh::internal::Caller;
use nbos_mesh::{Delivery, codec};
use nbos_protocol::internal::{KernelReply, KernelRequest};
use nbos_supervision::SpawnTask;

use super::State;
use crate::core::{Event, Seed};
use crate::replica::context::now;
use crate::replica::leases;

impl State {
    pub(super) fn deliver(&mut self, delivery: Delivery) {
        let Some((request, caller)) = Caller::of(delivery) else {
            return;
        };
        let may_lag = match request {
            // An image needs every acknowledged cell, also when this replica has been superseded and does not know it.
            KernelRequest::Image { .. } => true,
            // Without an executor, no replica is sure to have the newest state. One that has just started may even have an empty session.
            KernelRequest::History
            | KernelRequest::Variables(_)
            | KernelRequest::Gaps { .. }
            | KernelRequest::Seed { .. } => self.core.lacks_executor(),
            _ => false,
        };
        match may_lag {
            true => self.log.catch_up(&self.cx, request, caller),
            false => self.serve(request, caller),
        }
    }

    pub(super) fn serve(&mut self, request: KernelRequest, caller: Caller) {
        match request {
            KernelRequest::Info => caller.answer(KernelReply::Info(Box::new(self.info()))),
            KernelRequest::Reshape {
                voters,
                learners,
                known,
                within_us,
            } => {
                let within = Duration::from_micros(within_us);
                self.log.reshape(&self.cx, voters, learners, known, within, caller);
            }
            KernelRequest::Place => {
                let (place, myself) = (leases::place(&self.cx), &self.cx.myself);
                myself.spawn_task(async move { caller.answer(KernelReply::Place(place.await)) });
            }
            KernelRequest::History | KernelRequest::Variables(_) | KernelRequest::Gaps { .. } => {
                caller.answer(self.core.view(&request))
            }
            KernelRequest::Seed { image, from, is_asleep } => match codec::decode(&image) {
                Ok(image) => {
                    let (ticket, seed) = (self.clients.ticket(caller), Box::new(Seed { image, from, is_asleep }));
                    self.step(Event::Seed { ticket, seed });
                }
                Err(error) => caller.refuse_unreadable(&error),
            },
            request => {
                // A gateway that submits a cell wants its outputs, from the first one on, wherever the cell runs.
                let origins = match &request {
                    KernelRequest::Submit { origin, .. } => std::slice::from_ref(origin),
                    KernelRequest::BecomeExecutorFor { lent: Some(cell), .. } => cell.origins.as_slice(),
                    _ => &[],
                };
                for origin in origins {
                    self.clients.outbox.subscribe(now(), &origin.gateway, None, None);
                }
                let ticket = self.clients.ticket(caller);
                self.step(Event::Request { ticket, request });
            }
        }
    }
}
