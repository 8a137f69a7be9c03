//! Small arrays of numpy and views as nodes. Lists of images and of vectors have too many for the shim.

use super::memory::mix;
use super::sys::{Fields, Object, Owned};

/// The shim sends a larger array from where it lies, and asks Linux for its written pages.
const LARGE: usize = 64 << 10;

/// The dtypes that were met last, with the formats of their items. numpy takes a microsecond for each answer, and keeps a copy of it.
#[derive(Default)]
pub(super) struct Arrays([(Option<Owned>, Format); 32]);

/// The answer of [`Object::item_format`].
type Format = Option<(isize, bool)>;

pub(super) struct Array {
    fields: Fields,
    item_size: isize,
    /// The place of a view in its base.
    offset: Option<isize>,
}

impl Arrays {
    /// None for an array that only the shim can copy.
    #[inline(never)]
    pub(super) fn read(&mut self, it: Object) -> Option<Array> {
        let (item_size, _) = self.format(it).filter(|(_, is_plain)| *is_plain)?;
        let (fields, mut offset) = (it.as_array(), None);
        let suits = match fields.base() {
            None => fields.owns_data() && fields.content(item_size)?.len() < LARGE,
            Some(base) if base.class() == it.class() => {
                let whole = base.as_array();
                let place = fields.start.wrapping_sub(whole.start);
                offset = Some(place as isize);
                let is_inside = place < whole.content(self.format(base)?.0)?.len() && !fields.shape().contains(&0);
                is_inside && (fields.is_read_only() || !whole.is_read_only())
            }
            Some(_) => false,
        };
        suits.then_some(Array {
            fields,
            item_size,
            offset,
        })
    }

    fn format(&mut self, it: Object) -> Format {
        let dtype = it.as_array().dtype;
        let recent = &mut self.0[mix(0, dtype.address() as u64) as usize % self.0.len()];
        match &recent.0 {
            Some(known) if known.get() == dtype => {}
            // The end of a dtype could run code.
            Some(known) if known.get().references() == 1 => return it.item_format(),
            _ => *recent = (Some(dtype.hold()), it.item_format()),
        }
        recent.1
    }
}

impl Array {
    /// Whether it is read-only, its offset, its shape and its strides. An owner's offset is -1, or -2 in the order of Fortran.
    pub(super) fn layout(&self) -> impl Iterator<Item = i64> {
        let (shape, is_in_c_order) = (self.fields.shape(), self.fields.is_in_c_order());
        let head = [
            self.fields.is_read_only().into(),
            self.offset.unwrap_or(if is_in_c_order { -1 } else { -2 }),
        ];
        // A loader gives an owner the usual strides, and its copy has to have the same signature.
        let strides = (0..shape.len()).map(move |axis| match self.offset {
            Some(_) => self.fields.strides()[axis],
            None if is_in_c_order => self.item_size * shape[axis + 1..].iter().product::<isize>(),
            None => self.item_size * shape[..axis].iter().product::<isize>(),
        });
        head.into_iter()
            .chain(shape.iter().copied())
            .chain(strides)
            .map(|it| it as i64)
    }

    /// Empty for a view.
    pub(super) fn content(&self) -> &[u8] {
        self.fields
            .content(self.item_size)
            .filter(|_| self.offset.is_none())
            .unwrap_or_default()
    }

    /// The encoder signs its own copy of the content, because numpy's threads write without the interpreter's lock.
    pub(super) fn sign(&self, content: &[u8]) -> u64 {
        self.layout().map(|it| it as u64).fold(sign(content), mix)
    }
}

/// The signature of bytes, at the speed of memory.
pub(crate) fn sign(content: &[u8]) -> u64 {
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
