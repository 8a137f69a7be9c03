//! The messages to and from replicas below level 3.

use bytes::Bytes;
use nbos_protocol::internal::{ErrorCode, KernelReply, KernelRequest, RelocationRequest};
use nbos_protocol::{Relocate, ReplicaReply, ReplicaRequest, SessionReply, SessionRequest};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec::{Error, decode, to_bytes};
use crate::replica_calls::{Leveled, ReplyFormat};

/// bincode writes a number up to 250 as one byte.
const SESSION: u8 = SessionRequest::TAG as u8;

impl Leveled for KernelRequest {
    fn encode_old(&self) -> Option<Bytes> {
        Some(match (ReplicaRequest::try_from(self.clone()), self) {
            (Ok(old), Self::ReserveGpus(request)) => to_bytes(&(old, &request.wish.kind)),
            (Ok(old), _) => to_bytes(&old),
            (Err(other), _) => to_bytes(&(SESSION, SessionRequest::try_from(other).ok()?)),
        })
    }

    fn decode_old(bytes: &[u8]) -> Result<Self, Error> {
        if let [SESSION, request @ ..] = bytes {
            return decode::<SessionRequest>(request).map(Self::from);
        }
        decode::<ReplicaRequest>(bytes).map(Self::from).or_else(|error| {
            let (old, kind): (ReplicaRequest, _) = decode(bytes).map_err(|_| error)?;
            let mut request = Self::from(old);
            if let Self::ReserveGpus(request) = &mut request {
                request.wish.kind = kind;
            }
            Ok(request)
        })
    }
}

impl Leveled for RelocationRequest {
    fn encode_old(&self) -> Option<Bytes> {
        Some(to_bytes::<(Relocate, Option<String>)>(&self.clone().into()))
    }

    fn decode_old(bytes: &[u8]) -> Result<Self, Error> {
        decode::<(Relocate, Option<String>)>(bytes).map(Self::from)
    }
}

impl ReplyFormat {
    pub(crate) fn of_old(request: &[u8]) -> Self {
        match request {
            [SESSION, ..] => Self::through::<SessionReply>(),
            _ => Self::through::<ReplicaReply>(),
        }
    }

    fn through<Old: TryFrom<KernelReply> + Into<KernelReply> + Serialize + DeserializeOwned>() -> Self {
        Self {
            encode: |reply| {
                let too_new = || ErrorCode::LevelTooLow.error("the reply needs a higher level than its request");
                let old = Old::try_from(reply.for_released_format())
                    .or_else(|_| Old::try_from(KernelReply::Refused(too_new())));
                old.map(|old| to_bytes(&old)).unwrap_or_default()
            },
            decode: |bytes| decode::<Old>(bytes).map(KernelReply::of_released_format),
        }
    }
}

#[cfg(test)]
mod tests {
    use nbos_protocol::internal::{GpuRequest, GpuRequestId};
    use nbos_protocol::{Epoch, GpuKind, GpuWish, KernelId, Level};

    use super::*;
    use crate::internal::Extensible;

    fn wish() -> GpuWish {
        GpuWish::new(2, GpuKind::new(9, Some("A".into())))
    }

    fn assert_same(left: &impl std::fmt::Debug, right: &impl std::fmt::Debug) {
        assert_eq!(format!("{left:?}"), format!("{right:?}"));
    }

    #[test]
    fn a_call_has_the_released_bytes_below_level_3_and_is_read_at_every_level() {
        let id = GpuRequestId {
            epoch: Epoch(4),
            round: 5,
        };
        let gpus = GpuRequest {
            id,
            msg_id: "m".into(),
            wish: wish(),
            within_us: 6,
        };
        let calls: [(_, &[u8], _, &[u8]); 5] = [
            (KernelRequest::Info, &[13], KernelReply::Busy, &[2]),
            (KernelRequest::History, &[250, 0], KernelReply::Busy, &[1]),
            (
                KernelRequest::Image { at: None },
                &[250, 2, 0],
                KernelReply::Image("i".into()),
                &[5, 1, b'i'],
            ),
            (
                KernelRequest::CancelReservation { request: id },
                &[11, 4, 5],
                KernelReply::Done,
                &[4],
            ),
            (
                KernelRequest::ReserveGpus(gpus),
                &[9, 4, 5, 1, b'm', 2, 6, 9, 1, 1, b'A'],
                KernelReply::Done,
                &[4],
            ),
        ];
        for (request, old_request, reply, old_reply) in calls {
            assert_eq!(request.encode(Level::RULES), old_request);
            assert_eq!((ReplyFormat::of(old_request).encode)(reply.clone()), old_reply);
            for bytes in [Level::RULES, Level::GAPS].map(|level| request.encode(level)) {
                assert_same(&KernelRequest::decode(&bytes).unwrap(), &request);
                let ReplyFormat { encode, decode } = ReplyFormat::of(&bytes);
                assert_same(&decode(&encode(reply.clone())).unwrap(), &reply);
            }
        }
    }

    #[test]
    fn from_level_3_on_a_request_and_its_reply_can_gain_a_field() {
        let marker = KernelRequest::Restart.encode(Level::GAPS)[0];
        let request = to_bytes(&(marker, Extensible((KernelRequest::Restart, "new"))));
        assert_same(&KernelRequest::decode(&request).unwrap(), &KernelRequest::Restart);
        let reply = (ReplyFormat::of(&request).decode)(&to_bytes(&Extensible((KernelReply::Done, "new"))));
        assert_same(&reply.unwrap(), &KernelReply::Done);
    }

    #[test]
    fn a_request_of_level_3_is_sent_although_the_mesh_has_not_heard_of_that_level_yet() {
        let request = KernelRequest::Gaps { at: None };
        assert_eq!(request.encode(Level::RULES), request.encode(Level::GAPS));
    }

    #[test]
    fn a_relocation_is_the_released_pair_below_level_3() {
        let kernel = KernelId::parse("ffffffff-ffff-4fff-8fff-ffffffffffff").unwrap();
        let request = RelocationRequest {
            kernel,
            wish: wish(),
            waited_us: 7,
        };
        assert_eq!(
            request.encode(Level::RULES),
            to_bytes(&(kernel, 2_u32, 9_u64, 7_u64, Some("A")))
        );
        for level in [Level::RULES, Level::GAPS] {
            assert_eq!(RelocationRequest::decode(&request.encode(level)).unwrap(), request);
        }
    }
}
