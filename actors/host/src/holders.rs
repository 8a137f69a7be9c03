//! What the control state knows of the kernels that hold GPUs.

use std::sync::Arc;

use nbos_control::ControlHandle;
use nbos_kernel::{Holder, Holders};

/// Names kernels by their users and notebooks, for cells that wait for their GPUs.
pub fn holders(control: ControlHandle) -> Holders {
    Arc::new(move |kernel| {
        let view = control.view();
        let spec = view.spec_of(view.kernels.get(&kernel)?);
        // A session follows the notebook when it is renamed. A jupyter_server in front of the gateway keeps its sessions itself.
        let session = view
            .sessions
            .values()
            .find(|session| session.kernel == kernel && session.kind != "console");
        let notebook = session
            .map(|session| &session.path)
            .or_else(|| spec.env.get("JPY_SESSION_NAME"));
        Some(Holder {
            user: spec.user().to_owned(),
            notebook: notebook.cloned(),
        })
    })
}
