//! The promise to programs. Each `released/*/types.txt` is compiled here, not run: it imports every public name of its release, builds
//! each struct by a literal and matches each enum in full. One more field or variant would break a program, and breaks this file.

#![allow(dead_code, unused_imports)]

macro_rules! names {
    ($($module:ident)::+ { $($name:ident)+ }) => {
        use $($module)::+::{$($name as _),+};
    };
}

macro_rules! fields {
    ($type:ty { $($field:tt)* }) => {
        const _: () = {
            type Released = $type;
            fn build() -> Released {
                Released { $($field: any()),* }
            }
        };
    };
}

macro_rules! variants {
    ($type:ty { $($variant:ident $(($($value:tt)*))? $({ $($field:ident)* })?)+ }) => {
        const _: () = {
            type Released = $type;
            fn take_apart(value: Released) {
                match value {
                    $(Released::$variant $(($($value),*))? $({ $($field: _),* })? => {})+
                }
            }
        };
    };
}

/// The fields of a struct that may grow.
macro_rules! some_fields {
    ($type:ty { $($field:tt)+ }) => {
        const _: () = {
            fn read(value: &$type) {
                $(let _ = &value.$field;)+
            }
        };
    };
}

/// The variants of an enum that may grow.
macro_rules! some_variants {
    ($type:ty { $($variant:ident)+ }) => {
        const _: () = {
            type Released = $type;
            fn is_released(value: &Released) -> bool {
                matches!(value, $(Released::$variant { .. })|+)
            }
        };
    };
}

macro_rules! methods {
    ($type:ty { $($name:ident)+ }) => {
        const _: () = {
            fn name() {
                $(let _ = <$type>::$name;)+
            }
        };
    };
}

fn any<T>() -> T {
    unreachable!("this file is not run")
}

include!("../../../released/74f5774/types.txt");
include!("../../../released/867f14a/types.txt");

/// A program's own state machine has these methods and no others.
struct Machine;

impl nbos_consensus::StateMachine for Machine {
    fn apply(&mut self, _index: u64, _command: &[u8]) -> bytes::Bytes {
        bytes::Bytes::new()
    }

    fn snapshot(&self) -> bytes::Bytes {
        bytes::Bytes::new()
    }

    fn restore(&mut self, _snapshot: &[u8]) -> Result<(), String> {
        Ok(())
    }
}

const _: fn(&nbos_python::Chunks, Vec<nbos_objects::BlobId>) = nbos_python::Chunks::pull;
const _: fn(&nbos_python::Chunks) -> u64 = nbos_python::Chunks::lacking;
