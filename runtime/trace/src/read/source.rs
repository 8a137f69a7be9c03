//! A file that is read once, from its beginning, and not trusted.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Chain, Cursor, Read};
use std::path::{Path, PathBuf};

use encoding_rs::{UTF_16BE, UTF_16LE};
use encoding_rs_io::{DecodeReaderBytes, DecodeReaderBytesBuilder};

use crate::error::Error;

/// Longer lines are no lines of a trace.
pub(super) const MAX_LINE: u64 = 1 << 20;

/// 90 days of 100 000 sessions are 5 GiB.
const MAX_GIB: u64 = 64;

/// A document that has to be in memory as a whole.
const MAX_DOCUMENT_GIB: u64 = 1;

const GIB: u64 = 1 << 30;

/// A file without its byte-order mark, and as UTF-8 if it was UTF-16.
type Text = BufReader<Chain<Cursor<Vec<u8>>, DecodeReaderBytes<BufReader<File>, Vec<u8>>>>;

/// So many bytes tell the form of a trace.
const START: u64 = 256;

#[derive(Debug)]
pub(super) struct Source {
    pub(super) path: PathBuf,
    file: Text,
}

impl Source {
    pub(super) fn open(path: &Path) -> Result<Self, Error> {
        let file = File::open(path)
            .and_then(text)
            .map_err(|source| unreadable(path, source))?;
        Ok(Self {
            path: path.to_owned(),
            file,
        })
    }

    /// How it begins, without white space. What is seen here is read again.
    pub(super) fn start(&mut self) -> Result<String, Error> {
        let bytes = self.file.fill_buf().map_err(|source| unreadable(&self.path, source))?;
        let text = String::from_utf8_lossy(bytes);
        Ok(text.split_whitespace().collect())
    }

    /// All of it.
    pub(super) fn document(self) -> Result<(PathBuf, Vec<u8>), Error> {
        let (mut bytes, limit) = (Vec::new(), MAX_DOCUMENT_GIB * GIB);
        let read = self.file.take(limit + 1).read_to_end(&mut bytes);
        read.map_err(|source| unreadable(&self.path, source))?;
        match bytes.len() as u64 > limit {
            true => Err(Error::TooLarge {
                path: self.path,
                limit: MAX_DOCUMENT_GIB,
            }),
            false => Ok((self.path, bytes)),
        }
    }

    /// Its lines, for a reader that checks [`fault`] itself.
    pub(super) fn lines(self) -> (PathBuf, BufReader<Bounded>) {
        let bounded = Bounded {
            file: self.file,
            returned: false,
            line: 1,
            length: 0,
            total: 0,
        };
        (self.path, BufReader::with_capacity(1 << 16, bounded))
    }
}

fn text(file: File) -> io::Result<Text> {
    let mut file = BufReader::new(file);
    // Without a byte-order mark, the zeros of its first letters tell UTF-16.
    let encoding = match file.fill_buf()? {
        [1..=127, 0, _, 0, ..] => Some(UTF_16LE),
        [0, 1..=127, 0, ..] => Some(UTF_16BE),
        _ => None,
    };
    let mut decoded = DecodeReaderBytesBuilder::new()
        .encoding(encoding)
        .utf8_passthru(true)
        .strip_bom(true)
        .build(file);
    // Neither the decoder nor a pipe gives the beginning in one read.
    let mut start = Vec::new();
    decoded.by_ref().take(START).read_to_end(&mut start)?;
    Ok(BufReader::with_capacity(1 << 16, Cursor::new(start).chain(decoded)))
}

/// What went wrong while reading lines.
pub(super) fn fault(path: &Path, error: io::Error) -> Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<Excess>()) {
        Some(Excess::Line(line)) => Error::BadLine {
            path: path.to_owned(),
            line: *line,
            why: "longer than 1 MiB".to_owned(),
        },
        Some(Excess::File) => Error::TooLarge {
            path: path.to_owned(),
            limit: MAX_GIB,
        },
        None => unreadable(path, error),
    }
}

fn unreadable(path: &Path, source: io::Error) -> Error {
    Error::Unreadable {
        path: path.to_owned(),
        source,
    }
}

/// A file whose lines have an end, which is a line feed whatever system wrote it.
#[derive(Debug)]
pub(super) struct Bounded {
    file: Text,
    /// The last byte was a carriage return, which has ended the line.
    returned: bool,
    /// The line that is being read, from 1, and what it has so far.
    line: u64,
    length: u64,
    total: u64,
}

#[derive(Debug, thiserror::Error)]
enum Excess {
    #[error("line {0} is too long")]
    Line(u64),
    #[error("too large")]
    File,
}

impl Bounded {
    fn read_with_line_feeds(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if std::mem::take(&mut self.returned) && self.file.fill_buf()?.starts_with(b"\n") {
            self.file.consume(1);
        }
        let count = self.file.read(buffer)?;
        if !buffer[..count].contains(&b'\r') {
            return Ok(count);
        }
        let mut kept = 0;
        for at in 0..count {
            let byte = buffer[at];
            if !std::mem::replace(&mut self.returned, byte == b'\r') || byte != b'\n' {
                buffer[kept] = if self.returned { b'\n' } else { byte };
                kept += 1;
            }
        }
        Ok(kept)
    }
}

impl Read for Bounded {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.read_with_line_feeds(buffer)?;
        let mut lines = buffer[..count].split(|byte| *byte == b'\n');
        self.length += lines.next().map_or(0, <[u8]>::len) as u64;
        for rest in lines {
            if self.length > MAX_LINE {
                break;
            }
            self.line += 1;
            self.length = rest.len() as u64;
        }
        self.total += count as u64;
        match (self.length > MAX_LINE, self.total > MAX_GIB * GIB) {
            (true, _) => Err(io::Error::other(Excess::Line(self.line))),
            (false, true) => Err(io::Error::other(Excess::File)),
            (false, false) => Ok(count),
        }
    }
}
