//! The part of Python's stable ABI that the scanner uses, and the functions that Python calls.
//!
//! Two rules make these calls sound. The thread holds the interpreter's lock, because Python calls through `ctypes.PyDLL`. And an
//! [`Object`] is borrowed: it is used only while an [`Owned`] holds it, or no Python code has run since a holder showed it. Only
//! [`Object::call`] and the drop of an [`Owned`] can run Python code, because the garbage collector is paused. Only
//! [`super::recall`] and [`super::witnesses`] keep one for longer, while the memory of its holder stays the same.
#![allow(unsafe_code)]

use std::ffi::{CStr, c_char, c_int, c_void};
use std::mem::MaybeUninit;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::{ptr, slice};

use super::memory::Push;
use super::{Result, Stop, calls, inline};

/// The number of the slot `tp_traverse`.
const TRAVERSE: c_int = 71;

/// `PyBUF_RECORDS_RO`: a buffer with its format, shape and strides.
const RECORDS: c_int = 0x1c;

/// A borrowed `PyObject *`.
#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(transparent)]
pub(super) struct Object(NonZeroUsize);

/// A reference of our own.
#[repr(transparent)]
pub(super) struct Owned(Object);

#[repr(C)]
struct Head {
    references: isize,
    class: Object,
}

/// The start of `PySetObject`, which is no part of the stable ABI. A slot has an item's address and its hash.
#[repr(C)]
struct Set {
    head: Head,
    counts: [usize; 2],
    mask: usize,
    table: *const [isize; 2],
    hash: isize,
    finger: usize,
}

/// `Py_buffer`.
#[repr(C)]
struct Buffer {
    memory: [usize; 3],
    item_size: isize,
    flags: [c_int; 2],
    format: *const c_char,
    unused: [usize; 4],
}

/// The start of `PyArrayObject`, which numpy's ABI fixes. This copy is borrowed like its array.
#[repr(C)]
pub(super) struct Fields {
    head: Head,
    pub start: usize,
    axes: c_int,
    shape: *const isize,
    strides: *const isize,
    base: Option<Object>,
    pub dtype: Object,
    flags: u32,
}

type Visit = extern "C" fn(Object, &mut Vec<Object>) -> c_int;
type Traverse = extern "C" fn(Object, Visit, &mut Vec<Object>) -> c_int;

// The safe ones check the classes of their arguments.
#[allow(clashing_extern_declarations)]
unsafe extern "C" {
    safe fn Py_IncRef(it: Object);
    pub(super) safe fn Py_DecRef(it: Object);
    safe fn PyErr_Clear();
    safe fn PyErr_NoMemory() -> Option<Owned>;
    safe fn PyGC_Disable() -> c_int;
    safe fn PyGC_Enable() -> c_int;
    safe fn PyBool_FromLong(value: std::ffi::c_long) -> Option<Owned>;
    safe fn PyLong_FromLongLong(value: i64) -> Option<Owned>;
    safe fn PyLong_AsLongLongAndOverflow(it: Object, overflow: &mut c_int) -> i64;
    safe fn PyFloat_AsDouble(it: Object) -> f64;
    safe fn PyObject_Hash(it: Object) -> isize;
    safe fn PyObject_GenericGetAttr(it: Object, name: Object) -> Option<Owned>;
    safe fn PyObject_GenericGetDict(it: Object, unused: *mut c_void) -> Option<Owned>;
    safe fn PyUnicode_GetLength(it: Object) -> isize;
    safe fn PyBytes_Size(it: Object) -> isize;
    safe fn PyBytes_AsString(it: Object) -> *const u8;
    safe fn PyList_New(length: isize) -> Option<Owned>;
    safe fn PyList_Append(list: Object, item: Object) -> c_int;
    safe fn PyList_Size(it: Object) -> isize;
    safe fn PyList_GetItem(it: Object, at: isize) -> Option<Object>;
    safe fn PyTuple_Size(it: Object) -> isize;
    safe fn PyTuple_GetItem(it: Object, at: isize) -> Option<Object>;
    safe fn PySet_Size(it: Object) -> isize;
    safe fn PyDict_Size(it: Object) -> isize;
    safe fn PyDict_Next(it: Object, at: &mut isize, key: &mut Object, value: &mut Object) -> c_int;
    safe fn PyInterpreterState_Get() -> *mut c_void;
    fn PyThreadState_New(interpreter: *mut c_void) -> *mut c_void;
    fn PyThreadState_GetID(state: *mut c_void) -> u64;
    fn PyThreadState_Clear(state: *mut c_void);
    fn PyThreadState_Delete(state: *mut c_void);
    fn PyObject_GetBuffer(it: Object, buffer: *mut Buffer, flags: c_int) -> c_int;
    fn PyBuffer_Release(buffer: *mut Buffer);
    fn PyType_GetSlot(class: Object, slot: c_int) -> Option<Traverse>;
    fn PyBytes_FromStringAndSize(bytes: *const u8, length: isize) -> Option<Owned>;
    fn PyUnicode_AsEncodedString(it: Object, encoding: *const c_char, errors: *const c_char) -> Option<Owned>;
    fn PyUnicode_AsUCS4(it: Object, buffer: *mut u32, length: isize, with_zero: c_int) -> *mut u32;
    fn PyObject_CallFunctionObjArgs(function: Object, ...) -> Option<Owned>;
}

