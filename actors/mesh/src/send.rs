//! The sending side: envelopes, budgets, and large messages in pieces.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nbos_protocol::internal::{Coded, ErrorCode};
use ractor::MessagingErr;
use tokio::time::Instant;

use crate::codec;
use crate::delivery::{Answer, trimmed};
use crate::link::Link;
use crate::router::Wire;
use crate::shared::Shared;
use crate::wire::{self, Header, Kind, Large, MAX_MESSAGE, MAX_WHOLE, PIECE};

/// Most bytes that all large messages together keep under way to one peer: two pieces. So small messages stay fast beside them, and
/// heartbeats come through within half a second even at 10 Mbit/s.
const LARGE_CEILING: u64 = (2 * PIECE + PIECE / 2) as u64;

/// Why an envelope was not sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refused {
    /// The budget is used up.
    Busy,
    /// The link has ended.
    Gone,
    /// The deadline came before there was budget.
    TooLate,
}

impl Shared {
    /// Sends one envelope, if the budget allows.
    pub(crate) fn post(&self, link: &Link, kind: Kind, body: &[u8]) -> Result<(), Refused> {
        let ceiling = link.budget.lock().limit();
        self.post_under(link, kind, body, ceiling)
    }

    fn post_under(&self, link: &Link, kind: Kind, body: &[u8], ceiling: u64) -> Result<(), Refused> {
        let router = link.router().ok_or(Refused::Gone)?;
        if link.is_closed() {
            return Err(Refused::Gone);
        }
        let budgeted = kind.is_budgeted();
        let header = Header {
            from: self.me.node.clone(),
            to: link.peer.incarnation,
            epoch: link.epoch,
            sent_at: self.micros(),
            acked: link.receipt.lock().tell(),
            kind,
        };
        let envelope = wire::pack(&header, body).map_err(|error: codec::Error| {
            tracing::error!(code = %error.error_code(), %error, "an envelope could not be written");
            Refused::Gone
        })?;
        debug_assert!(
            envelope.len() <= wire::MAX_ENVELOPE,
            "an oversized envelope ends the session"
        );
        if budgeted && !link.budget.lock().take(envelope.len(), ceiling) {
            return Err(Refused::Busy);
        }
        match router.send_message(Wire(envelope)) {
            Ok(()) => Ok(()),
            // The peer's Router has been restarted. The next lookup finds the new one.
            Err(MessagingErr::SendErr(envelope)) => {
                let router = link.router().ok_or(Refused::Gone)?;
                router.send_message(envelope).map_err(|_| Refused::Gone)
            }
            Err(MessagingErr::ChannelClosed | MessagingErr::InvalidActorType) => Err(Refused::Gone),
        }
    }

    /// Sends one envelope as soon as less than the ceiling is under way.
    async fn post_when_room(
        &self,
        link: &Link,
        kind: Kind,
        body: &[u8],
        ceiling: u64,
        deadline: Instant,
    ) -> Result<(), Refused> {
        loop {
            let mut room = std::pin::pin!(link.room.notified());
            room.as_mut().enable();
            match self.post_under(link, kind.clone(), body, ceiling) {
                Err(Refused::Busy) => {}
                result => return result,
            }
            tokio::time::timeout_at(deadline, room)
                .await
                .map_err(|_| Refused::TooLate)?;
        }
    }

    /// Sends a message of any size up to the limit in pieces, at the pace of the acknowledgements.
    pub(crate) async fn post_large(
        &self,
        link: &Link,
        inner: Large,
        body: &Bytes,
        deadline: Instant,
    ) -> Result<(), Refused> {
        let transfer = self.number();
        let abort = AbortOnDrop(self, link, transfer);
        let open = Kind::Open {
            transfer,
            total: body.len() as u64,
            inner,
        };
        self.post_when_room(link, open, &[], LARGE_CEILING, deadline).await?;
        for piece in body.chunks(PIECE) {
            self.post_when_room(link, Kind::Piece { transfer }, piece, LARGE_CEILING, deadline)
                .await?;
        }
        std::mem::forget(abort);
        Ok(())
    }

    /// Sends a message that needs several envelopes, all at once or not at all.
    pub(crate) fn post_burst(&self, link: &Link, inner: Large, body: &Bytes) -> Result<(), Refused> {
        let transfer = self.number();
        {
            let budget = link.budget.lock();
            let envelopes = body.len().div_ceil(PIECE) + 1;
            if budget.under_way() + (body.len() + envelopes * 1024) as u64 > budget.limit() {
                return Err(Refused::Busy);
            }
        }
        let abort = AbortOnDrop(self, link, transfer);
        self.post(
            link,
            Kind::Open {
                transfer,
                total: body.len() as u64,
                inner,
            },
            &[],
        )?;
        for piece in body.chunks(PIECE) {
            self.post(link, Kind::Piece { transfer }, piece)?;
        }
        std::mem::forget(abort);
        Ok(())
    }

    /// Answers a call. An answer that does not fit the budget now is sent in the background until the caller's deadline.
    pub(crate) fn reply(self: &Arc<Self>, link: &Arc<Link>, id: u64, expires: u64, answer: Answer) {
        let answer = match answer {
            Ok(body) if body.len() > MAX_MESSAGE => {
                Err(ErrorCode::MessageTooLarge.refusal(format!("the answer of {} bytes is over the limit", body.len())))
            }
            other => other.map_err(trimmed),
        };
        let (refusal, body) = match answer {
            Ok(body) => (None, body),
            Err(refusal) => (Some(refusal), Bytes::new()),
        };
        if body.len() <= MAX_WHOLE
            && self.post(
                link,
                Kind::Reply {
                    id,
                    refusal: refusal.clone(),
                },
                &body,
            ) != Err(Refused::Busy)
        {
            return;
        }
        let remaining = Duration::from_micros(expires.saturating_sub(self.micros()));
        if remaining.is_zero() {
            return;
        }
        let (shared, link) = (self.clone(), link.clone());
        let deadline = Instant::now() + remaining;
        // An endpoint may answer from a thread outside the runtime.
        let _runtime = self.runtime.enter();
        nbos_supervision::spawn(async move {
            let sent = if body.len() <= MAX_WHOLE {
                let ceiling = link.budget.lock().limit();
                shared
                    .post_when_room(&link, Kind::Reply { id, refusal }, &body, ceiling, deadline)
                    .await
            } else {
                shared.post_large(&link, Large::Reply { id }, &body, deadline).await
            };
            if let Err(reason) = sent {
                tracing::debug!(peer = %link.peer, ?reason, "an answer could not be sent");
            }
        });
    }
}

/// Tells the peer that no more pieces of a transfer will come, also when the sender's future is dropped.
struct AbortOnDrop<'a>(&'a Shared, &'a Link, u64);

impl Drop for AbortOnDrop<'_> {
    fn drop(&mut self) {
        let Self(shared, link, transfer) = *self;
        // The send fails when the link has ended. Then the peer has dropped the transfer too.
        let _ = shared.post(link, Kind::Abort { transfer }, &[]);
    }
}
