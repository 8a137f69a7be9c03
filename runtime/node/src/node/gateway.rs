//! The part of a node with the role `gateway`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use nbos_control::ControlHandle;
use nbos_files::Files;
use nbos_gateway::UserServerOptions;
use nbos_gateway::internal::GatewayPlan;
use nbos_mesh::Mesh;
use nbos_python::Guard;

use super::{Boot, NodePaths};
use crate::config::Role;
use crate::state_dir::StateDir;

impl Boot<'_> {
    /// What front ends offer besides the cluster's own Python.
    fn kernelspecs(&self) -> BTreeMap<String, String> {
        let tables = self.config.environments.iter();
        tables
            .map(|(name, table)| (name.clone(), table.options.shown_as(name)))
            .collect()
    }

    /// ipykernel installs them beside the interpreter's `bin`.
    fn logos(&self) -> Option<PathBuf> {
        Some(self.prefix()?.join("share/jupyter/kernels/python3")).filter(|dir| dir.is_dir())
    }

    fn user_servers(&self, guard: Guard) -> UserServerOptions {
        let python = self.paths.python.clone();
        let interpreter = python.interpreter.clone();
        let packages = move || crate::python::server::fetch(&python).map_err(|error| error.to_string());
        let options = UserServerOptions::new(
            interpreter,
            Arc::new(packages),
            self.kernels(),
            self.sockets.to_owned(),
            guard,
        );
        let (gateway, login) = (&self.config.gateway, self.config.login.as_ref());
        let options = options.with_terminals(gateway.user_terminals.then(|| self.paths.python.shim_path.clone()));
        if !gateway.confine_servers.unwrap_or_else(|| !self.table.has(Role::Host)) {
            return options;
        }
        let mut closed = state_of(self.paths);
        closed.push(self.sockets.to_owned());
        closed.extend(gateway.options.tls.iter().map(|tls| tls.key.clone()));
        closed.extend(self.config.mesh.options.tls.iter().map(|tls| tls.key.clone()));
        closed.extend(login.and_then(|login| login.client_secret_file.clone()));
        options.confined(closed)
    }

    pub(super) async fn gateway(
        &self,
        listen: std::net::SocketAddr,
        mesh: &Mesh,
        control: &ControlHandle,
        files: Option<Files>,
        guard: Guard,
    ) -> anyhow::Result<nbos_gateway::GatewayHandle> {
        let kernel = &self.config.kernel.options;
        let base_url = self.config.gateway.base_url.as_deref().unwrap_or_default();
        let mut backed_up = vec![("projects", self.paths.projects())];
        // Packages that travel between hosts are in the sessions and in the index of files.
        if files.is_none() {
            backed_up.push(("environments", self.paths.state().join("environments")));
        }
        let plan = GatewayPlan {
            listen,
            token: self.secrets.token.expose().to_owned(),
            options: nbos_gateway::Options {
                kernelspecs: self.kernelspecs(),
                logos: self.logos(),
                ..self.config.gateway.options.clone()
            },
            lab: crate::python::lab::files(&self.paths.python),
            users: Arc::new(self.config.users.options.clone()),
            disk_reserve: if kernel.is_isolated() { kernel.disk_reserve } else { 0 },
            accounts: self.accounts(mesh),
            audit: self.config.audit.options,
            audit_file: self.paths.dir.join("audit.log"),
            closed: state_of(self.paths),
            files,
            kernel_defaults: self.config.kernel_defaults(),
            authenticators: self.plugins.authenticators.clone(),
            backed_up,
            shared: self.shared_folders(control)?,
            rules: self.rules(control),
            shell_wrapper: crate::python::terminal::wrapper(&self.paths.python, &self.kernels()),
            base_url: base_url.parse().map_err(anyhow::Error::msg)?,
            allow_hidden: self.config.gateway.allow_hidden,
            login: self.config.login.clone(),
            user_servers: Some(self.user_servers(guard)),
        };
        Ok(plan.start(mesh.clone(), control.clone(), self.root).await?)
    }
}

/// What no client may read through a gateway: the state directory, and its parts where people keep other things in it too.
fn state_of(paths: &NodePaths) -> Vec<PathBuf> {
    let own = [paths.dir.clone(), paths.projects()].into_iter();
    let parts = StateDir::parts(paths.state());
    own.chain(parts.into_iter().filter(|_| paths.state() != paths.dir))
        .collect()
}