/// Serves a list of a command and its arguments. Gives `False` for [`Stop::Refused`].
#[cfg_attr(not(test), unsafe(no_mangle))]
#[cfg_attr(test, expect(dead_code, reason = "a test program has no interpreter to link to"))]
extern "C" fn nbos_objects(request: Object) -> Option<Owned> {
    let was_on = PyGC_Disable() != 0;
    let answer = calls::serve(request);
    if was_on {
        PyGC_Enable();
    }
    match answer {
        Ok(answer) => Some(answer),
        Err(Stop::Raised) => None,
        Err(Stop::NoMemory) => PyErr_NoMemory(),
        Err(Stop::Refused) => PyBool_FromLong(0),
    }
}

/// As [`calls::find`], or -1.
#[cfg_attr(not(test), unsafe(no_mangle))]
#[cfg_attr(test, expect(dead_code, reason = "a test program has no interpreter to link to"))]
extern "C" fn nbos_objects_find(address: usize) -> i64 {
    calls::find(address).unwrap_or(-1)
}

/// A builtin function that calls another one for some objects only, and gives `None` for all others.
///
/// The list `bound` has that function, `None`, sorted addresses as `bytes`, the class `float` if not-a-number counts too, and whether the
/// nodes of the scan at hand do.
#[cfg_attr(not(test), unsafe(no_mangle))]
#[cfg_attr(test, expect(dead_code, reason = "a test program has no interpreter to link to"))]
extern "C" fn nbos_objects_only_for(bound: Object, it: Object) -> Option<Owned> {
    let addresses = PyList_GetItem(bound, 2)?.hold();
    let (addresses, _) = addresses.content().ok()?.as_chunks();
    let is_among = addresses.binary_search_by_key(&it.address(), |it| usize::from_ne_bytes(*it));
    let is_wanted = is_among.is_ok()
        || PyList_GetItem(bound, 3)? == it.class() && it.float().is_nan()
        || PyList_GetItem(bound, 4)?.integer() == Some(1) && calls::find(it.address()).is_some_and(|it| it % 2 == 1);
    if is_wanted {
        PyList_GetItem(bound, 0)?.call(it).ok()
    } else {
        PyList_GetItem(bound, 1).map(Object::hold)
    }
}

/// A builtin function that folds an instance, and gives it back.
#[cfg_attr(not(test), unsafe(no_mangle))]
#[cfg_attr(test, expect(dead_code, reason = "a test program has no interpreter to link to"))]
extern "C" fn nbos_objects_fold(_bound: Object, it: Object) -> Owned {
    inline::fold(it);
    it.hold()
}

