//! Released items that working code no longer uses. They keep their paths and their behaviour.

use nbos_protocol::internal::Coded;

use crate::notebook::{Notebook, Parameters};
use crate::sim::{Plan, Wanted};

impl Notebook {
    /// Adds a cell that sets the parameters after the one with their defaults, at the top where there is none, or in the place of such a
    /// cell of an earlier run. Returns the names that have no default.
    pub fn inject(&mut self, parameters: &Parameters) -> Vec<String> {
        self.inject_source(parameters, &parameters.source())
    }
}

impl Plan {
    /// Checks everything before it reads the trace.
    ///
    /// # Errors
    /// [`Error`](crate::sim::Error), or the trace's own.
    pub fn new(wanted: &Wanted<'_>) -> anyhow::Result<Self> {
        Self::computing(wanted, 1.0)
    }
}

impl crate::load::Error {
    /// The stable code; its page is `docs/errors/CODE.md`.
    pub fn code(&self) -> &'static str {
        self.error_code().as_str()
    }
}

impl crate::notebook::Error {
    /// The stable code; its page is `docs/errors/CODE.md`.
    pub fn code(&self) -> &'static str {
        self.error_code().as_str()
    }
}

impl crate::sim::Error {
    /// The stable code; its page is `docs/errors/CODE.md`.
    pub fn code(&self) -> &'static str {
        self.error_code().as_str()
    }
}
