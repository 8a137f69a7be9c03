//! A host's copy of the session's chunks.

use nbos_objects::BlobId;
use nbos_python::Buffer;

use super::solo::Solo;
use crate::core::{Action, Event};

fn standby_of(chunk: BlobId) -> Solo {
    let mut kernel = Solo::new();
    kernel.role_goes_to(2);
    kernel.log_becomes("", buffers(chunk));
    kernel
}

fn buffers(chunk: BlobId) -> Vec<Buffer> {
    let chunks = vec![chunk];
    vec![Buffer { size: 1, chunks }]
}

/// The attempts that were begun since this was last asked.
fn pulls(kernel: &mut Solo) -> Vec<(Vec<BlobId>, u32)> {
    let pulls = kernel.others.drain(..).filter_map(|action| match action {
        Action::Pull { chunks, failures } => Some((chunks, failures)),
        _ => None,
    });
    pulls.collect()
}

#[test]
fn a_chunk_is_awaited_until_it_has_come() {
    let chunk = BlobId::of(b"a");
    let mut kernel = standby_of(chunk);
    for failures in 0..1_000 {
        assert_eq!(pulls(&mut kernel), [(vec![chunk], failures)]);
        kernel.step(Event::Pulled { missing: vec![chunk] });
        assert_eq!(kernel.core.awaited_chunks(), [chunk]);
    }
    pulls(&mut kernel);
    kernel.step(Event::Pulled { missing: Vec::new() });
    assert!(kernel.core.awaited_chunks().is_empty() && pulls(&mut kernel).is_empty());
}

#[test]
fn a_chunk_that_was_replaced_is_not_awaited_and_its_successor_is() {
    let (old, new) = (BlobId::of(b"old"), BlobId::of(b"new"));
    let mut kernel = standby_of(old);
    kernel.log_becomes("", buffers(new));
    assert_eq!(pulls(&mut kernel), [(vec![old], 0)], "one attempt at a time");
    assert_eq!(kernel.core.awaited_chunks(), [new]);
    kernel.step(Event::Pulled { missing: vec![old] });
    assert_eq!(pulls(&mut kernel), [(vec![new], 1)]);
}
