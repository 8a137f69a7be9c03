//! The side channel's frames for the fuzzer in `integration/fuzz/`.

use crate::Group;
use crate::buffers::Buffers;
use crate::side::{self, Frame};

/// Reads a frame, and returns the groups that it brings. None if it is refused.
pub async fn read(mut frame: &[u8]) -> Option<Vec<Group>> {
    match side::read(&mut frame, &Buffers::default()).await.ok()? {
        Frame::Delta { delta, .. } => Some(delta.groups),
        _ => Some(Vec::new()),
    }
}