/// Draws a number from the counter of thread states. A thread of compiled code needs such a state in order to call Python.
pub(super) fn next_thread() -> Result<u64> {
    // SAFETY: The state is new, and no thread ever runs with it.
    unsafe {
        let state = ptr::NonNull::new(PyThreadState_New(PyInterpreterState_Get())).ok_or(Stop::NoMemory)?;
        let number = PyThreadState_GetID(state.as_ptr());
        PyThreadState_Clear(state.as_ptr());
        PyThreadState_Delete(state.as_ptr());
        Ok(number)
    }
}

impl Object {
    /// The referent of a recalled node.
    pub(super) fn at(address: usize) -> Result<Self> {
        NonZeroUsize::new(address).map(Self).ok_or(Stop::Refused)
    }

    pub(super) fn address(self) -> usize {
        self.0.get()
    }

    fn head(self) -> Head {
        // SAFETY: the object lives, and the stable ABI fixes its first two fields.
        unsafe { ptr::with_exposed_provenance::<Head>(self.address()).read() }
    }

    pub(super) fn class(self) -> Self {
        self.head().class
    }

    /// Later versions of Python keep flags in the upper half of the field.
    pub(super) fn references(self) -> u32 {
        self.head().references as u32
    }

    /// Fetches the table of a `dict`, or the items of a `list`. Their places are no part of the stable ABI, but a wrong hint is harmless.
    #[inline(always)]
    pub(super) fn prefetch_items(self, is_dict: bool) {
        // SAFETY: the object lives, and both have more than four words.
        let words = unsafe { ptr::with_exposed_provenance::<[usize; 5]>(self.address()).read() };
        (0..3).for_each(|line| prefetch(words[3 + usize::from(is_dict)].wrapping_add(64 * line)));
    }

    /// The length of a `list` or a `dict`, and the addresses of its tables.
    #[inline(always)]
    pub(super) fn outline(self, is_dict: bool) -> [usize; 3] {
        // SAFETY, also for the next one: the shim lets a scan take notes only after `compat/tables.py` has checked these layouts.
        (if is_dict { [2, 4, 5] } else { [2, 3, 4] }).map(|at| unsafe { word(self.address(), at) })
    }

    /// The version of a `dict` that has its own keys. One that shares them with other instances is written without a new version.
    #[inline(always)]
    pub(super) fn version(self) -> Option<u64> {
        // SAFETY: the shim asks for versions only after `compat/tables.py` has checked these fields.
        unsafe { (word(self.address(), 5) == 0).then(|| word(self.address(), 3) as u64) }
    }

    /// The items of a `list`, or the values of a `dict`. Every change of its keys writes one of them, or changes its length.
    #[inline(always)]
    pub(super) fn table(self, is_dict: bool) -> Range<usize> {
        if !is_dict {
            let [length, start, _] = self.outline(false);
            return start..start + 8 * length;
        }
        let [_, keys, values] = self.outline(true);
        let ([_, index_bits, kind, ..], count) = unsafe { (word(keys, 1).to_le_bytes(), word(keys, 3)) };
        if values != 0 {
            return values..values + 8 * (count + 1);
        }
        let entries = keys + 32 + (1 << index_bits);
        entries..entries + count * if kind == 0 { 24 } else { 16 }
    }

    pub(super) fn hold(self) -> Owned {
        Py_IncRef(self);
        Owned(self)
    }

    pub(super) fn call(self, argument: Self) -> Result<Owned> {
        // SAFETY: a null pointer ends the arguments.
        unsafe { PyObject_CallFunctionObjArgs(self, argument.address(), 0_usize) }.ok_or(Stop::Raised)
    }

    /// The value of an `int`, if it fits.
    pub(super) fn integer(self) -> Option<i64> {
        let mut overflow = 0;
        let value = PyLong_AsLongLongAndOverflow(self, &mut overflow);
        (overflow == 0).then_some(value)
    }

