//! The calls of Linux and of CUDA's driver that Rust cannot check. None of them changes the content of the memory that it names.
#![allow(unsafe_code)]

use std::ffi::{CString, c_char, c_int, c_long, c_ulong, c_void};
use std::io;
use std::os::fd::{FromRawFd, OwnedFd, RawFd};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use super::Span;

unsafe extern "C" {
    safe fn getpagesize() -> c_int;
    fn syscall(number: c_long, ...) -> c_long;
    fn ioctl(descriptor: c_int, request: c_ulong, ...) -> c_int;
    fn fcntl(descriptor: c_int, command: c_int, ...) -> c_int;
    fn statfs(path: *const c_char, answer: &mut [usize; 32]) -> c_int;
    fn madvise(start: usize, len: usize, advice: c_int) -> c_int;
    fn vmsplice(pipe: c_int, spans: *const [usize; 2], count: usize, flags: c_int) -> isize;
    fn dlopen(name: *const c_char, flags: c_int) -> *mut c_void;
    fn dl_iterate_phdr(visit: extern "C" fn(&Library, usize, &mut u64) -> c_int, data: &mut u64) -> c_int;
    fn dlsym(library: *mut c_void, name: *const c_char) -> *mut c_void;
}

/// The start of `dl_phdr_info`.
#[repr(C)]
struct Library {
    unused: [usize; 4],
    /// The process has loaded so many libraries since it began.
    loads: u64,
}

/// `UFFDIO_API`, `UFFDIO_REGISTER`, `UFFDIO_UNREGISTER` and `UFFDIO_WRITEPROTECT` of ioctl_userfaultfd(2).
#[derive(Clone, Copy)]
#[repr(u32)]
pub(super) enum Request {
    Api = 0xc018_aa3f,
    Register = 0xc020_aa00,
    Unregister = 0x8010_aa01,
    WriteProtect = 0xc018_aa06,
}

/// `MADV_POPULATE_READ` and `MADV_COLLAPSE` of madvise(2).
#[derive(Clone, Copy)]
pub(super) enum Advice {
    PopulateRead = 22,
    Collapse = 25,
}

/// Selects the pages that have `all` of these categories, `none` of those, and `any` of the last if there are some.
#[derive(Clone, Copy)]
pub(super) struct Filter {
    pub(super) all: usize,
    pub(super) none: usize,
    pub(super) any: usize,
}

pub(super) fn page_size() -> usize {
    getpagesize() as usize
}

/// The flag `UFFD_USER_MODE_ONLY` lets every account make this call.
pub(super) fn userfaultfd() -> io::Result<OwnedFd> {
    const CLOSE_ON_EXEC_AND_USER_MODE_ONLY: c_long = 0o2_000_000 | 1;
    let number = match (std::env::consts::OS, std::env::consts::ARCH, usize::BITS) {
        ("linux", "x86_64", 64) => 323,
        ("linux", "aarch64", 64) => 282,
        _ => return Err(io::ErrorKind::Unsupported.into()),
    };
    // SAFETY: the call takes no pointer, and nothing else owns the new descriptor.
    unsafe { checked(syscall(number, CLOSE_ON_EXEC_AND_USER_MODE_ONLY) as c_int).map(|new| OwnedFd::from_raw_fd(new)) }
}

pub(super) fn request(faults: RawFd, request: Request, [first, second, third]: [usize; 3]) -> io::Result<()> {
    let mut argument = [first, second, third, 0];
    // SAFETY: the structure of each request has at most four words, and Linux writes to nothing else.
    checked(unsafe { ioctl(faults, request as c_ulong, argument.as_mut_ptr()) }).map(drop)
}

/// The selected pages, in order: ioctl_pagemap_scan(2).
pub(super) fn scan(pagemap: RawFd, span: &Span, Filter { all, none, any }: Filter) -> io::Result<Vec<Span>> {
    const PAGEMAP_SCAN: c_ulong = 0xc060_6610;
    let (mut found, mut start, mut regions) = (Vec::new(), span.start, [[0_usize; 3]; 64]);
    while start < span.end {
        let (out, room) = (regions.as_mut_ptr() as usize, regions.len());
        let mut argument = [96, 0, start, span.end, 0, out, room, 0, none, all | none, any, 0];
        // SAFETY: `argument` is a `pm_scan_arg` of 96 bytes, whose `vec` has room for `vec_len` regions.
        let count = checked(unsafe { ioctl(pagemap, PAGEMAP_SCAN, argument.as_mut_ptr()) })? as usize;
        found.extend(regions.iter().take(count).map(|[start, end, _]| *start..*end));
        start = if count < room { span.end } else { regions[room - 1][1] };
    }
    Ok(found)
}

