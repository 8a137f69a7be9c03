//! A `time.perf_counter` that goes on counting from another machine's zero.
//!
//! The new code goes into the function objects themselves, because libraries and variables hold those under many names.
#![allow(unsafe_code)]

use std::ffi::{c_int, c_void};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Instant;

/// `METH_NOARGS`.
const NO_ARGUMENTS: c_int = 4;

static START: OnceLock<Instant> = OnceLock::new();
/// The clock's reading at [`START`], in nanoseconds.
static AT_START: AtomicI64 = AtomicI64::new(0);

type Object = *mut c_void;
type Code = extern "C" fn(Object, Object) -> Object;

/// `PyMethodDef`.
#[derive(Clone, Copy)]
#[repr(C)]
struct Definition {
    name: usize,
    code: Code,
    flags: c_int,
    doc: usize,
}

/// The start of `PyCFunctionObject`, which is no part of the stable ABI.
#[repr(C)]
struct Function {
    head: [usize; 2],
    definition: *const Definition,
}

// The scanner of objects has types of its own for the same functions.
#[allow(clashing_extern_declarations)]
unsafe extern "C" {
    safe fn PyFloat_FromDouble(value: f64) -> Object;
    safe fn PyLong_FromLongLong(value: i64) -> Object;
    safe fn PyCFunction_GetFunction(function: &Function) -> usize;
}

/// Makes the two built-in functions count from `now`, in nanoseconds. The result is false if their layout is unknown.
#[unsafe(no_mangle)]
unsafe extern "C" fn nbos_clock_set(seconds: &mut Function, nanoseconds: &mut Function, now: i64) -> bool {
    AT_START.store(now - elapsed(), Ordering::Relaxed);
    [(seconds, in_seconds as Code), (nanoseconds, in_nanoseconds)]
        .into_iter()
        .all(|(function, code)| {
            // SAFETY: the caller passes built-in functions, and holds the interpreter's lock.
            let old = unsafe { *function.definition };
            let is_known = old.flags == NO_ARGUMENTS && old.code as usize == PyCFunction_GetFunction(function);
            if is_known {
                function.definition = Box::leak(Box::new(Definition { code, ..old }));
            }
            is_known
        })
}

extern "C" fn in_seconds(_module: Object, _nothing: Object) -> Object {
    PyFloat_FromDouble(reading() as f64 / 1e9)
}

extern "C" fn in_nanoseconds(_module: Object, _nothing: Object) -> Object {
    PyLong_FromLongLong(reading())
}

fn reading() -> i64 {
    AT_START.load(Ordering::Relaxed) + elapsed()
}

fn elapsed() -> i64 {
    START.get_or_init(Instant::now).elapsed().as_nanos() as i64
}