    pub(super) fn float(self) -> f64 {
        PyFloat_AsDouble(self)
    }

    /// The hash of an exact `str` or `bytes`, which the object remembers.
    pub(super) fn hash(self) -> u64 {
        PyObject_Hash(self) as u64
    }

    pub(super) fn text_len(self) -> usize {
        PyUnicode_GetLength(self) as usize
    }

    pub(super) fn bytes_len(self) -> usize {
        PyBytes_Size(self) as usize
    }

    pub(super) fn list_len(self) -> usize {
        PyList_Size(self) as usize
    }

    pub(super) fn tuple_len(self) -> usize {
        PyTuple_Size(self) as usize
    }

    pub(super) fn set_len(self) -> usize {
        PySet_Size(self) as usize
    }

    pub(super) fn dict_len(self) -> usize {
        PyDict_Size(self) as usize
    }

    /// The bytes of a short `str` of ASCII and their number, without an allocation.
    pub(super) fn short_ascii(self) -> Option<([u8; 16], usize)> {
        let (mut wide, length) = ([0; 16], self.text_len());
        // SAFETY: Python is told the buffer's length.
        let fits = length <= wide.len() && !unsafe { PyUnicode_AsUCS4(self, wide.as_mut_ptr(), 16, 0) }.is_null();
        (fits && wide.iter().fold(0, |all, it| all | it) < 0x80).then(|| (wide.map(|it| it as u8), length))
    }

    /// A `str` as pickle writes it. The copy is ours: a `str` would keep one that it made itself.
    pub(super) fn utf8(self) -> Result<Owned> {
        // SAFETY: a null pointer means UTF-8, and the other name ends with a zero.
        unsafe { PyUnicode_AsEncodedString(self, ptr::null(), c"surrogatepass".as_ptr()) }.ok_or(Stop::Raised)
    }

    pub(super) fn list_item(self, at: usize) -> Result<Self> {
        PyList_GetItem(self, at as isize).ok_or_else(refused)
    }

    pub(super) fn tuple_item(self, at: usize) -> Result<Self> {
        PyTuple_GetItem(self, at as isize).ok_or_else(refused)
    }

    /// The next key and value of a dictionary. A position of before a change is safe, too.
    pub(super) fn next_pair(self, at: &mut isize, [key, value]: &mut [Self; 2]) -> Result {
        (PyDict_Next(self, at, key, value) != 0)
            .then_some(())
            .ok_or(Stop::Refused)
    }

    /// Appends the objects that the garbage collector sees in a container.
    pub(super) fn referents(self, into: &mut Vec<Self>) -> Result {
        extern "C" fn visit(it: Object, into: &mut Vec<Object>) -> c_int {
            c_int::from(into.try_push(it).is_err())
        }
        // SAFETY: this slot has that signature.
        let traverse = unsafe { PyType_GetSlot(self.class(), TRAVERSE) }.ok_or_else(refused)?;
        (traverse(self, visit, into) == 0).then_some(()).ok_or(Stop::NoMemory)
    }

    /// The words in an entry of a dictionary's table. The last is the value, and the one before it the key.
    pub(super) fn entry_len(self) -> usize {
        match self.outline(true) {
            // SAFETY: as in `table`.
            [_, keys, 0] => 2 + usize::from(unsafe { word(keys, 1) }.to_le_bytes()[2] == 0),
            _ => 1,
        }
    }

    /// As `outline` and `table`, for a set.
    pub(super) fn set_table(self) -> ([usize; 3], Range<usize>) {
        // SAFETY: as in `plan`.
        let set = unsafe { ptr::with_exposed_provenance::<Set>(self.address()).read() };
        let (start, end) = (set.table.addr(), set.table.wrapping_add(set.mask + 1).addr());
        ([set.counts[1], start, end], start..end)
    }

