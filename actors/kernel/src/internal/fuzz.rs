//! A kernel's stored values for the fuzzer in `integration/fuzz/`.

use bytes::Bytes;
use nbos_protocol::Level;

use crate::state::{Command, KernelState};

/// Reads a command of any format, and writes it in the newest one.
pub fn command(bytes: &[u8]) -> Option<Bytes> {
    Some(Command::decode(bytes).ok()?.encode_at(Level::NEWEST))
}

/// Reads a state of any format, and writes it in the newest one.
pub fn state(bytes: &[u8]) -> Option<Bytes> {
    Some(KernelState::decode(bytes).ok()?.encode())
}
