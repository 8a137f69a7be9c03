//! The first bytes in a tunnel from a gateway to a port of a kernel.

use crate::KernelId;

/// The port that a gateway wants to reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KernelPort {
    pub kernel: KernelId,
    pub port: u16,
}

/// The host's answer, as one byte. The bytes of the port follow the first two.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PortReply {
    OfExecutor,
    /// The server has stayed behind when the session moved.
    OfStandby,
    /// No process of the kernel listens there on this host.
    Closed,
    /// The kernel or the host has as many connections as it may.
    Full,
}

impl KernelPort {
    /// The kernel's id as text, and the port in little-endian.
    pub const BYTES: usize = 38;

    pub fn new(kernel: KernelId, port: u16) -> Self {
        Self { kernel, port }
    }

    pub fn to_bytes(self) -> Vec<u8> {
        [self.kernel.to_string().as_bytes(), &self.port.to_le_bytes()].concat()
    }

    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (kernel, port) = bytes.split_last_chunk()?;
        let kernel = KernelId::parse(str::from_utf8(kernel).ok()?)?;
        Some(Self::new(kernel, u16::from_le_bytes(*port)))
    }
}

impl PortReply {
    pub fn from_byte(byte: u8) -> Option<Self> {
        let all = [Self::OfExecutor, Self::OfStandby, Self::Closed, Self::Full];
        all.into_iter().find(|reply| *reply as u8 == byte)
    }
}
