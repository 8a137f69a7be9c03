//! The host ends the actors of sleeping replicas, and starts them again when a request needs them.

use nbos_kernel::Summary;
use nbos_kernel::internal::Assignment;
use nbos_protocol::KernelId;
use nbos_supervision::Status;

use super::{INFO_WITHIN, Message, RETRY, State};
use crate::plan::identity;
use crate::stand_in::StandIn;

impl State {
    /// Requests are held first, so that the replica has seen all others when it decides.
    pub(super) async fn hibernate(&mut self, kernel: KernelId) {
        let Some(replica) = self
            .replica(kernel)
            .filter(|_| self.is_settled(kernel) && self.running.contains_key(&kernel))
        else {
            return;
        };
        let stand_in = self.stand_in(kernel);
        let Some(summary) = replica.summary(INFO_WITHIN).await else {
            return;
        };
        let has_stopped = self.arguments.replicas.remove(&kernel.to_string()).await.is_ok();
        // Entries that were on their way when the hold began may have reached the log.
        let is_current = summary.is_current(&self.arguments.services.groups);
        self.arguments.services.sleepers.keep_summary(&summary);
        self.note_hibernating(stand_in, summary);
        if !has_stopped || !is_current {
            self.wake(kernel).await;
        }
    }

    /// True where the replica hibernated when this actor last ran, and need not start.
    pub(super) fn goes_on_hibernating(&mut self, identity: &Assignment) -> bool {
        let (services, kernel) = (&self.arguments.services, identity.kernel);
        let summary = services.sleepers.summary(kernel, identity.replica);
        let may_rest = self.is_settled(kernel) && self.replica(kernel).is_none();
        let is_whole = |summary: &Summary| {
            summary.is_current(&services.groups) && services.objects.missing(&summary.blobs).is_empty()
        };
        let Some(summary) = summary.filter(|summary| may_rest && is_whole(summary)) else {
            return false;
        };
        self.running
            .insert(kernel, (identity.replica, identity.membership.clone()));
        self.note_hibernating(self.stand_in(kernel), summary);
        true
    }

    pub(super) async fn wake(&mut self, kernel: KernelId) {
        // It holds the requests until the replica has started.
        let Some(held) = self.hibernating.remove(&kernel) else {
            return;
        };
        let view = self.arguments.control.view();
        let Some(record) = view.kernels.get(&kernel) else {
            return self.arguments.tree.forget(&self.path_of(kernel));
        };
        if self
            .start(identity(&view, record, held.summary.info.replica))
            .await
            .is_err()
        {
            self.running.remove(&kernel);
            self.myself.send_after(RETRY, || Message::Reconcile);
        }
    }

    fn stand_in(&self, kernel: KernelId) -> StandIn {
        let myself = self.myself.clone();
        StandIn::new(&self.arguments.services, kernel, move || {
            drop(myself.cast(Message::Wake(kernel)))
        })
    }

    fn note_hibernating(&mut self, stand_in: StandIn, summary: Summary) {
        let kernel = summary.info.kernel;
        self.arguments
            .tree
            .note(&self.path_of(kernel), "hibernating replica", Status::Stopped, None);
        self.hibernating.insert(kernel, stand_in.brief(summary));
    }

    /// No replica of the kernel is being moved.
    fn is_settled(&self, kernel: KernelId) -> bool {
        let view = self.arguments.control.view();
        view.kernels.get(&kernel).is_some_and(|record| record.moving.is_none())
    }
}
