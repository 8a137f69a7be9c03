//! Small arrays of numpy and views as nodes. Lists of images and of vectors have too many for the shim.

use super::memory::mix;
use super::sys::{Buffer, Object};

/// The shim sends a larger array from where it lies, and asks Linux for its written pages.
const LARGE: usize = 64 << 10;

pub(super) struct Array {
    buffer: Buffer,
    /// The place of a view in its base.
    offset: Option<isize>,
}

impl Array {
    /// None for an array that only the shim can copy. `base` is None for one that owns its memory.
    pub(super) fn of(it: Object, base: Option<Object>) -> Option<Self> {
        let buffer = it
            .buffer()
            .filter(|it| !it.format().iter().any(|code| b"OT".contains(code)))?;
        let Some(base) = base else {
            return (buffer.content()?.len() < LARGE).then_some(Self { buffer, offset: None });
        };
        let whole = base
            .buffer()
            .filter(|whole| buffer.is_read_only() || !whole.is_read_only())?;
        let offset = buffer.address().wrapping_sub(whole.address());
        let is_inside = offset < whole.content()?.len() && !buffer.shape().contains(&0);
        is_inside.then_some(Self {
            buffer,
            offset: Some(offset as isize),
        })
    }

    /// Whether it is read-only, its offset, its shape and its strides. An owner's offset is -1, or -2 in the order of Fortran.
    pub(super) fn layout(&self) -> impl Iterator<Item = i64> {
        let of_owner = || if self.buffer.is_dense(b'C') { -1 } else { -2 };
        let head = [self.buffer.is_read_only().into(), self.offset.unwrap_or_else(of_owner)];
        // A loader gives an owner the usual strides, and its copy has to have the same signature.
        let strides = if self.offset.is_some() {
            self.buffer.true_strides()
        } else {
            self.buffer.strides()
        };
        head.into_iter()
            .chain(self.buffer.shape().iter().chain(strides).copied())
            .map(|it| it as i64)
    }

    /// Empty for a view.
    pub(super) fn content(&self) -> &[u8] {
        self.buffer
            .content()
            .filter(|_| self.offset.is_none())
            .unwrap_or_default()
    }

    /// The encoder signs its own copy of the content, because numpy's threads write without the interpreter's lock.
    pub(super) fn sign(&self, content: &[u8]) -> u64 {
        self.layout().map(|it| it as u64).fold(sign(content), mix)
    }
}

/// The signature of bytes, at the speed of memory.
pub(super) fn sign(content: &[u8]) -> u64 {
    let (rows, rest) = content.as_chunks::<64>();
    let mut last = [0; 64];
    last[..rest.len()].copy_from_slice(rest);
    let mut lanes = [0; 8];
    for row in rows.iter().chain([&last]) {
        for (lane, word) in lanes.iter_mut().zip(row.as_chunks().0) {
            *lane = mix(*lane, u64::from_le_bytes(*word));
        }
    }
    lanes.into_iter().fold(mix(1, content.len() as u64), mix)
}
