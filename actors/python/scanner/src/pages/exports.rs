//! The C functions. Their caller holds the interpreter's lock, and passes live objects with contiguous buffers.
#![allow(unsafe_code)]

use std::ffi::{c_int, c_void};
use std::sync::{Mutex, PoisonError};
use std::{io, process, slice};

use super::tracker::{Cuda, Tracker};
use super::{CHUNK, Print, sys};

/// The tracker with the number of its process. A forked child needs its own, because the inherited descriptors act on its parent.
static TRACKER: Mutex<Option<(u32, io::Result<Tracker>)>> = Mutex::new(None);

/// `Py_buffer`, which begins with the address, the owner and the length.
type View = [usize; 10];

// The scanner of objects has types of its own for the same functions.
#[allow(clashing_extern_declarations)]
unsafe extern "C" {
    fn PyObject_GetBuffer(object: *mut c_void, view: *mut View, flags: c_int) -> c_int;
    fn PyBuffer_Release(view: *mut View);
}

/// The number of the error that keeps this process from tracking pages, or 0.
#[unsafe(no_mangle)]
extern "C" fn nbos_pages_error() -> c_int {
    with_tracker(|_| ()).err().unwrap_or(0)
}

/// As [`Tracker::look`], with 0 for an error. `prints` has room for the fingerprint of each chunk.
#[unsafe(no_mangle)]
unsafe extern "C" fn nbos_pages_look(buffer: *mut c_void, prints: *mut Print, is_cuda_suspended: bool) -> u64 {
    let cuda = if is_cuda_suspended {
        Cuda::Suspended
    } else {
        Cuda::Answers
    };
    // SAFETY: the caller answers for both pointers.
    unsafe {
        with_content(buffer, |content| {
            let prints = slice::from_raw_parts_mut(prints, content.len().div_ceil(CHUNK));
            with_tracker(|tracker| tracker.look(content, prints, cuda).unwrap_or(0))
        })
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn nbos_pages_note(look: u64, number: usize, chunk: *mut c_void, print: &Print) {
    // SAFETY: the caller answers for the object.
    unsafe {
        with_content(chunk, |content| {
            with_tracker(|it| it.note(look, number, content, *print))
        })
    }
}

#[unsafe(no_mangle)]
extern "C" fn nbos_pages_code_runs() {
    // A session without large buffers opens no tracker.
    if TRACKER.lock().is_ok_and(|tracker| tracker.is_some()) {
        let _ = with_tracker(Tracker::code_runs);
    }
}

/// As [`sys::lend`], with 0 for an error.
#[unsafe(no_mangle)]
unsafe extern "C" fn nbos_pages_lend(buffer: *mut c_void, pipe: c_int) -> usize {
    // SAFETY: the caller answers for the object.
    unsafe { with_content(buffer, |content| sys::lend(content, pipe)) }
}

unsafe fn with_content<T: Default, E>(object: *mut c_void, work: impl FnOnce(&[u8]) -> Result<T, E>) -> T {
    let mut view = View::default();
    // SAFETY: the memory stays until the view is released. A native thread may write to it, but its bytes only go into a hash or a pipe.
    unsafe {
        if PyObject_GetBuffer(object, &raw mut view, 0) != 0 {
            return T::default();
        }
        let content = if view[2] == 0 {
            &[]
        } else {
            slice::from_raw_parts(view[0] as *const u8, view[2])
        };
        let result = work(content);
        PyBuffer_Release(&raw mut view);
        result.unwrap_or_default()
    }
}

pub(crate) fn with_tracker<T>(work: impl FnOnce(&mut Tracker) -> T) -> Result<T, c_int> {
    const ENOSYS: c_int = 38;
    let (mut tracker, process) = (TRACKER.lock().unwrap_or_else(PoisonError::into_inner), process::id());
    tracker.take_if(|(owner, _)| *owner != process);
    let (_, opened) = tracker.get_or_insert_with(|| (process, Tracker::open()));
    opened
        .as_mut()
        .map(work)
        .map_err(|error| error.raw_os_error().unwrap_or(ENOSYS))
}
