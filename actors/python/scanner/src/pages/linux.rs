//! The write protection of this process's pages. A write to a protected page never waits: Linux only removes the protection.

use std::fs::{self, File};
use std::io;
use std::mem::ManuallyDrop;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, Instant};

use super::Span;
use super::mappings::{self, Mapping};
use super::sys::{self, Filter, Request};

// These are the categories of ioctl_pagemap_scan(2).
const WP_ALLOWED: usize = 1;
const WRITTEN: usize = 1 << 1;
const OF_FILE: usize = 1 << 2;
const PRESENT: usize = 1 << 3;
const SWAPPED: usize = 1 << 4;
const IS_HUGE: usize = 1 << 6;

/// A discarded page has changed, but Linux does not call it written. So we ask for the pages that are there and still protected.
pub(super) const PROTECTED: Filter = Filter {
    all: WP_ALLOWED,
    none: WRITTEN,
    any: PRESENT | SWAPPED,
};
pub(super) const UNREGISTERED: Filter = Filter {
    all: 0,
    none: WP_ALLOWED,
    any: 0,
};
pub(super) const ABSENT: Filter = Filter {
    all: 0,
    none: PRESENT | SWAPPED,
    any: 0,
};
/// In a private mapping of a file, these are the pages that the process has written.
pub(super) const COPIED: Filter = Filter {
    all: PRESENT,
    none: OF_FILE,
    any: 0,
};
pub(super) const HUGE: Filter = Filter {
    all: IS_HUGE,
    none: 0,
    any: 0,
};

/// CUDA is asked about one address in so many bytes, which costs a small part of hashing them.
const CUDA_STEP: usize = 256 << 10;

/// A search of the open files takes 0.3 ms, which is too long for each of a model's buffers.
const SEARCH_LASTS: Duration = Duration::from_millis(10);

pub(super) struct Linux {
    faults: Descriptor,
    pagemap: Descriptor,
}

/// A cell may close a descriptor of ours, and get its number for a file of its own. So we never close one.
struct Descriptor {
    file: ManuallyDrop<File>,
    identity: [u64; 2],
    open: fn() -> io::Result<File>,
}

impl Linux {
    pub(super) fn open() -> io::Result<Self> {
        Ok(Self {
            faults: Descriptor::new(open_faults)?,
            pagemap: Descriptor::new(open_pagemap)?,
        })
    }

    pub(super) fn scan(&mut self, span: &Span, filter: Filter) -> io::Result<Vec<Span>> {
        sys::scan(self.pagemap.number()?, span, filter)
    }

    /// Registers the mappings that have these pages, and tells `registers` of them first. Registering a part of a mapping would split it,
    /// which makes mremap(2) fail and counts against the limit on mappings.
    /// Gives their extent, too.
    pub(super) fn register(
        &mut self,
        span: &Span,
        suits: fn(&Mapping) -> bool,
        registers: impl FnOnce(&Span),
    ) -> io::Result<(Span, Vec<Mapping>)> {
        const MODE_WP: usize = 2;
        let widened = |all: Span, it: &Mapping| all.start.min(it.span.start)..all.end.max(it.span.end);
        let whole = mappings::of(span, suits)?.iter().fold(span.clone(), widened);
        registers(&whole);
        self.request(Request::Register, &whole, MODE_WP)?;
        // A thread may have mapped something else there meanwhile.
        let found = mappings::of(&whole, suits);
        if found.is_err() {
            self.request(Request::Unregister, &whole, 0)?;
        }
        Ok((whole, found?))
    }

    pub(super) fn protect(&mut self, span: &Span) -> io::Result<()> {
        self.request(Request::WriteProtect, span, 1)
    }

    pub(super) fn release(&mut self, span: &Span) -> io::Result<()> {
        self.request(Request::WriteProtect, span, 0)
    }

    fn request(&mut self, request: Request, span: &Span, mode: usize) -> io::Result<()> {
        sys::request(self.faults.number()?, request, [span.start, span.len(), mode])
    }
}

impl Descriptor {
    fn new(open: fn() -> io::Result<File>) -> io::Result<Self> {
        let file = open()?;
        Ok(Self {
            identity: identity(&file)?,
            file: ManuallyDrop::new(file),
            open,
        })
    }

    fn number(&mut self) -> io::Result<RawFd> {
        if identity(&self.file).ok() != Some(self.identity) {
            *self = Self::new(self.open)?;
        }
        Ok(self.file.as_raw_fd())
    }
}

fn identity(file: &File) -> io::Result<[u64; 2]> {
    file.metadata().map(|found| [found.dev(), found.ino()])
}

/// Whether a device may write to some of these pages, which no protection notices. Pinning a page counts as a write, so it is enough to ask
/// about pages that have just been protected. `searched` is the last time at which no open file could pin any.
pub(super) fn may_be_pinned(spans: &[Span], searched: &mut Option<Instant>) -> bool {
    // The address is unknown to CUDA, CUDA has not started, its library is a stub, or there is no GPU.
    const NOT_OF_CUDA: [i32; 4] = [1, 3, 34, 100];
    // Linux counts the pages that RDMA and io_uring have pinned, but does not say which they are.
    let status = fs::read("/proc/self/status").unwrap_or_default();
    let status = String::from_utf8_lossy(&status);
    if searched.is_none_or(|at| at.elapsed() > SEARCH_LASTS) {
        let descriptors = field(&status, "FDSize:").and_then(|it| it.parse().ok());
        *searched = descriptors
            .is_some_and(|count| !(0..count).any(may_pin_uncounted))
            .then(Instant::now);
    }
    let mut addresses = spans
        .iter()
        .flat_map(|span| span.clone().step_by(CUDA_STEP).chain([span.end - 1]));
    field(&status, "VmPin:") != Some("0 kB")
        || searched.is_none()
        || sys::cuda_memory_query().is_some_and(|query| addresses.any(|address| !NOT_OF_CUDA.contains(&query(address))))
}

/// Linux counts neither the pages of a direct read that is under way, nor the buffers that root has registered with io_uring.
fn may_pin_uncounted(descriptor: RawFd) -> bool {
    const WRITE_ONLY: i32 = 1;
    const READ_WRITE: i32 = 2;
    const DIRECT: i32 = if cfg!(target_arch = "aarch64") {
        0o200_000
    } else {
        0o40_000
    };
    match sys::status_flags(descriptor) {
        // A ring has no other flag, unlike files and most sockets.
        Ok(READ_WRITE) => {
            let info = fs::read(format!("/proc/self/fdinfo/{descriptor}")).unwrap_or_default();
            field(&String::from_utf8_lossy(&info), "UserBufs:").is_some_and(|count| count != "0")
        }
        flags => flags.is_ok_and(|flags| flags & (DIRECT | WRITE_ONLY) == DIRECT),
    }
}

fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(name)).map(str::trim)
}

fn open_faults() -> io::Result<File> {
    const VERSION: usize = 0xaa;
    const WP_UNPOPULATED_AND_ASYNC: usize = 1 << 13 | 1 << 15;
    let faults = sys::userfaultfd()?;
    sys::request(faults.as_raw_fd(), Request::Api, [VERSION, WP_UNPOPULATED_AND_ASYNC, 0])?;
    Ok(faults.into())
}

fn open_pagemap() -> io::Result<File> {
    File::open("/proc/self/pagemap")
}
