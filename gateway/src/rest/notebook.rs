//! Which notebook a kernel runs, for people who look for theirs. Pure.

use nbos_control::{ControlState, KernelRecord};
use nbos_protocol::admin::Notebook;

/// jupyter_server tells a kernel so which file it was started for. It keeps sessions itself, so a gateway behind it hears of notebooks
/// in this way alone, and only with `--GatewayClient.allowed_envs=JPY_SESSION_NAME`.
pub(super) const SESSION_NAME: &str = "JPY_SESSION_NAME";

/// The kernel's session here says it best: it changes when the notebook is renamed.
pub(super) fn of(record: &KernelRecord, state: &ControlState) -> Option<Notebook> {
    let session = state
        .sessions
        .values()
        .find(|session| session.kernel == record.id && state.owner_of(session) == record.spec.owner());
    let (path, name) = match session {
        Some(session) => (&session.path, session.name.as_str()),
        None => (record.spec.env.get(SESSION_NAME)?, ""),
    };
    let file = path.rsplit(['/', '\\']).next().unwrap_or_default();
    Some(Notebook {
        path: path.clone(),
        name: if name.is_empty() { file } else { name }.to_owned(),
    })
}