    /// The plan of a set's table, as the shim's `compat/sets.py` describes it.
    pub(super) fn plan(self) -> Result<Vec<u8>> {
        // SAFETY: the shim lets a scan take an object for a set only after it has checked this layout.
        let (set, slots) = unsafe {
            let set = ptr::with_exposed_provenance::<Set>(self.address()).read();
            let slots = slice::from_raw_parts(set.table, set.mask + 1);
            (set, slots)
        };
        let mut plan = Vec::new();
        plan.try_reserve(slots.len() + size_of::<usize>())?;
        plan.extend(
            slots
                .iter()
                .map(|&[item, hash]| u8::from(item != 0) + u8::from(hash == -1)),
        );
        plan.extend((set.finger & set.mask).to_le_bytes());
        Ok(plan)
    }

    /// The shim has said that the object's class is numpy's array.
    pub(super) fn as_array(self) -> Fields {
        // SAFETY: the object lives, and has these fields.
        unsafe { ptr::with_exposed_provenance::<Fields>(self.address()).read() }
    }

    /// The size of an array's items, and whether they are neither objects nor records. None if the array has no buffer, as one of dates.
    pub(super) fn item_format(self) -> Option<(isize, bool)> {
        let mut place = MaybeUninit::<Buffer>::zeroed();
        // SAFETY: Python fills the structure unless it fails, and its pointers hold until it is released.
        unsafe {
            (PyObject_GetBuffer(self, place.as_mut_ptr(), RECORDS) == 0)
                .then_some(())
                .ok_or_else(refused)
                .ok()?;
            let Buffer { item_size, format, .. } = place.assume_init_read();
            let is_plain = !CStr::from_ptr(format)
                .to_bytes()
                .iter()
                .any(|code| b"OT".contains(code));
            PyBuffer_Release(place.as_mut_ptr());
            Some((item_size, is_plain))
        }
    }

    /// The `__dict__` of an instance, which holds it.
    pub(super) fn attributes(self) -> Result<Self> {
        PyObject_GenericGetDict(self, ptr::null_mut())
            .ok_or(Stop::Raised)?
            .lent()
    }

    /// The value of one of an instance's `__slots__`, if it is set.
    pub(super) fn slot(self, name: Self) -> Result<Option<Self>> {
        let value = PyObject_GenericGetAttr(self, name);
        if value.is_none() {
            PyErr_Clear();
        }
        value.map(Owned::lent).transpose()
    }

    /// As `slot`, by the offset that its class lists. An empty slot costs no exception.
    pub(super) fn slot_at(self, offset: usize) -> Option<Self> {
        // SAFETY: the object is an instance of that class, which says that this field is an object or null.
        Self::at(unsafe { word(self.address() + offset, 0) }).ok()
    }
}

impl Owned {
    pub(super) fn integer(value: i64) -> Result<Self> {
        PyLong_FromLongLong(value).ok_or(Stop::Raised)
    }

    pub(super) fn bytes(bytes: &[u8]) -> Result<Self> {
        // SAFETY: Python copies the slice.
        unsafe { PyBytes_FromStringAndSize(bytes.as_ptr(), bytes.len() as isize) }.ok_or(Stop::Raised)
    }

    pub(super) fn list(items: impl IntoIterator<Item = Result<Self>>) -> Result<Self> {
        let list = PyList_New(0).ok_or(Stop::Raised)?;
        items.into_iter().try_for_each(|item| list.append(item?.0))?;
        Ok(list)
    }

    pub(super) fn append(&self, item: Object) -> Result {
        (PyList_Append(self.0, item) == 0).then_some(()).ok_or(Stop::Raised)
    }

    pub(super) fn get(&self) -> Object {
        self.0
    }

    /// The content of a `bytes`.
    pub(super) fn content(&self) -> Result<&[u8]> {
        let length = usize::try_from(PyBytes_Size(self.0)).map_err(|_| Stop::Raised)?;
        // SAFETY: it is a `bytes` of this length, which cannot change and lives as long as `self`.
        Ok(unsafe { slice::from_raw_parts(PyBytes_AsString(self.0), length) })
    }

