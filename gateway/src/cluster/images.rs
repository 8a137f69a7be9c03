//! Sessions apart from their kernels: read out of one, held at hosts meanwhile, and given to a new one.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use nbos_control::{Duty, KernelRecord};
use nbos_mesh::{Mesh, codec};
use nbos_objects::{BlobId, DEPOT_PATH, DepotRequest, Image};
use nbos_protocol::internal::{Coded, ErrorCode, KernelReply, KernelRequest};
use nbos_protocol::{KernelId, NodeName, Refusal};
use nbos_web::Error;
use uuid::Uuid;

use super::{Cluster, unexpected_answer};

/// The executor may wait for its idle pass, which reads 10 GB in 40 s on a loaded machine.
const READ_WITHIN: Duration = Duration::from_secs(120);

/// A replica reports every five seconds while it gathers chunks. A longer silence means that its log has no majority.
const REPORT_WITHIN: Duration = Duration::from_secs(30);

/// A depot holds chunks from memory.
const HOLD_WITHIN: Duration = Duration::from_secs(2);

/// One chunk goes to or from a disk that other sessions use too.
const CHUNK_WITHIN: Duration = Duration::from_secs(30);

/// No node's name has this character, and it needs no quoting in an address.
const SEPARATOR: &str = "~";

/// Chunks that some hosts keep.
pub(crate) struct Held {
    mesh: Mesh,
    hold: u128,
    hosts: Vec<NodeName>,
    /// The hold ends with this value, unless a client has its name.
    is_scoped: bool,
}

impl Cluster {
    /// The session at a point, or with all that was committed before this call.
    pub(crate) async fn read_image(&self, record: &KernelRecord, at: Option<String>) -> Result<Image, Error> {
        if self.view().foreign.contains(&record.id) {
            let why = "the variables of a kernel in another language cannot be copied";
            return Err(Error::Refused(ErrorCode::NoImage.refusal(why)));
        }
        match self
            .ask_executor(record, &KernelRequest::Image { at }, READ_WITHIN)
            .await?
        {
            KernelReply::Image(image) => codec::decode(&image).map_err(|_| unexpected_answer()),
            _ => Err(unexpected_answer()),
        }
    }

    /// Has the source's hosts hold the chunks of an image that was just read.
    pub(crate) async fn hold_at_source(&self, source: &KernelRecord, image: &Image) -> Result<Held, Error> {
        // A replica may have moved while the image was read.
        let view = self.view();
        let placements = view.kernels.get(&source.id).unwrap_or(source).placements();
        self.hold(placements.map(|it| it.host.clone()).collect(), image).await
    }

    /// Has one host hold the chunks of an image that are about to come.
    pub(crate) async fn hold_arriving(&self, image: &Image) -> Result<Held, Error> {
        let view = self.current_view().await?;
        let (replicas, hosts) = (view.replicas_by_host(), view.hosts.iter());
        let best = hosts.filter(|(host, _)| self.is_up(host)).min_by_key(|(host, record)| {
            (
                record.duty != Duty::Serving,
                *host != self.mesh.local(),
                replicas.get(host),
            )
        });
        self.hold(best.map(|(host, _)| host.clone()).into_iter().collect(), image)
            .await
    }

    /// The hold that [`Held::into_name`] has named, at whichever gateway.
    pub(crate) fn held(&self, name: &str) -> Result<Held, Error> {
        let mut parts = name.split(SEPARATOR);
        let hold = parts.next().and_then(|hex| u128::from_str_radix(hex, 16).ok());
        Ok(Held {
            mesh: self.mesh.clone(),
            hold: hold.ok_or_else(|| Error::BadRequest("this is not the name of a hold".to_owned()))?,
            hosts: parts.map(NodeName::from).collect(),
            is_scoped: false,
        })
    }

    /// Returns when the new kernel's log has the image. It then needs the held chunks no more.
    pub(crate) async fn seed(&self, kernel: KernelId, image: Bytes, held: &Held, is_asleep: bool) -> Result<(), Error> {
        let from = held.hosts.clone();
        let request = KernelRequest::Seed { image, from, is_asleep };
        loop {
            let record = self.kernel(&kernel.to_string()).await?;
            match self.ask_executor(&record, &request, REPORT_WITHIN).await? {
                KernelReply::Seeding => held.renew(),
                KernelReply::Seeded => return Ok(()),
                _ => return Err(unexpected_answer()),
            }
        }
    }

    async fn hold(&self, mut hosts: Vec<NodeName>, image: &Image) -> Result<Held, Error> {
        hosts.retain(|host| self.is_up(host));
        hosts.sort_by_key(|host| host != self.mesh.local());
        let (mesh, hold, chunks) = (self.mesh.clone(), Uuid::new_v4().as_u128(), image.chunks());
        let held = Held {
            mesh,
            hold,
            hosts,
            is_scoped: true,
        };
        let request = DepotRequest::Hold { hold, chunks };
        let answers = join_all(held.hosts.iter().map(|host| held.ask(host, &request, HOLD_WITHIN))).await;
        let none = || Err(ErrorCode::NoSuitableHosts.refusal("no host answers"));
        let best = answers.into_iter().min_by_key(Result::is_err).unwrap_or_else(none);
        best.map(|_| held).map_err(Error::Refused)
    }
}

impl Held {
    pub(crate) async fn get(&self, id: BlobId) -> Result<Bytes, Error> {
        self.renew();
        for host in &self.hosts {
            match self.ask(host, &DepotRequest::Get { id }, CHUNK_WITHIN).await {
                Ok(chunk) => return Ok(chunk),
                Err(refusal) => tracing::debug!(%host, %refusal, "held chunk not read"),
            }
        }
        let why = "the hosts that had the session's data no longer give it";
        Err(Error::Refused(ErrorCode::OriginGone.refusal(why)))
    }

    pub(crate) async fn put(&self, id: BlobId, chunk: Bytes, user: &str) -> Result<(), Error> {
        self.renew();
        let user = user.to_owned();
        let request = DepotRequest::Put { id, chunk, user };
        for host in &self.hosts {
            self.ask(host, &request, CHUNK_WITHIN).await.map_err(Error::Refused)?;
        }
        Ok(())
    }

    /// Leaves the hold to a client. It ends by itself when the client reads nothing for two minutes.
    pub(crate) fn into_name(mut self) -> String {
        self.is_scoped = false;
        let hosts: Vec<&str> = self.hosts.iter().map(NodeName::as_str).collect();
        format!("{:x}{SEPARATOR}{}", self.hold, hosts.join(SEPARATOR))
    }

    pub(crate) fn release(&self) {
        self.tell_all(&DepotRequest::Release { hold: self.hold });
    }

    fn renew(&self) {
        self.tell_all(&DepotRequest::Renew { hold: self.hold });
    }

    fn tell_all(&self, request: &DepotRequest) {
        for host in &self.hosts {
            // A host that does not hear this ends its hold by itself.
            let _ = self.mesh.cast(host, DEPOT_PATH, codec::to_bytes(request));
        }
    }

    async fn ask(&self, host: &NodeName, request: &DepotRequest, within: Duration) -> Result<Bytes, Refusal> {
        let answer = self.mesh.call(host, DEPOT_PATH, codec::to_bytes(request), within).await;
        answer.map_err(|error| error.refusal())
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        if self.is_scoped {
            self.release();
        }
    }
}
