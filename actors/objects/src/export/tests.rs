use nbos_protocol::{KernelId, KernelSpec, Subcode};

use super::*;
use crate::{Buffer, Group, Image};

const CONTENTS: [&[u8]; 2] = [b"first chunk", b"second"];

fn index() -> Index {
    let [first, second] = CONTENTS.map(BlobId::of);
    let group = Group {
        key: "a".to_owned(),
        names: vec!["a".to_owned()],
        rank: 3,
        inline: Bytes::from_static(b"\x80pickle"),
        buffers: vec![Buffer {
            size: 28,
            chunks: vec![first, first, second],
        }],
    };
    let image = Image::new(vec![group], Vec::new(), 4);
    Index::new(KernelId::random(), KernelSpec::default(), image)
}

fn file(index: &Index, chunks: &[&'static [u8]]) -> Vec<u8> {
    let chunks = chunks
        .iter()
        .flat_map(|it| entry(BlobId::of(it), Bytes::from_static(it)));
    let all: Vec<Bytes> = [head(&index.to_json())]
        .into_iter()
        .chain(chunks)
        .chain([END])
        .collect();
    all.concat()
}

fn read(file: &[u8]) -> Result<Vec<Part>, Option<Subcode>> {
    let (mut reader, mut parts) = (Reader::default(), Vec::new());
    for piece in file.chunks(700) {
        reader.push(piece);
        while reader.is_ready() {
            parts.extend(reader.next_part().map_err(|refusal| refusal.subcode())?);
        }
    }
    reader.finish().map(|()| parts).map_err(|refusal| refusal.subcode())
}

#[test]
fn an_export_reads_as_it_was_written() {
    let index = index();
    let parts = read(&file(&index, &CONTENTS)).unwrap();
    assert!(
        matches!(&parts[..], [Part::Index(read), Part::Chunk(_, first), _] if **read == index && first == CONTENTS[0])
    );
}

#[test]
fn every_changed_bit_and_every_early_end_is_noticed() {
    let whole = file(&index(), &CONTENTS);
    for at in 0..whole.len() {
        let mut changed = whole.clone();
        changed[at] ^= 1 << (at % 8);
        assert!(read(&changed).unwrap_err().is_some(), "byte {at}");
        assert_eq!(read(&whole[..at]).unwrap_err(), Some(Subcode::ExportDamaged));
    }
    assert!(read(&[&whole[..], b"x"].concat()).is_err());
}

#[test]
fn a_chunk_counts_only_with_its_bytes_and_its_true_size() {
    let mut smaller = index();
    smaller.image.groups[0].buffers[0].size = 17;
    let [first, second] = CONTENTS;
    for file in [
        file(&index(), &[first]),
        file(&index(), &[first, second, second]),
        file(&index(), &[first, second, b"other"]),
        file(&smaller, &CONTENTS),
    ] {
        assert_eq!(read(&file).unwrap_err(), Some(Subcode::ExportDamaged));
    }
}

#[test]
fn a_newer_format_is_named_whatever_else_it_has() {
    let newer = head(&Bytes::from_static(br#"{"format": 2, "nbos": "9.0", "groups": 5}"#));
    assert_eq!(read(&newer).unwrap_err(), Some(Subcode::ExportNewer));
}

#[test]
fn a_header_has_the_bytes_that_released_programs_write_and_demand() {
    let numbers = "0000600.0000000.0000000.00000001750.00000000000.007742. 0".replace('.', "\0");
    let released = format!("{INDEX:\0<100}{numbers:\0<157}ustar\0{:\0<249}", "00");
    assert_eq!(header(INDEX, 1_000).as_bytes(), released.as_bytes());
}