/// The status flags of an open file: `F_GETFL` of fcntl(2).
pub(super) fn status_flags(descriptor: RawFd) -> io::Result<c_int> {
    // SAFETY: the command takes no pointer and changes nothing, whoever owns the descriptor.
    checked(unsafe { fcntl(descriptor, 3) })
}

/// False for a file system in memory, where a write through a shared mapping does not set the times of its file: statfs(2).
pub(super) fn is_on_disk(path: &Path) -> bool {
    const TMPFS_RAMFS_HUGETLBFS: [u32; 3] = [0x0102_1994, 0x8584_58f6, 0x9584_58f6];
    let (path, mut answer) = (CString::new(path.as_os_str().as_encoded_bytes()), [0; 32]);
    // SAFETY: the structure has 15 words, and the first is the type.
    path.is_ok_and(|it| unsafe { statfs(it.as_ptr(), &mut answer) } == 0)
        && !TMPFS_RAMFS_HUGETLBFS.contains(&(answer[0] as u32))
}

/// Both kinds of advice only make later accesses faster, so a refusal does no harm.
pub(super) fn advise(span: &Span, advice: Advice) {
    // SAFETY: both keep the content of the memory.
    unsafe { madvise(span.start, span.len(), advice as c_int) };
}

/// Puts the pages of the content into the writing end of a pipe, without a copy: vmsplice(2). Gives the number of bytes that had room.
pub(super) fn lend(content: &[u8], pipe: RawFd) -> io::Result<usize> {
    const NO_WAIT: c_int = 2;
    // SAFETY: the two words are an `iovec`. Linux only reads these pages, and keeps them for as long as it needs them.
    let count = unsafe { vmsplice(pipe, &[content.as_ptr() as usize, content.len()], 1, NO_WAIT) };
    count.try_into().map_err(|_| io::Error::last_os_error())
}

/// A function that gives the result code of asking CUDA for the memory type of an address. `None` while nothing has loaded the driver.
pub(super) fn cuda_memory_query() -> Option<impl Fn(usize) -> c_int> {
    const LAZY_AND_NO_LOAD: c_int = 1 | 4;
    const MEMORY_TYPE: c_int = 2;
    type Query = unsafe extern "C" fn(*mut u64, c_int, usize) -> c_int;
    // A search that fails goes through the disk, and takes longer than the hash of a megabyte.
    static MISSING_AT: AtomicU64 = AtomicU64::new(u64::MAX);
    let loads = library_loads();
    if MISSING_AT.load(Ordering::Relaxed) == loads {
        return None;
    }
    // SAFETY: the library is never closed, cuda.h gives the function this signature, and the attribute has four bytes.
    unsafe {
        let library = dlopen(c"libcuda.so.1".as_ptr(), LAZY_AND_NO_LOAD);
        if library.is_null() {
            MISSING_AT.store(loads, Ordering::Relaxed);
            return None;
        }
        let symbol = dlsym(library, c"cuPointerGetAttribute".as_ptr());
        let query = std::mem::transmute::<*mut c_void, Option<Query>>(symbol)?;
        Some(move |address| query(&mut 0, MEMORY_TYPE, address))
    }
}

fn library_loads() -> u64 {
    extern "C" fn first(library: &Library, _size: usize, loads: &mut u64) -> c_int {
        *loads = library.loads;
        1
    }
    let mut loads = 0;
    // SAFETY: both glibc and musl pass these fields, as dl_iterate_phdr(3) describes them.
    unsafe { dl_iterate_phdr(first, &mut loads) };
    loads
}

fn checked(result: c_int) -> io::Result<c_int> {
    if result < 0 {
        Err(io::Error::last_os_error())
    } else {
        Ok(result)
    }
}
