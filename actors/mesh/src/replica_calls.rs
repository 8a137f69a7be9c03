//! The bytes of the messages to and from replicas, at each level. A reply has the format of its request, so its caller can read it.

use std::time::Duration;

use bytes::Bytes;
use nbos_protocol::internal::{ErrorCode, KernelReply, KernelRequest};
use nbos_protocol::{KernelId, Level, NodeName, replica_path};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec::extensible::Extensible;
use crate::{Delivery, Error, Mesh, Responder, codec};

/// The first byte of an extensible message. An older message begins with an integer, which never has this byte first.
const EXTENSIBLE: u8 = 0xff;

/// A message that is [`Extensible`] from [`Level::GAPS`] on, and has a released format below.
pub trait Leveled: Serialize + DeserializeOwned {
    /// None for a message that the released format cannot say. Its sender has to check the level.
    fn encode_old(&self) -> Option<Bytes>;

    fn decode_old(bytes: &[u8]) -> Result<Self, codec::Error>;

    fn encode(&self, level: Level) -> Bytes {
        let old = (level < Level::GAPS).then(|| self.encode_old()).flatten();
        old.unwrap_or_else(|| codec::to_bytes(&(EXTENSIBLE, Extensible(self))))
    }

    fn decode(bytes: &[u8]) -> Result<Self, codec::Error> {
        match bytes {
            [EXTENSIBLE, message @ ..] => codec::decode(message).map(|Extensible(message)| message),
            old => Self::decode_old(old),
        }
    }
}

/// The sender of a [`KernelRequest`], who waits for the reply.
pub struct Caller {
    responder: Responder,
    format: ReplyFormat,
}

pub(crate) struct ReplyFormat {
    pub(crate) encode: fn(KernelReply) -> Bytes,
    pub(crate) decode: fn(&[u8]) -> Result<KernelReply, codec::Error>,
}

impl Caller {
    /// None for a cast, and for an unreadable request, which is refused.
    pub fn of(delivery: Delivery) -> Option<(KernelRequest, Self)> {
        let (responder, format) = (delivery.reply?, ReplyFormat::of(&delivery.body));
        match KernelRequest::decode(&delivery.body) {
            Ok(request) => Some((request, Self { responder, format })),
            Err(error) => {
                Self { responder, format }.refuse_unreadable(&error);
                None
            }
        }
    }

    pub fn answer(self, reply: KernelReply) {
        self.responder.send(Ok((self.format.encode)(reply)));
    }

    pub fn refuse_unreadable(self, error: &codec::Error) {
        let why = format!("the request is not readable: {error}");
        self.responder.send(Err(ErrorCode::RequestUnreadable.refusal(why)));
    }
}

impl ReplyFormat {
    pub(crate) fn of(request: &[u8]) -> Self {
        match request {
            [EXTENSIBLE, ..] => Self {
                encode: |reply| codec::to_bytes(&Extensible(reply)),
                decode: |bytes| codec::decode(bytes).map(|Extensible(reply)| reply),
            },
            old => Self::of_old(old),
        }
    }
}

impl Mesh {
    /// As [`Self::ask`], for a kernel's replica on this host.
    #[doc(hidden)]
    pub async fn ask_replica(
        &self,
        host: &NodeName,
        kernel: KernelId,
        request: &KernelRequest,
        within: Duration,
    ) -> Result<KernelReply, Error> {
        let (path, body) = (replica_path(kernel), request.encode(self.levels().oldest));
        let format = ReplyFormat::of(&body);
        (format.decode)(&self.call(host, &path, body, within).await?).map_err(|why| {
            tracing::warn!(%kernel, %host, %why, "a replica's answer is lost");
            let node = host.clone();
            Error::Unreadable { node, path, why }
        })
    }
}
