//! Hears of cells that wait for GPUs which no host of their kernel has, and tells whether any host has them.

use nbos_mesh::{Post, codec};
use nbos_protocol::{GpuKind, GpuWish, RELOCATE_PATH, Relocate};
use ractor::{Actor, ActorProcessingErr, ActorRef};

use crate::actor::Arguments;
use crate::choice::When;
use crate::moves::Why;
use crate::state::KernelRecord;

pub(crate) struct Relocator;

impl Actor for Relocator {
    type Msg = Post;
    type State = Arguments;
    type Arguments = Arguments;

    async fn pre_start(&self, myself: ActorRef<Post>, around: Arguments) -> Result<Arguments, ActorProcessingErr> {
        around.mesh.register(RELOCATE_PATH, myself.get_derived());
        Ok(around)
    }

    async fn handle(
        &self,
        _: ActorRef<Post>,
        Post(delivery): Post,
        around: &mut Arguments,
    ) -> Result<(), ActorProcessingErr> {
        let relocate = match codec::decode::<Relocate>(&delivery.body) {
            Ok(relocate) => relocate,
            Err(error) => {
                tracing::warn!(%error, from = %delivery.from.node, "unreadable wish for another host");
                return Ok(());
            }
        };
        let state = around.view.borrow().clone();
        let wish = GpuWish::new(relocate.gpus, GpuKind::new(relocate.vram, relocate.model.clone()));
        let is_particular = |kernel: &&KernelRecord| wish.kind != GpuKind::new(kernel.spec.vram, None);
        if let Some(caller) = delivery.reply {
            caller.send(Ok(codec::to_bytes(
                &around.seen(&state, |cluster| cluster.supplies(&wish)),
            )));
        } else if let Some(kernel) = state.kernels.get(&relocate.kernel).filter(is_particular) {
            if let Some(to) = around.seen(&state, |cluster| cluster.host_for(kernel, &wish))
                && around.leads()
            {
                // A move that does not begin is asked for again while the cell waits.
                let reply = around
                    .begin_move(kernel.id, (None, Some(to)), When::Ever, Why::Room)
                    .await;
                tracing::debug!(kernel = %kernel.id, %wish, ?reply, "replica sent to a host with such gpus");
            }
        } else {
            let loads = around.loads.newest();
            around.planner.hear(&around.sight(&state, &loads), &relocate);
        }
        Ok(())
    }

    async fn post_stop(&self, _: ActorRef<Post>, around: &mut Arguments) -> Result<(), ActorProcessingErr> {
        around.mesh.unregister(RELOCATE_PATH);
        Ok(())
    }
}
