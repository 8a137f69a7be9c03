//! The shell of a user's terminal, which is isolated as that user's cells are. `shell.py` owns the pseudo-terminal.

use std::ffi::OsString;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use nbos_lab::internal::{UserShell, UserTerminals};
use nbos_protocol::internal::Specification;
use nbos_python::{Enclosure, Owner, ProcessDir, Program};

use super::UserServers;
use super::process::{SOCKET, listening};

const RELAY: &str = include_str!("shell.py");

/// A shell has this long to write its history, and an editor to keep its changes.
const ENDS_WITHIN: Duration = Duration::from_secs(2);

impl UserServers {
    pub(crate) fn terminals(&self) -> UserTerminals {
        match self.options.as_ref().and_then(|it| it.shim.as_ref()) {
            Some(_) => UserTerminals::Allowed,
            None => UserTerminals::Refused,
        }
    }

    /// Starts a shell in `dir` with the packages of `project`. `spec` says whose it is, as for a kernel.
    pub(crate) async fn shell(
        &self,
        spec: &Specification,
        home: &Path,
        dir: &Path,
        project: &Path,
    ) -> Result<UserShell, String> {
        let allowed = self.options.as_ref().and_then(|it| Some((it, it.shim.as_ref()?)));
        let (options, shim) = allowed.ok_or("users have no terminals here")?;
        let (kernels, owner) = (
            &options.kernels,
            Owner::of_spec(spec, Some(home)).with_folders(&options.folders, spec),
        );
        let environment = kernels.environments_of(&owner).map(|all| all.of_project(project, None));
        let enclosure = if kernels.is_isolated() {
            let mut enclosure = Enclosure::new(kernels, &owner, &options.sockets)?;
            enclosure.show_program(&options.interpreter);
            enclosure.show_shim(shim);
            Some(Arc::new(enclosure))
        } else if options.closed.is_some() {
            return Err("this gateway keeps users' code from its secrets, so a shell needs [kernel] isolation".into());
        } else {
            environment
                .iter()
                .for_each(|it| nbos_python::note_use(it, SystemTime::now()));
            None
        };
        let own = ProcessDir::create(&options.sockets, enclosure.as_ref()).map_err(|error| error.to_string())?;
        let mut argv: Vec<OsString> = vec![options.interpreter.clone().into(), "-c".into(), RELAY.into()];
        argv.extend([shim.clone(), own.path(SOCKET), environment.unwrap_or_default()].map(OsString::from));
        let variables = kernels.env.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let variables = variables.chain([("TERM", "xterm-256color"), ("CUDA_VISIBLE_DEVICES", "")]);
        let program = Program {
            argv,
            env: variables.map(|(name, value)| (name.into(), value.into())).collect(),
            cwd: Some(dir.to_owned()),
            store_has_credentials: kernels.store_has_credentials,
        };
        let (mut process, stream) = Box::pin(listening(options, program, &own, enclosure.as_ref())).await?;
        let guard = options.guard.clone();
        let end = Box::pin(async move {
            let pid = process.id();
            let _ = tokio::time::timeout(ENDS_WITHIN, process.wait()).await;
            process.end().await;
            guard.forget(pid).await;
            drop((own, enclosure));
        });
        Ok(UserShell { stream, end })
    }
}
