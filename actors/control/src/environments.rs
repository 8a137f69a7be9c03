//! Environments that were added while the cluster ran: every host makes their Pythons, and every gateway offers them. Pure.
//!
//! They are documents on a shelf of their own. Unlike what pages keep there, none makes room for another: kernels need them.

use std::sync::Arc;

use nbos_protocol::EnvironmentSpec;
use nbos_protocol::internal::ErrorCode;

use crate::documents::{MAX_DOCUMENT, MAX_SHELF, size};
use crate::state::{ControlState, KernelRecord, Outcome, refused};

const SHELF: &str = "environments";

/// Kernels that a refusal names.
const NAMED: usize = 5;

impl ControlState {
    /// Environments that were added, by name, without those that this version cannot read.
    pub fn environments(&self) -> impl Iterator<Item = (&str, EnvironmentSpec)> {
        let kept = self.documents.shelf(SHELF);
        kept.filter_map(|(name, kept)| Some((name, serde_json::from_str(&kept.text).ok()?)))
    }

    /// The environment that was added under this name.
    pub fn environment(&self, name: &str) -> Option<EnvironmentSpec> {
        serde_json::from_str(&self.documents.get(&key(name))?.text).ok()
    }

    /// `text` is an [`EnvironmentSpec`] in JSON.
    pub(crate) fn add_environment(&mut self, name: &str, text: Arc<str>, at_us: u64) -> Outcome {
        let key = key(name);
        match self.documents.get(&key) {
            // The same command once more, or the same wish of another user.
            Some(kept) if kept.text == text => return Outcome::Done,
            Some(_) => {
                let why = format!("there is an environment `{name}` with other content: remove it first");
                return refused(ErrorCode::EnvironmentTaken, why);
            }
            None => {}
        }
        let size = size(&key, &text);
        if size > MAX_DOCUMENT || size + self.documents.taken(SHELF) > MAX_SHELF {
            let why = format!("all environments together may have {MAX_SHELF} bytes, and one {MAX_DOCUMENT}");
            return refused(ErrorCode::EnvironmentsFull, why);
        }
        self.documents.put(key, text, at_us);
        Outcome::Done
    }

    pub(crate) fn remove_environment(&mut self, name: &str) -> Outcome {
        let key = key(name);
        if self.documents.get(&key).is_none() {
            return refused(
                ErrorCode::EnvironmentUnknown,
                format!("no environment `{name}` was added"),
            );
        }
        let users: Vec<&KernelRecord> = self
            .kernels
            .values()
            .filter(|kernel| kernel.spec.name == name)
            .collect();
        if !users.is_empty() {
            let named: Vec<String> = users.iter().take(NAMED).map(|kernel| self.called(kernel)).collect();
            let more = match users.len().saturating_sub(NAMED) {
                0 => String::new(),
                more => format!(" and {more} more"),
            };
            let why = format!(
                "the environment `{name}` is used by {}{more}: shut them down first",
                named.join(", ")
            );
            return refused(ErrorCode::EnvironmentInUse, why);
        }
        self.documents.remove(&key);
        Outcome::Done
    }

    /// A kernel as its user knows it.
    fn called(&self, kernel: &KernelRecord) -> String {
        let session = self.sessions.values().find(|session| session.kernel == kernel.id);
        match session {
            Some(session) => format!("kernel {} ({})", kernel.id, session.path),
            None => format!("kernel {}", kernel.id),
        }
    }
}

fn key(name: &str) -> String {
    format!("{SHELF}/{name}")
}

#[cfg(test)]
mod tests {
    use nbos_protocol::Code;
    use nbos_protocol::{KernelId, KernelSpec};

    use super::*;
    use crate::{Command, SessionRecord};

    fn add(state: &mut ControlState, name: &str, package: &str) -> Outcome {
        let spec = EnvironmentSpec {
            packages: vec![package.to_owned()],
            ..EnvironmentSpec::default()
        };
        state.apply(Command::AddEnvironment {
            name: name.to_owned(),
            text: serde_json::to_string(&spec).expect("it is JSON").into(),
            at_us: 1,
        })
    }

    fn remove(state: &mut ControlState, name: &str) -> Outcome {
        state.apply(Command::RemoveEnvironment { name: name.to_owned() })
    }

    fn code(outcome: &Outcome) -> Option<Code> {
        match outcome {
            Outcome::Refused(refusal) => Some(refusal.code),
            Outcome::Done | Outcome::Kernel(_) => None,
        }
    }

    #[test]
    fn one_that_kernels_use_stays_and_they_are_named() {
        let mut state = ControlState::default();
        assert_eq!(add(&mut state, "vision", "torch"), Outcome::Done);
        assert_eq!(add(&mut state, "vision", "torch"), Outcome::Done);
        assert_eq!(code(&add(&mut state, "vision", "jax")), Some(Code::EnvironmentTaken));
        assert_eq!(state.environment("vision").expect("it is there").packages, ["torch"]);

        let id = KernelId::random();
        state.apply(Command::RegisterHost {
            host: "h1".into(),
            incarnation: 1,
            gpus: 0,
        });
        state.apply(Command::CreateKernel {
            id,
            spec: KernelSpec {
                name: "vision".to_owned(),
                ..KernelSpec::default()
            },
            hosts: vec!["h1".into()],
            at_us: 1,
        });
        let session = SessionRecord {
            id: "s".to_owned(),
            path: "cats.ipynb".to_owned(),
            name: String::new(),
            kind: "notebook".to_owned(),
            kernel: id,
        };
        state.apply(Command::PutSession { session });
        let Outcome::Refused(refusal) = remove(&mut state, "vision") else {
            panic!("a kernel uses it");
        };
        assert_eq!(refusal.code, Code::EnvironmentInUse);
        assert!(
            refusal.message.contains("cats.ipynb") && refusal.message.contains(&id.to_string()),
            "{refusal}"
        );
        state.apply(Command::DeleteKernel { id });
        assert_eq!(remove(&mut state, "vision"), Outcome::Done);
        assert_eq!(code(&remove(&mut state, "vision")), Some(Code::EnvironmentUnknown));
        assert_eq!(state.environments().count(), 0);
    }

    #[test]
    fn a_full_shelf_refuses_and_loses_nothing() {
        let mut state = ControlState::default();
        let long = "x".repeat(100_000);
        let added = (0..10).filter(|n| add(&mut state, &format!("e{n}"), &long) == Outcome::Done);
        assert_eq!(added.count(), 5);
        assert_eq!(state.environments().count(), 5);
        assert!(state.environment("e0").is_some());
    }
}
