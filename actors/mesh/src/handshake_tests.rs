use std::collections::BTreeMap;
use std::net::SocketAddr;

use nbos_protocol::Level;

use super::*;
use crate::{Incarnation, Membership, Options, Secret};

const SECRET: &[u8] = b"the right one";

fn shared(name: &str, peer: &str, secret: &[u8]) -> Shared {
    let address: SocketAddr = "127.0.0.1:0".parse().unwrap();
    let me = Peer {
        node: name.into(),
        incarnation: Incarnation::fresh(),
    };
    let options = Options {
        handshake_ms: 300,
        ..Options::default()
    };
    let membership = Membership {
        peers: BTreeMap::from([(peer.into(), address.into())]),
        ..Membership::default()
    };
    Shared::new(me, options, Secret::new(secret), None, address, membership)
}

fn listening() -> (tokio::net::TcpListener, SocketAddr) {
    let listener = socket::listen("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// Has `near` dial `far` under the name `to`.
async fn meet(near: &Shared, far: &Shared, to: &str) -> (Result<Proved, Error>, Result<Proved, Error>) {
    let (listener, address) = listening();
    let dialing = async {
        let stream = TcpStream::connect(address).await.unwrap();
        dial(near, stream, &to.into(), LINK).await
    };
    let accepting = async {
        let (stream, _) = listener.accept().await.unwrap();
        accept(far, stream, LINK).await
    };
    tokio::join!(dialing, accepting)
}

/// Sends bytes to a node's port, and returns its whole answer.
async fn poke(far: &Shared, bytes: &[u8]) -> (String, Error) {
    let (listener, address) = listening();
    let poking = async {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(bytes).await.unwrap();
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await.unwrap();
        String::from_utf8_lossy(&answer).into_owned()
    };
    let accepting = async {
        let (stream, _) = listener.accept().await.unwrap();
        accept(far, stream, LINK).await
    };
    let (answer, result) = tokio::join!(poking, accepting);
    (answer, result.err().unwrap())
}

#[tokio::test]
async fn both_ends_learn_who_the_other_is() {
    let (near, far) = (shared("b", "a", SECRET), shared("a", "b", SECRET));
    let (dialed, accepted) = meet(&near, &far, "a").await;
    let (dialed, accepted) = (dialed.ok().unwrap(), accepted.ok().unwrap());
    assert_eq!((dialed.peer, accepted.peer), (far.me.clone(), near.me.clone()));
    assert_eq!(dialed.epoch, accepted.epoch);
    let (again, _) = meet(&near, &far, "a").await;
    assert_ne!(
        again.ok().unwrap().epoch,
        dialed.epoch,
        "every session has its own number"
    );
}

#[tokio::test]
async fn a_wrong_secret_is_told_so_and_proves_nothing() {
    let (near, far) = (shared("b", "a", b"a wrong one"), shared("a", "b", SECRET));
    let (dialed, accepted) = meet(&near, &far, "a").await;
    assert!(matches!(accepted, Err(Error::WrongSecret)));
    let refusal = dialed.err().unwrap();
    assert!(
        matches!(&refusal, Error::Refused(line) if line.starts_with("NB0203 ")),
        "{refusal}"
    );
}

#[tokio::test]
async fn nodes_meet_at_each_step_of_a_change_of_the_secret() {
    let steps = [("old", None), ("old", Some("new")), ("new", None)];
    let at = |name, peer, step: usize| {
        let (node, (secret, next)) = (shared(name, peer, SECRET), steps[step]);
        let of = |text: &str| Secret::new(text.as_bytes());
        *node.secrets.lock() = (of(secret), next.map(of));
        node
    };
    for (near, far) in (0..3).flat_map(|near| (0..3).map(move |far| (near, far))) {
        match meet(&at("b", "a", near), &at("a", "b", far), "a").await {
            (Ok(dialed), Ok(accepted)) => assert!(near.abs_diff(far) < 2 && dialed.epoch == accepted.epoch),
            (_, accepted) => assert!(near.abs_diff(far) == 2 && matches!(accepted, Err(Error::WrongSecret))),
        }
    }
}

#[tokio::test]
async fn nodes_meet_only_with_a_level_in_common() {
    let (near, far) = (shared("b", "a", SECRET), shared("a", "b", SECRET));
    *far.levels.lock() = Levels::new(Level::new(2), Level::new(3));
    for (oldest, newest, meets) in [(1, 1, false), (1, 2, true), (3, 4, true), (4, 5, false)] {
        *near.levels.lock() = Levels::new(Level::new(oldest), Level::new(newest));
        let refusal = meet(&near, &far, "a").await.0.err().map(|error| error.to_string());
        assert_eq!(refusal.is_none(), meets, "{oldest} to {newest}");
        assert!(refusal.is_none_or(|line| line.contains("NB0204") && line.contains("levels 2 to 3")));
    }
}

#[tokio::test]
async fn nodes_of_two_clusters_refuse_each_other() {
    let (near, far) = (shared("b", "a", SECRET), shared("a", "b", SECRET));
    far.membership.lock().cluster = Some("ours".into());
    for (cluster, meets) in [(None, true), (Some("ours"), true), (Some("theirs"), false)] {
        near.membership.lock().cluster = cluster.map(str::to_owned);
        let refusal = meet(&near, &far, "a").await.0.err().map(|error| error.to_string());
        assert_eq!(refusal.is_none(), meets, "{cluster:?}");
        assert!(refusal.is_none_or(|line| line.contains("NB0227")));
    }
}

#[tokio::test]
async fn a_node_that_encrypts_takes_no_plain_link_and_its_peer_follows() {
    let patient = |name, peer, secret| {
        let mut node = shared(name, peer, secret);
        node.options.handshake_ms = 20_000;
        node
    };
    let (near, far) = (patient("b", "a", SECRET), patient("a", "b", SECRET));
    far.encrypts.store(true, Ordering::Relaxed);
    assert!(matches!(meet(&near, &far, "a").await.1, Err(Error::Plain)));
    let accepted = meet(&near, &far, "a").await.1.ok().unwrap();
    assert!(matches!(accepted.socket, Socket::Server(_)));
    let wrong = patient("b", "a", b"a wrong one");
    wrong.encrypts.store(true, Ordering::Relaxed);
    assert!(matches!(meet(&wrong, &far, "a").await.1, Err(Error::WrongSecret)));
}

#[tokio::test]
async fn strangers_and_mistaken_addresses_are_refused() {
    let far = shared("a", "b", SECRET);
    for (near, to) in [
        (shared("c", "a", SECRET), "a"),
        (shared("b", "x", SECRET), "x"),
        (shared("a", "b", SECRET), "a"),
    ] {
        let (dialed, accepted) = meet(&near, &far, to).await;
        assert!(matches!(accepted, Err(Error::Stranger(_))));
        assert!(
            dialed
                .err()
                .unwrap()
                .to_string()
                .contains(ErrorCode::MeshNotAPeer.as_str())
        );
    }
}

#[tokio::test]
async fn garbage_gets_one_line_with_its_code() {
    let far = shared("a", "b", SECRET);
    let mut long = MAGIC.to_vec();
    long.extend_from_slice(&VERSION.to_le_bytes());
    long.extend_from_slice(&[0xff, 0xff]);
    let mut bad_hello = MAGIC.to_vec();
    bad_hello.extend_from_slice(&VERSION.to_le_bytes());
    bad_hello.extend_from_slice(&[3, 0, 0xff, 0xff, 0xff]);
    let big = vec![0xa5; 200_000];
    let mut later = MAGIC.to_vec();
    later.extend_from_slice(&[9, 0, 0, 0]);
    for (bytes, code) in [
        (&b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"[..], "NB0202 "),
        (b"x", "NB0202 "),
        (&big[..50_000], "NB0202 "),
        (&long, "NB0202 "),
        (&bad_hello, "NB0202 "),
        (&later, "NB0204 "),
        // The beginning of a valid frame, then silence.
        (b"NBO", "NB0206 "),
        (b"NBOS\x06\x00", "NB0206 "),
    ] {
        let (answer, error) = poke(&far, bytes).await;
        assert!(
            answer.starts_with(code) && answer.ends_with('\n'),
            "{bytes:?}: {answer:?}"
        );
        assert_eq!(answer.lines().count(), 1);
        assert_eq!(error.error_code().as_str(), code.trim());
    }
}

#[tokio::test]
async fn a_proof_cannot_be_reflected() {
    // An impostor without the secret plays the acceptor and sends the dialer's own proof back.
    let near = shared("b", "a", SECRET);
    let (listener, address) = listening();
    let impostor = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        read_frame(&mut stream).await.unwrap();
        let hello = Hello {
            timing: Timing::default(),
            from: Peer {
                node: "a".into(),
                incarnation: Incarnation::fresh(),
            },
            to: "b".into(),
            clock: 0,
            levels: Levels::ALL,
            cluster: None,
            nonce: [7; 32],
        };
        write_frame(&mut stream, &codec::encode(&hello).unwrap()).await.unwrap();
        let proof = read_frame(&mut stream).await.unwrap();
        write_frame(&mut stream, &proof).await.unwrap();
    };
    let dialing = async {
        let stream = TcpStream::connect(address).await.unwrap();
        dial(&near, stream, &"a".into(), LINK).await
    };
    let (dialed, ()) = tokio::join!(dialing, impostor);
    assert!(matches!(dialed, Err(Error::WrongSecret)));
}

#[tokio::test]
async fn a_probe_is_no_event() {
    let far = shared("a", "b", SECRET);
    let (listener, address) = listening();
    drop(TcpStream::connect(address).await.unwrap());
    let (stream, _) = listener.accept().await.unwrap();
    assert!(matches!(accept(&far, stream, LINK).await, Err(Error::Closed)));
}

#[tokio::test]
async fn a_proof_for_one_purpose_opens_no_connection_for_another() {
    let (near, far) = (shared("b", "a", SECRET), shared("a", "b", SECRET));
    let (listener, address) = listening();
    let dialing = async {
        let stream = TcpStream::connect(address).await.unwrap();
        dial(&near, stream, &"a".into(), "blobs").await
    };
    let accepting = async {
        let (stream, _) = listener.accept().await.unwrap();
        accept(&far, stream, LINK).await
    };
    let (dialed, accepted) = tokio::join!(dialing, accepting);
    assert_eq!(accepted.err().unwrap().error_code(), ErrorCode::MeshWrongSecret);
    assert!(dialed.is_err());
}
