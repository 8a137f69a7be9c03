//! Brings all pieces of an upload to one gateway, its *collector*.
//!
//! The index names the collector of each unfinished upload, under a name that no path has. Only a gateway that takes pieces from
//! others writes such an entry, so a node of an earlier release is never sent one.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use nbos_mesh::{NodeName, Post};
use nbos_objects::BlobId;
use nbos_protocol::internal::ErrorCode;
use nbos_supervision::{ChildSpec, Restart, SpawnTask as _};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use crate::entry::{Kind, Stamp};
use crate::files::Files;
use crate::index::{Change, Index};
use crate::name::Name;
use crate::shelf::{change, label, today};

const PATH: &str = "uploads";
const UPLOADS: &str = "\0uploads";

/// A collector gives its disk as long.
const WITHIN: Duration = Duration::from_secs(60);

/// The MiB of other gateways' pieces that a collector holds at once.
const MAX_MIB: usize = 512;

/// An upload that began so many days ago was given up.
const KEPT_DAYS: i64 = 7;

/// A client's request with a piece of a file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Forwarded {
    pub user: String,
    pub path: String,
    pub body: Bytes,
}

/// The HTTP status and the body for the client.
pub type Reply = (u16, Bytes);

/// Takes a piece at its collector.
pub type Collect = Arc<dyn Fn(Forwarded) -> BoxFuture<'static, Reply> + Send + Sync>;

/// The upload to one path. Each error is a reason for the user.
#[non_exhaustive]
pub struct Route {
    files: Files,
    name: Name,
}

impl Route {
    pub fn to(files: &Files, path: &Path) -> Self {
        let path = BlobId::of(path.as_os_str().as_encoded_bytes());
        Self {
            files: files.clone(),
            name: Name::default().with(&format!("{UPLOADS}/{path}")),
        }
    }

    /// Whether this gateway is the collector.
    pub fn ends_here(&self) -> bool {
        self.collector().as_ref() == Some(self.files.0.mesh.local())
    }

    /// Makes this gateway the collector. Gives whether another gateway was that, or has tried at the same time.
    pub async fn begin(&self) -> Result<bool, String> {
        let known = || {
            self.files
                .0
                .index
                .mirror
                .read()
                .get(&self.name)
                .cloned()
                .unwrap_or_default()
        };
        let (seen, kind) = (known(), Kind::Link(self.files.host().into_bytes()));
        // The index lists the stamps that an entry has had. The version makes each claim's stamp differ from those before it.
        let stamp = Stamp {
            size: seen.version,
            changed: today(),
        };
        let expected = (seen.entry.kind == kind)
            .then_some(&seen.entry.stamp)
            .or_else(|| seen.before.last());
        self.files.change(vec![change(self.name.clone(), kind, stamp)]).await?;
        self.files.catch_up().await?;
        Ok(known().before.last() != expected)
    }

    /// The upload is complete.
    pub async fn end(&self) {
        if self.ends_here()
            && let Err(why) = self.files.change(vec![ended(&self.name)]).await
        {
            tracing::info!(why, "the end of an upload is not recorded");
        }
    }

    /// Gives a piece to the collector. `None` unless that is another gateway.
    pub async fn forward(&self, piece: &Forwarded) -> Option<Result<Reply, String>> {
        let mesh = &self.files.0.mesh;
        let collector = self.collector().filter(|node| node != mesh.local())?;
        let reply = mesh.ask(&collector, PATH, piece, WITHIN).await;
        Some(reply.map_err(|error| format!("{collector} has the earlier pieces, and has not taken this one: {error}")))
    }

    fn collector(&self) -> Option<NodeName> {
        let index = self.files.0.index.mirror.read();
        std::str::from_utf8(label(&index.get(&self.name)?.entry)?)
            .ok()
            .map(NodeName::from)
    }
}

/// The child of a gateway's supervisor that takes pieces from other gateways.
pub fn collector(files: Files, collect: Collect) -> ChildSpec {
    ChildSpec::actor(PATH, PATH, Restart::Permanent, || Collector, (files, collect))
}

/// The changes that forget abandoned uploads.
pub(crate) fn expired(index: &Index, today: i64) -> Vec<Change> {
    let all = index.below(&Name::default().with(UPLOADS));
    let old = all.filter(|(_, known)| known.entry.has_content() && known.entry.stamp.changed + KEPT_DAYS < today);
    old.map(|(name, _)| ended(name)).collect()
}

fn ended(name: &Name) -> Change {
    change(name.clone(), Kind::Gone, Stamp::default())
}

struct Collector;

impl Actor for Collector {
    type Msg = Post;
    type State = (Files, Collect, Arc<Semaphore>);
    type Arguments = (Files, Collect);

    async fn pre_start(
        &self,
        myself: ActorRef<Post>,
        (files, collect): Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        files.0.mesh.register(PATH, myself.get_derived());
        Ok((files, collect, Arc::new(Semaphore::new(MAX_MIB))))
    }

    async fn handle(
        &self,
        myself: ActorRef<Post>,
        Post(delivery): Post,
        (_, collect, room): &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        let Some((piece, caller)) = delivery.question::<Forwarded>() else {
            return Ok(());
        };
        let Ok(room) = Arc::clone(room).try_acquire_many_owned(1 + (piece.body.len() >> 20) as u32) else {
            caller.send(Err(ErrorCode::NodeBusy.refusal("too many uploads at once")));
            return Ok(());
        };
        let collected = collect(piece);
        myself.spawn_task(async move {
            caller.answer(&collected.await);
            drop(room);
        });
        Ok(())
    }

    async fn post_stop(&self, _: ActorRef<Post>, (files, ..): &mut Self::State) -> Result<(), ActorProcessingErr> {
        files.0.mesh.unregister(PATH);
        Ok(())
    }
}
