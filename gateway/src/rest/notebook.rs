//! Which notebook a kernel runs, for people who look for theirs. Pure.

use std::collections::BTreeMap;

use nbos_control::{ControlState, KernelRecord, SessionRecord};
use nbos_protocol::KernelId;
use nbos_protocol::admin::Notebook;

/// jupyter_server tells a kernel so which file it was started for. It keeps sessions itself, so a gateway behind it hears of notebooks
/// in this way alone, and only with `--GatewayClient.allowed_envs=JPY_SESSION_NAME`.
pub(crate) const SESSION_NAME: &str = "JPY_SESSION_NAME";

/// The sessions in which owners run their kernels.
pub(crate) struct Index<'a>(BTreeMap<KernelId, &'a SessionRecord>);

impl<'a> Index<'a> {
    pub(crate) fn of(state: &'a ControlState) -> Self {
        let is_owners = |session: &&SessionRecord| {
            let kernel = state.kernels.get(&session.kernel);
            kernel.is_some_and(|kernel| kernel.spec.owner() == state.owner_of(session))
        };
        // Of several sessions, the first by its id counts.
        let sessions = state.sessions.values().rev().filter(is_owners);
        Self(sessions.map(|session| (session.kernel, session)).collect())
    }

    /// The kernel's session here says it best: it changes when the notebook is renamed.
    pub(crate) fn get(&self, record: &KernelRecord) -> Option<Notebook> {
        let (path, name) = match self.0.get(&record.id) {
            Some(session) => (&session.path, session.name.as_str()),
            None => (record.spec.env.get(SESSION_NAME)?, ""),
        };
        let file = path.rsplit(['/', '\\']).next().unwrap_or_default();
        Some(Notebook {
            path: path.clone(),
            name: if name.is_empty() { file } else { name }.to_owned(),
        })
    }
}
