//! The mesh's frames for the fuzzer in `integration/fuzz/`.

use std::io::Cursor;

use bytes::Bytes;
use nbos_protocol::Levels;
use nbos_protocol::internal::{CodedError, ErrorCode};

use crate::handshake::{self, Hello};
use crate::reassembly::Reassembly;
use crate::wire::{self, Header, Kind, Large, Request};
use crate::{Incarnation, Options, Peer, Timing, codec};

/// A hello, a refusal of one, and envelopes with a call and a large answer.
pub async fn frames() -> Vec<Vec<u8>> {
    let hello = Hello {
        from: Peer {
            node: "h1".into(),
            incarnation: Incarnation(7),
        },
        to: "h2".into(),
        clock: 1 << 40,
        timing: Timing::of(&Options::default()),
        levels: Levels::ALL,
        cluster: Some("cluster".to_owned()),
        nonce: [1; 32],
    };
    let mut first = Cursor::new(Vec::new());
    let written = handshake::write_frame(&mut first, &codec::to_bytes(&hello)).await;
    written.expect("invariant: memory takes a frame");
    let line = handshake::Error::WrongSecret.line().unwrap_or_default();
    let (id, transfer, refusal) = (1, 2, Some(ErrorCode::ExportDamaged.refusal("why")));
    let kinds = [
        Kind::Request(Request {
            path: "report".to_owned(),
            ttl_ms: 5_000,
            call: Some(id),
        }),
        Kind::Reply { id, refusal },
        Kind::Open {
            transfer,
            total: 8,
            inner: Large::Reply { id },
        },
        Kind::Piece { transfer },
        Kind::Piece { transfer },
        Kind::Abort { transfer },
    ];
    let envelopes = kinds.map(|kind| {
        let header = Header {
            from: "h1".into(),
            to: Incarnation(8),
            epoch: 1,
            sent_at: 1 << 40,
            acked: 0,
            kind,
        };
        wire::pack(&header, b"body").expect("invariant: derived serialisation into memory does not fail")
    });
    [first.into_inner(), line.into()].into_iter().chain(envelopes).collect()
}

/// Reads the frames of one link. None at the first one that is refused.
pub async fn read(frames: &[&[u8]]) -> Option<()> {
    let mut reassembly = Reassembly::default();
    for frame in frames {
        match handshake::read_frame(&mut Cursor::new(frame.to_vec())).await {
            Ok(body) => {
                let hello: Hello = codec::decode(&body).ok()?;
                Timing::of(&Options::default()).towards(hello.timing).pause();
            }
            Err(handshake::Error::Refused(line)) => assert!(!line.contains(char::is_control)),
            Err(_) => envelope(frame, &mut reassembly)?,
        }
    }
    Some(())
}

fn envelope(frame: &[u8], reassembly: &mut Reassembly) -> Option<()> {
    let (header, body) = wire::unpack(&Bytes::copy_from_slice(frame))?;
    let again = wire::unpack(&wire::pack(&header, &body).ok()?.into());
    assert_eq!(again, Some((header.clone(), body.clone())));
    match header.kind {
        Kind::Reply { refusal, .. } => drop(refusal.map(CodedError::from)),
        Kind::Open { transfer, total, inner } => drop(reassembly.open(transfer, total, inner, 0)),
        Kind::Piece { transfer } => drop(reassembly.piece(transfer, &body)),
        Kind::Abort { transfer } => reassembly.drop_transfer(transfer),
        Kind::Request(_) | Kind::Ping | Kind::Pong | Kind::Ack => {}
    }
    Some(())
}
