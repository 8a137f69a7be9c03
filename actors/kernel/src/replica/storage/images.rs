//! The session's image on its way out of this kernel, or into it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nbos_mesh::NodeName;
use nbos_mesh::internal::Caller;
use nbos_objects::{BlobId, Chunks, Error, FetchPriority, Image, Objects, Peers};
use nbos_protocol::internal::{ADMIN, Coded, CodedError, ErrorCode, KernelReply};
use nbos_supervision::ScopedTask;

use super::Storage;
use crate::core::Event;
use crate::packing;
use crate::replica::context::Context;

/// The gateway has the depots hold an image's chunks within this time.
const DEPOTS_WITHIN: Duration = Duration::from_secs(10);

/// A fetch goes on for as long as something arrives within this time.
const PROGRESS_WITHIN: Duration = Duration::from_secs(30);

/// The hold outlives this actor, because the kernel may be deleted at once.
pub(in crate::replica) fn hold_briefly(cx: &Context, chunks: &[BlobId]) {
    let hold = cx.services.objects.hold_for_reading(chunks);
    nbos_supervision::spawn(async move {
        tokio::time::sleep(DEPOTS_WITHIN).await;
        drop(hold);
    });
}

/// Like a brief hold, this outlives the actor.
pub(in crate::replica) fn pack(cx: &Context, caller: Caller, mut image: Image) {
    let objects = cx.services.objects.clone();
    let hold = objects.hold_for_reading(&image.chunks());
    let alone = Peers {
        quorums: Vec::new(),
        priority: FetchPriority::Background,
    };
    let here = Chunks::new(objects, alone, DEPOTS_WITHIN).of_user(cx.identity.spec.owner());
    nbos_supervision::spawn(async move {
        let packing = tokio::task::spawn_blocking(move || (packing::pack(&mut image), image.encode()));
        let Ok((chunks, encoded)) = packing.await else {
            return caller.answer(KernelReply::Busy);
        };
        let stored = async {
            let encoded = encoded?;
            for (id, chunk) in chunks {
                here.take_in(id, chunk, |_waits| ()).await?;
            }
            Ok(encoded)
        };
        let reply = stored.await.map_or_else(KernelReply::Refused, KernelReply::Image);
        caller.answer(reply);
        tokio::time::sleep(DEPOTS_WITHIN).await;
        drop((hold, here));
    });
}

impl Storage {
    pub(in crate::replica) fn stop_gathering(&mut self) {
        self.gathering = None;
    }

    pub(in crate::replica) fn gather(
        &mut self,
        cx: &Context,
        chunks: Vec<BlobId>,
        mut from: Vec<NodeName>,
        quota_bytes: Option<u64>,
    ) {
        let (objects, meter) = (cx.services.objects.clone(), cx.services.meter.clone());
        // A fork's owner has these chunks already, also where a host has restarted and forgotten who brought them.
        let here = match cx.identity.spec.fork_of.is_some() {
            true => self.chunks.clone().of_user(ADMIN),
            false => self.chunks.clone(),
        };
        let (person, kernel) = (cx.identity.spec.person(), cx.identity.kernel);
        let limited = quota_bytes.filter(|bytes| *bytes > 0 && meter.storage_limit(&person).is_some());
        from.retain(|host| host != cx.services.mesh.local());
        let hold = objects.hold(&chunks);
        let gathering = async move {
            if let Some(bytes) = limited {
                meter.may_store(person, kernel, bytes).await?;
            }
            fetch(&objects, &chunks, &from).await?;
            let bytes = quota_bytes.unwrap_or_default();
            Ok(here.settle(&chunks, bytes, |_waits| ()).await?)
        };
        let task = cx.pipe(async move { Event::Gathered(gathering.await) });
        self.gathering = Some((hold, ScopedTask::new(task)));
    }
}

async fn fetch(objects: &Objects, chunks: &[BlobId], from: &[NodeName]) -> Result<(), CodedError> {
    loop {
        let has_moved = AtomicBool::new(false);
        let note = |bytes| has_moved.store(bytes > 0, Ordering::Relaxed);
        match objects.fetch(chunks, from, PROGRESS_WITHIN, note).await {
            Ok(()) => return Ok(()),
            Err(Error::Late { .. }) if has_moved.load(Ordering::Relaxed) => {}
            Err(Error::NotFound(_) | Error::Late { .. }) => {
                return Err(ErrorCode::OriginGone.error("the hosts that had the session's data no longer give it"));
            }
            Err(error) => return Err(error.coded()),
        }
    }
}