    /// Gives up our reference, where there is another one.
    fn lent(self) -> Result<Object> {
        (self.0.references() > 1).then_some(self.0).ok_or(Stop::Refused)
    }
}

// SAFETY, for all of these: the pointers hold while the array is borrowed.
impl Fields {
    const IN_C_ORDER: u32 = 1;
    const DENSE: u32 = 3;
    const OWNS_DATA: u32 = 4;
    const WRITEABLE: u32 = 0x400;
    const WARNS_ON_WRITE: u32 = 1 << 31;

    pub(super) fn base(&self) -> Option<Object> {
        self.base
    }

    pub(super) fn owns_data(&self) -> bool {
        self.flags & Self::OWNS_DATA != 0
    }

    pub(super) fn is_read_only(&self) -> bool {
        self.flags & (Self::WRITEABLE | Self::WARNS_ON_WRITE) != Self::WRITEABLE
    }

    pub(super) fn is_in_c_order(&self) -> bool {
        self.flags & Self::IN_C_ORDER != 0
    }

    pub(super) fn shape(&self) -> &[isize] {
        unsafe { items(self.shape, self.axes as usize) }
    }

    pub(super) fn strides(&self) -> &[isize] {
        unsafe { items(self.strides, self.axes as usize) }
    }

    /// The bytes, if they lie in the order of C or of Fortran. The size is that of [`Object::item_format`].
    pub(super) fn content(&self, item_size: isize) -> Option<&[u8]> {
        Some(unsafe {
            items(
                ptr::with_exposed_provenance(self.start),
                self.dense_len()? * item_size as usize,
            )
        })
    }

    /// The references that an array of objects owns. None for any other array, and for one that is neither dense nor a view.
    pub(super) fn objects(&self) -> Option<&[Option<Object>]> {
        // The letter of a dtype's kind follows its head and the class of its scalars.
        let [kind, ..] = unsafe { word(self.dtype.address(), 3) }.to_ne_bytes();
        match (kind, self.owns_data()) {
            (b'O', false) => self.base.map(|_| &[][..]),
            (b'O', true) => Some(unsafe { items(ptr::with_exposed_provenance(self.start), self.dense_len()?) }),
            _ => None,
        }
    }

    fn dense_len(&self) -> Option<usize> {
        (self.start != 0 && self.flags & Self::DENSE != 0).then(|| self.shape().iter().product::<isize>() as usize)
    }
}

/// The pointer to no items may be null.
unsafe fn items<'a, T>(start: *const T, length: usize) -> &'a [T] {
    // SAFETY: the caller answers for both.
    if length == 0 {
        &[]
    } else {
        unsafe { slice::from_raw_parts(start, length) }
    }
}

impl Drop for Owned {
    fn drop(&mut self) {
        Py_DecRef(self.0);
    }
}

#[inline(always)]
pub(super) unsafe fn word(address: usize, at: usize) -> usize {
    // SAFETY: the caller answers for the address.
    unsafe { ptr::with_exposed_provenance::<usize>(address).add(at).read() }
}

/// The memory belongs to a living object, as the shim or an earlier witness has said.
pub(super) fn with_memory<T>(address: usize, length: usize, read: impl FnOnce(&[u8]) -> T) -> T {
    // SAFETY: no Python runs meanwhile, which could free it.
    read(unsafe { items(ptr::with_exposed_provenance(address), length) })
}

/// Asks the processor to fetch memory that will be read soon.
#[inline(always)]
pub(super) fn prefetch(_address: usize) {
    // SAFETY: the instruction is a hint, and takes any address.
    #[cfg(target_arch = "x86_64")]
    unsafe {
        std::arch::x86_64::_mm_prefetch::<{ std::arch::x86_64::_MM_HINT_T0 }>(ptr::without_provenance(_address));
    }
}

/// A container has shrunk, or compiled code has not filled it yet.
#[cold]
fn refused() -> Stop {
    PyErr_Clear();
    Stop::Refused
}
