//! Programs that use nbos as a library.

mod node;
