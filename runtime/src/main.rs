//! `nbos`.

use std::process::ExitCode;

fn main() -> ExitCode {
    nbos::command::main()
}
