//! The mappings of this process, from proc_pid_maps(5).

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::PathBuf;

use super::{Span, common, sys};

#[derive(Clone)]
pub(super) struct Mapping {
    pub span: Span,
    pub inode: u64,
    pub path: PathBuf,
    pub is_private: bool,
    pub has_device: bool,
}

impl Mapping {
    pub(super) fn has_file(&self) -> bool {
        self.inode != 0 || self.has_device
    }

    /// Only this process's page tables lead to private memory without a file.
    pub(super) fn is_own(&self) -> bool {
        self.is_private && !self.has_file()
    }

    /// Whether every write shows in this process's page tables, or in the times of a file.
    pub(super) fn shows_writes(&self) -> bool {
        self.is_own() || self.is_private && self.path.is_file() && sys::is_on_disk(&self.path)
    }

    fn parse(line: &str) -> Option<Self> {
        let mut fields = line.splitn(6, ' ');
        let (start, end) = fields.next()?.split_once('-')?;
        Some(Self {
            span: usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?,
            is_private: fields.next()?.ends_with('p'),
            has_device: fields.nth(1)? != "00:00",
            inode: fields.next()?.parse().ok()?,
            path: fields.next().unwrap_or_default().trim_start().into(),
        })
    }
}

/// The mappings that overlap a span. Fails unless each one `suits`.
pub(super) fn of(span: &Span, suits: fn(&Mapping) -> bool) -> io::Result<Vec<Mapping>> {
    let mut found = Vec::new();
    for mapping in all()? {
        let mapping = mapping?;
        if mapping.span.start >= span.end {
            break;
        }
        if !common(&mapping.span, span).is_empty() {
            found.push(Some(mapping).filter(suits).ok_or(io::ErrorKind::Unsupported)?);
        }
    }
    Ok(found)
}

pub(super) fn is_shared(inode: u64) -> io::Result<bool> {
    all()?.try_fold(false, |found, it| {
        it.map(|it| found || it.inode == inode && !it.is_private)
    })
}

fn all() -> io::Result<impl Iterator<Item = io::Result<Mapping>>> {
    let lines = BufReader::new(File::open("/proc/self/maps")?).split(b'\n');
    Ok(lines.map(|line| Ok(Mapping::parse(&String::from_utf8_lossy(&line?)).ok_or(io::ErrorKind::InvalidData)?)))
}
