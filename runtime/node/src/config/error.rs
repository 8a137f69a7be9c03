//! What can be wrong with `cluster.toml`. Each kind of mistake has a code with a page in `docs/errors/`.

use std::io;

use nbos_protocol::internal::ErrorCode;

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

/// One mistake and where it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub code: &'static str,
    /// Table, key and line as far as they are known, for example ``[[node]] h2, `mesh`, line 14``; may be empty.
    pub place: String,
    pub message: String,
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

    /// Finds the code of what serde refused: our own deserializers begin their message with theirs.
    pub(super) fn of_serde(place: String, message: &str) -> Self {
        for own in [ErrorCode::ConfigUnknownRole, ErrorCode::ConfigBadAddress] {
            if let Some((_, rest)) = message.split_once(&format!("{own}: ")) {
                return Self::new(own, place, rest);
            }
        }
        let code = if message.contains("unknown field") {
            ErrorCode::ConfigUnknownKey
        } else {
            ErrorCode::ConfigBadValue
        };
        Self::new(code, place, message.replace("unknown field", "unknown key"))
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
