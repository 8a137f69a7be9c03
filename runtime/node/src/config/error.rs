//! What can be wrong with `cluster.toml`. Each kind of mistake has a code with a page in `docs/errors/`.

use std::io;

use nbos_protocol::internal::{Coded, ErrorCode};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read {path}")]
    Unreadable {
        path: String,
        #[source]
        source: io::Error,
    },
    /// At least one problem, in the order of the file.
    #[error("{}", list(origin, problems))]
    Invalid { origin: String, problems: Vec<Problem> },
}

impl Error {
    /// Code of the first problem.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Unreadable { .. } => ErrorCode::ConfigUnreadable.as_str(),
            Self::Invalid { problems, .. } => problems
                .first()
                .map_or(ErrorCode::ConfigBadValue.as_str(), |problem| problem.code),
        }
    }
}

impl Coded for Error {
    fn error_code(&self) -> ErrorCode {
        ErrorCode::parse(self.code()).unwrap_or(ErrorCode::ConfigBadValue)
    }
}

/// One mistake and where it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub code: &'static str,
    /// Table, key and line as far as they are known, for example ``[[node]] h2, `mesh`, line 14``; may be empty.
    pub place: String,
    pub message: String,
}

/// The mistakes that the checks have found so far.
#[derive(Default)]
pub(super) struct Problems(pub(super) Vec<Problem>);

impl Problems {
    pub(super) fn add(&mut self, code: ErrorCode, place: impl Into<String>, message: impl Into<String>) {
        self.0.push(Problem::new(code, place, message));
    }
}

impl Problem {
    pub(super) fn new(code: ErrorCode, place: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            code: code.as_str(),
            place: place.into(),
            message: message.into(),
        }
    }

    fn text(&self) -> String {
        match self.place.as_str() {
            "" => self.message.clone(),
            place => format!("{place}: {}", self.message),
        }
    }
}

fn list(origin: &str, problems: &[Problem]) -> String {
    if let [only] = problems {
        return format!("{origin}: {}", only.text());
    }
    let lines: String = problems
        .iter()
        .map(|problem| format!("\n  {}: {}", problem.code, problem.text()))
        .collect();
    format!("{origin} has {} mistakes:{lines}", problems.len())
}
