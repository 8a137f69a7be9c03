//! Changes of Jupyter sessions. Pure.

use nbos_protocol::KernelId;
use nbos_protocol::internal::ErrorCode;
use serde::{Deserialize, Serialize};

use crate::state::{ControlState, Outcome, SessionRecord, no_kernel, refused};

/// What is to be different; all else stays as it is when the group comes to the change. JupyterLab sends a notebook's new path and its new name
/// at once, in two requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionChange {
    pub path: Option<String>,
    pub name: Option<String>,
    pub kind: Option<String>,
    pub kernel: Option<KernelId>,
}

impl SessionChange {
    fn apply(self, session: &mut SessionRecord) {
        session.path = self.path.unwrap_or_else(|| std::mem::take(&mut session.path));
        session.name = self.name.unwrap_or_else(|| std::mem::take(&mut session.name));
        session.kind = self.kind.unwrap_or_else(|| std::mem::take(&mut session.kind));
        session.kernel = self.kernel.unwrap_or(session.kernel);
    }

    pub(crate) fn is_in(&self, session: &SessionRecord) -> bool {
        let mut changed = session.clone();
        self.clone().apply(&mut changed);
        changed == *session
    }
}

impl ControlState {
    pub(crate) fn change_session(&mut self, id: &str, change: SessionChange) -> Outcome {
        if let Some(kernel) = change.kernel.filter(|kernel| !self.kernels.contains_key(kernel)) {
            return no_kernel(kernel);
        }
        match self.sessions.get_mut(id) {
            Some(session) => {
                change.apply(session);
                Outcome::Done
            }
            None => refused(ErrorCode::SessionUnknown, format!("session {id} does not exist")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Command;

    #[test]
    fn changes_that_come_at_once_do_not_undo_each_other() {
        let mut state = ControlState::default();
        let session = SessionRecord {
            id: "s".to_owned(),
            path: "Untitled.ipynb".to_owned(),
            name: "Untitled.ipynb".to_owned(),
            kind: "notebook".to_owned(),
            kernel: KernelId::random(),
        };
        state.sessions.insert("s".to_owned(), session.clone());
        let (path, name) = (Some("plans/a.ipynb".to_owned()), Some("a.ipynb".to_owned()));
        let changes = [
            SessionChange {
                path: path.clone(),
                ..SessionChange::default()
            },
            SessionChange {
                name: name.clone(),
                ..SessionChange::default()
            },
        ];
        for change in changes {
            assert!(!change.is_in(&state.sessions["s"]));
            let id = "s".to_owned();
            assert_eq!(
                state.apply(Command::ChangeSession {
                    id,
                    change: change.clone()
                }),
                Outcome::Done
            );
            assert!(change.is_in(&state.sessions["s"]));
        }
        let changed = &state.sessions["s"];
        assert_eq!(
            (Some(&changed.path), Some(&changed.name)),
            (path.as_ref(), name.as_ref())
        );
        assert_eq!((&changed.kind, changed.kernel), (&session.kind, session.kernel));

        let elsewhere = SessionChange {
            kernel: Some(KernelId::random()),
            ..SessionChange::default()
        };
        assert!(matches!(state.change_session("s", elsewhere), Outcome::Refused(_)));
        assert!(matches!(
            state.change_session("none", SessionChange::default()),
            Outcome::Refused(_)
        ));
    }
}
