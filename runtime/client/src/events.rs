//! The events of a cluster, as a stream of typed values.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures_util::stream::{self, BoxStream, Stream, StreamExt as _, TryStreamExt as _};
use nbos_protocol::usage::UsageRecord;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::admin::Move;
use super::error::Error;
use super::files::Download;
use super::http::{ANSWER_WITHIN, Client};

const ROUTE: &str = "/api/cluster/events";
/// How often the accounts are asked for leases that have ended.
const LEASES_EVERY: Duration = Duration::from_secs(1);

/// A change in the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
#[non_exhaustive]
pub enum Event {
    /// A user has given GPUs back. Each lease comes once, in the order of `number`, as soon as its host has reported it.
    LeaseEnded(UsageRecord),
    KernelCreated(KernelChange),
    /// The kernel's replicas are on other hosts than before.
    KernelPlaced(KernelChange),
    KernelDeleted(KernelChange),
    ExecutorChanged(ExecutorChange),
    ReplicaMoving(ReplicaChange),
    ReplicaMoved(ReplicaChange),
    ReplicaNotMoved(ReplicaChange),
    /// A host has started, or has begun or ended to drain.
    HostRegistered(HostChange),
    /// Scaling has asked its provider for a host.
    HostOrdered(HostChange),
    HostStarted(HostChange),
    HostRetiring(HostChange),
    HostRemoved(HostChange),
    PeerUp(PeerChange),
    PeerSuspected(PeerChange),
    PeerDown(PeerChange),
    GpuFailed(GpuChange),
    /// Memory that a cell has left on the device keeps it from being lent.
    GpuQuarantined(GpuChange),
    GpuWorking(GpuChange),
    /// The reader was too slow, and the gateway has dropped events. Leases are never dropped.
    #[non_exhaustive]
    Missed {
        count: u64,
    },
    /// An event of a newer gateway.
    #[serde(other)]
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KernelChange {
    pub kernel: String,
    /// The hosts of its replicas; empty once it is deleted.
    #[serde(default)]
    pub hosts: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ExecutorChange {
    pub kernel: String,
    /// The host that runs the kernel's cells now.
    pub executor: String,
    pub epoch: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ReplicaChange {
    pub kernel: String,
    #[serde(flatten)]
    pub moving: Move,
    /// Why the move was given up.
    pub undone: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HostChange {
    pub host: String,
    /// The number of its GPUs; only with [`Event::HostRegistered`], as is `draining`.
    pub gpus: Option<u32>,
    pub draining: Option<bool>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PeerChange {
    pub node: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GpuChange {
    pub host: String,
    /// The device's index on its host.
    pub gpu: u32,
    pub uuid: String,
    /// In bytes.
    pub memory_used: u64,
    /// Why it has failed.
    pub why: Option<String>,
}

/// The events of a cluster, from [`Client::events`]. After an error, ask the client for a new stream.
pub struct Events(BoxStream<'static, Result<Event, Error>>);

impl Client {
    /// Follows the cluster from now on. The token must be an admin's.
    ///
    /// ```no_run
    /// # async fn example(client: nbos_client::Client) -> Result<(), nbos_client::Error> {
    /// let mut events = client.events().await?;
    /// loop {
    ///     if let nbos_client::Event::LeaseEnded(lease) = events.next().await? {
    ///         println!("{}: {} GPUs for {} s", lease.user, lease.devices.len(), lease.ended - lease.began);
    ///     }
    /// }
    /// # }
    /// ```
    pub async fn events(&self) -> Result<Events, Error> {
        self.events_from(Cursor::Since(Instant::now())).await
    }

    /// As [`Self::events`], but with every lease after the one with this `number`, so that a reader that starts again misses none.
    /// With 0, the stream begins with all leases that the cluster still keeps one by one.
    pub async fn events_after(&self, lease: u64) -> Result<Events, Error> {
        self.events_from(Cursor::After(lease)).await
    }

    async fn events_from(&self, cursor: Cursor) -> Result<Events, Error> {
        let changes = stream::try_unfold((self.stream(ROUTE).await?, Vec::new()), next_change);
        let pages = stream::try_unfold((self.clone(), cursor), next_leases);
        let leases = pages.map_ok(|page| stream::iter(page).map(|lease| Ok(Event::LeaseEnded(lease))));
        Ok(Events(stream::select(changes, leases.try_flatten()).boxed()))
    }
}

impl Events {
    /// Waits for the next event. Dropping the future loses none.
    pub async fn next(&mut self) -> Result<Event, Error> {
        let ended = || Err(Error::Malformed("the events have ended".to_owned()));
        self.0.next().await.unwrap_or_else(ended)
    }
}

impl Stream for Events {
    type Item = Result<Event, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context)
    }
}

impl fmt::Debug for Events {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Events").finish_non_exhaustive()
    }
}

/// Where the next leases begin in the accounts.
#[derive(Clone, Copy)]
enum Cursor {
    Since(Instant),
    After(u64),
}

type Follower = (Client, Cursor);

/// Leases come from the replicated accounts, not from one gateway's route, because a bill must miss none.
async fn next_leases((client, cursor): Follower) -> Result<Option<(Vec<UsageRecord>, Follower)>, Error> {
    loop {
        // The start is a time ago and the end is far away, so that the clocks of the machines need not agree.
        let start = match cursor {
            Cursor::Since(start) => format!("since={}ms", start.elapsed().as_millis()),
            Cursor::After(number) => format!("after={number}"),
        };
        let path = format!("/api/cluster/usage/records?until=9999-01-01&{start}");
        let page: Vec<UsageRecord> = match client.request(hyper::Method::GET, &path, None, ANSWER_WITHIN).await {
            Ok(answer) => answer.json()?,
            Err(error) if error.status().is_some_and(|status| status < 500) => return Err(error),
            // The accounts keep the leases until a control node answers again.
            Err(_) => Vec::new(),
        };
        if let Some(last) = page.last().map(|lease| lease.number) {
            return Ok(Some((page, (client, Cursor::After(last)))));
        }
        tokio::time::sleep(LEASES_EVERY).await;
    }
}

type Reader = (Download, Vec<u8>);

/// Reads the next of the gateway's server-sent events, each of which ends with an empty line.
async fn next_change((mut body, mut unread): Reader) -> Result<Option<(Event, Reader)>, Error> {
    loop {
        let Some(end) = unread.windows(2).position(|pair| pair == b"\n\n") else {
            let Some(piece) = body.next().await? else {
                let why = "the gateway has ended the events".to_owned();
                return Err(Error::Broken { url: body.url, why });
            };
            unread.extend_from_slice(&piece);
            continue;
        };
        let block: Vec<u8> = unread.drain(..end + 2).collect();
        if let Some(event) = parse(&String::from_utf8_lossy(&block)) {
            let event = event.map_err(|error| Error::Unexpected {
                url: body.url.clone(),
                what: format!("GET {ROUTE}"),
                why: error.to_string(),
            })?;
            return Ok(Some((event, (body, unread))));
        }
    }
}

/// `None` for a comment, with which the gateway keeps a quiet connection open.
fn parse(block: &str) -> Option<serde_json::Result<Event>> {
    let field = |name: &str| block.lines().find_map(|line| line.strip_prefix(name));
    let (name, data) = (field("event: ")?, field("data: ")?);
    Some(
        serde_json::from_str(data).and_then(|mut data: serde_json::Map<String, Value>| {
            data.insert("event".to_owned(), name.into());
            serde_json::from_value(data.into())
        }),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_typed_and_those_of_newer_gateways_are_no_error() {
        let read = |name: &str, data: &str| parse(&format!("event: {name}\ndata: {data}\n\n")).unwrap();
        let moved = r#"{"kernel":"k","from":"a","to":"b","phase":"undoing","why":"asked","undone":"full","time":""}"#;
        let Ok(Event::ReplicaNotMoved(change)) = read("replica_not_moved", moved) else {
            panic!("{moved} is not read");
        };
        assert_eq!(
            (change.moving.to.as_str(), change.undone.as_deref()),
            ("b", Some("full"))
        );
        assert_eq!(read("missed", r#"{"count":3}"#).unwrap(), Event::Missed { count: 3 });
        assert_eq!(read("member_joined", r#"{"node":"h9"}"#).unwrap(), Event::Unknown);
        assert!(read("peer_up", "{}").is_err());
        assert!(parse(": still here\n\n").is_none());
    }
}
