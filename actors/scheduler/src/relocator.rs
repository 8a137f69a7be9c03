//! Hears of cells that wait for GPUs which no host of their kernel has, and tells whether any host has them.

use nbos_control::internal::start_failure;
use nbos_control::{KernelRecord, Why};
use nbos_mesh::internal::Leveled;
use nbos_mesh::{Post, codec};
use nbos_protocol::internal::{ErrorCode, RelocationRequest};
use nbos_protocol::{GpuKind, RELOCATE_PATH};
use ractor::{Actor, ActorProcessingErr, ActorRef};

use crate::actor::Arguments;
use crate::choice::When;
use crate::planner::Standing;

pub(crate) struct Relocator;

impl Actor for Relocator {
    type Msg = Post;
    type State = Arguments;
    type Arguments = Arguments;

    async fn pre_start(&self, myself: ActorRef<Post>, scheduler: Arguments) -> Result<Arguments, ActorProcessingErr> {
        scheduler.mesh.register(RELOCATE_PATH, myself.get_derived());
        Ok(scheduler)
    }

    async fn handle(
        &self,
        _: ActorRef<Post>,
        Post(delivery): Post,
        scheduler: &mut Arguments,
    ) -> Result<(), ActorProcessingErr> {
        let relocate = match RelocationRequest::decode(&delivery.body) {
            Ok(relocate) => relocate,
            Err(error) => {
                tracing::warn!(%error, from = %delivery.from.node, "unreadable wish for another host");
                return Ok(());
            }
        };
        let state = scheduler.state();
        let wish = &relocate.wish;
        let is_particular = |kernel: &&KernelRecord| wish.kind != GpuKind::new(kernel.spec.vram, None);
        if let Some(caller) = delivery.reply {
            // An added host that is up shows what the next one would have.
            let is_up = |host| state.hosts.contains_key(host) && scheduler.standing(host) == Standing::Up;
            let has_added = state.scaled.hosts.keys().any(is_up);
            let may_come = !has_added && wish.kind == GpuKind::new(0, None) && scheduler.planner.may_add(wish.count);
            let supplied = scheduler.seen(&state, |cluster| cluster.supplies(wish));
            let answer = match start_failure(&state) {
                _ if supplied.is_ok() || !may_come => supplied,
                Some(why) => Err(ErrorCode::HostNotStarted.refusal(format!("no host could be started: {why}"))),
                None => Ok(()),
            };
            caller.send(Ok(codec::to_bytes(&answer)));
        } else if let Some(kernel) = state.kernels.get(&relocate.kernel).filter(is_particular) {
            if let Some(to) = scheduler.seen(&state, |cluster| cluster.host_for(kernel, wish))
                && scheduler.leads()
            {
                // A move that does not begin is asked for again while the cell waits.
                let reply = scheduler
                    .begin_move(kernel.id, (None, Some(to)), When::Ever, Why::Room)
                    .await;
                tracing::debug!(kernel = %kernel.id, %wish, ?reply, "replica sent to a host with such gpus");
            }
        } else {
            scheduler.planner.hear(scheduler, &state, &relocate);
        }
        Ok(())
    }

    async fn post_stop(&self, _: ActorRef<Post>, scheduler: &mut Arguments) -> Result<(), ActorProcessingErr> {
        scheduler.mesh.unregister(RELOCATE_PATH);
        Ok(())
    }
}
