//! The description of a group's variables, which `nbos_kernel/internal/groups/about.py` writes.
//!
//! The description stands in front of the group's inline bytes: a marker byte, its length (u32le) and its text. So it goes wherever the group
//! goes, and stored groups without one stay valid. A Python process gets the group without it.

use bytes::{BufMut, BytesMut};
use nbos_objects::Group;
use nbos_protocol::history::Variable;

/// The shim's own inline bytes of variables begin with a small number.
const MARKER: u8 = 0xFF;

/// The bytes of the marker and the length.
const HEAD: usize = 5;

/// A user's process can claim any number. With 1 TiB at most, the sum over a session's groups does not overflow.
const MOST_MEMORY: u64 = 1 << 40;

/// The variables of a group, in the order of its names. Those without a description have only their name and size.
pub fn variables(group: &Group) -> impl Iterator<Item = Variable> {
    let text = text(group).unwrap_or_default();
    let bytes = group.bytes() - described(group) as u64;
    let mut lines = std::str::from_utf8(text).unwrap_or_default().split('\n');
    group.names.iter().map(move |name| {
        let mut fields = lines.next().unwrap_or_default().split('\t');
        let mut field = || fields.next().filter(|field| !field.is_empty());
        let mut variable = Variable::named(name);
        variable.type_name = field().map(str::to_owned);
        variable.dtype = field().map(str::to_owned);
        variable.shape = field().and_then(shape);
        variable.value = field().map(str::to_owned);
        variable.bytes = bytes;
        variable
    })
}

/// An estimate of the bytes that a Python process needs for the part of a group that is not in the log.
pub fn memory(group: &Group) -> u64 {
    let of_objects = last_line(group).next().and_then(|field| field.parse().ok());
    group.stored_bytes().max(of_objects.unwrap_or(0).min(MOST_MEMORY))
}

/// The keys of the places, such as a library's table of handlers, that are in a group because they share objects with its other members.
pub fn places(group: &Group) -> impl Iterator<Item = &str> {
    last_line(group).skip(1)
}

/// The fields of the line after those of the names.
fn last_line(group: &Group) -> impl Iterator<Item = &str> {
    let text = std::str::from_utf8(text(group).unwrap_or_default()).unwrap_or_default();
    text.split('\n').nth(group.names.len()).unwrap_or_default().split('\t')
}

/// A group with members begins with a small number. Other groups are plain bytes, which may begin like a description.
fn has_members(group: &Group) -> bool {
    !group.names.is_empty() || ["@class:", "@place:"].iter().any(|it| group.key.starts_with(it))
}

/// Puts a description in front of the group's inline bytes.
pub fn attach(mut group: Group, about: &str) -> Group {
    let is_useful = has_members(&group) && !about.is_empty();
    if let Some(length) = u32::try_from(about.len()).ok().filter(|_| is_useful) {
        let mut inline = BytesMut::with_capacity(HEAD + about.len() + group.inline.len());
        inline.put_u8(MARKER);
        inline.put_u32_le(length);
        inline.put_slice(about.as_bytes());
        inline.put_slice(&group.inline);
        group.inline = inline.freeze();
    }
    group
}

/// Leaves the bytes that the shim has made.
pub fn detach(group: &mut Group) {
    group.inline = group.inline.slice(described(group)..);
}

/// The number of inline bytes that the description takes.
fn described(group: &Group) -> usize {
    text(group).map_or(0, |text| HEAD + text.len())
}

fn text(group: &Group) -> Option<&[u8]> {
    let rest = group.inline.strip_prefix(&[MARKER])?;
    let (length, rest) = rest.split_first_chunk().filter(|_| has_members(group))?;
    rest.get(..usize::try_from(u32::from_le_bytes(*length)).ok()?)
}

/// Reads `(3,4)`, or `()` for an array without dimensions.
fn shape(text: &str) -> Option<Vec<u64>> {
    let lengths = text.strip_prefix('(')?.strip_suffix(')')?.split_terminator(',');
    lengths.map(|length| length.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(names: &[&str], inline: &'static [u8]) -> Group {
        Group {
            key: "a".to_owned(),
            names: names.iter().map(|name| (*name).to_owned()).collect(),
            rank: 3,
            inline: inline.into(),
            buffers: Vec::new(),
        }
    }

    #[test]
    fn python_gets_back_the_bytes_that_it_made() {
        let cut = group(&["a"], b"\xff\x09\0\0\0short");
        let ambient = group(&[], b"\xff\x01\0\0\0ab");
        for made in [group(&["a"], b"\0pickle"), cut, ambient] {
            let mut stored = attach(made.clone(), "int\t\t\t7");
            detach(&mut stored);
            assert_eq!(stored, made);
        }
    }

    #[test]
    fn the_line_after_those_of_the_names_has_the_memory() {
        let memory_of = |about: &str| memory(&attach(group(&["a", "_"], b"\0"), about));
        assert_eq!(
            ["list\n\n700", "list\n700", "list\n\nmuch", ""].map(memory_of),
            [700, 0, 0, 0]
        );
    }

    #[test]
    fn a_group_without_variables_names_its_places() {
        let mut class = group(&[], b"\0");
        class.key = "@class:1".to_owned();
        let mut stored = attach(class.clone(), "0\t@place:a\t@place:b");
        assert_eq!(places(&stored).collect::<Vec<_>>(), ["@place:a", "@place:b"]);
        detach(&mut stored);
        assert_eq!((places(&stored).count(), stored), (0, class));
    }

    #[test]
    fn each_name_has_its_line_or_none() {
        let stored = attach(
            group(&["a", "b", "c"], b"\0abc"),
            "ndarray\tint8\t(3,4)\t\nTensor\t\t()",
        );
        let read = variables(&stored).map(|it| (it.type_name, it.shape, it.bytes));
        let expected = [
            (Some("ndarray".to_owned()), Some(vec![3, 4]), 4),
            (Some("Tensor".to_owned()), Some(vec![]), 4),
            (None, None, 4),
        ];
        assert_eq!(read.collect::<Vec<_>>(), expected);
    }
}
