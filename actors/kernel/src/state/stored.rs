//! Commands and snapshots as the log stores them. From [`Level::GAPS`] on, each command and the state can gain fields at their end.

use bytes::Bytes;
use nbos_consensus::stored::{self, Unreadable};
use nbos_mesh::internal::Extensible;
use nbos_protocol::Level;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Command, KernelState};

/// Any change but a new variant or a last field needs a new number, and code that reads the old one.
const FORMAT: u8 = 4;

impl KernelState {
    pub(crate) fn encode(&self) -> Bytes {
        encode(self)
    }

    pub(crate) fn encode_at(&self, level: Level) -> Bytes {
        if level < Level::GAPS {
            Self::downgrade(self.encode())
        } else {
            self.encode()
        }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Unreadable> {
        let mut state = match stored::split(bytes).0 {
            FORMAT.. => decode(bytes)?,
            _ => Self::decode_old(bytes)?,
        };
        state.manifest.history.recount(&state.manifest.groups);
        Ok(state)
    }
}

impl Command {
    pub(crate) fn encode_at(&self, level: Level) -> Bytes {
        if level < Level::GAPS {
            Self::downgrade(encode(self))
        } else {
            encode(self)
        }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Unreadable> {
        match stored::split(bytes).0 {
            FORMAT.. => decode(bytes),
            _ => Self::decode_old(bytes),
        }
    }
}

pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    stored::encode(FORMAT, &Extensible(value))
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Unreadable> {
    stored::decode(FORMAT, bytes).map(|Extensible(value)| value)
}
