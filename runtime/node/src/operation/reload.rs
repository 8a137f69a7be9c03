//! Reads the configuration, the certificates and the secrets again at SIGHUP. A mistake in any of them changes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use nbos_control::ControlHandle;
use nbos_gateway::Reloader;
use nbos_mesh::Mesh;
use nbos_protocol::internal::ErrorCode;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::Mutex;

use super::Operation;
use crate::config::{Config, Ports, Source};
use crate::secrets::{Clients, Secret, Secrets};
use crate::state_dir::StateDir;

/// The pause between two looks at a watched file.
const WATCH_EVERY: Duration = Duration::from_secs(5);

/// The wish that a node read its files again, and where its configuration comes from.
#[derive(Clone, Debug)]
pub struct Reload {
    signals: Arc<Mutex<Signal>>,
    source: Source,
    environment: BTreeMap<String, String>,
}

/// A running node, as far as a reload changes it.
#[derive(Clone)]
pub(crate) struct Reloading {
    pub(crate) reload: Reload,
    pub(crate) operation: Operation,
    pub(crate) state: StateDir,
    /// The seed with which the node's kernels run.
    pub(crate) hash_seed: u32,
    pub(crate) mesh: Mesh,
    pub(crate) control: ControlHandle,
    pub(crate) gateway: Option<Reloader>,
}

impl Reload {
    /// From now on SIGHUP does not end the process. The arguments are those of [`load`](crate::config::load). Must be called inside a tokio runtime.
    pub fn on_sighup(source: Source, environment: BTreeMap<String, String>) -> std::io::Result<Self> {
        Ok(Self {
            signals: Arc::new(Mutex::new(signal(SignalKind::hangup())?)),
            source,
            environment,
        })
    }

    /// Returns when a watched file differs from `seen`. Kubernetes replaces the file of a ConfigMap, and sends no signal.
    async fn file_changes(&self, seen: &mut Option<Vec<u8>>) {
        let is_watched = self.environment.get("NBOS_WATCH_CONFIG").is_some_and(|it| it == "true");
        let (Source::File(path), true) = (&self.source, is_watched) else {
            return std::future::pending().await;
        };
        loop {
            tokio::time::sleep(nbos_supervision::until_next(WATCH_EVERY)).await;
            let now = tokio::fs::read(path).await.ok();
            if std::mem::replace(seen, now) != *seen {
                return;
            }
        }
    }
}

impl Reloading {
    pub(crate) async fn run(self) {
        let mut signals = self.reload.signals.lock().await;
        // The first look counts as a change, because the file may have changed while the node started.
        let mut seen = None;
        loop {
            tokio::select! {
                Some(()) = signals.recv() => {}
                () = self.reload.file_changes(&mut seen) => {}
            }
            let node = self.clone();
            let outcome = tokio::task::spawn_blocking(move || node.reload()).await;
            match outcome.unwrap_or_else(|panic| Err(panic.into())) {
                Ok(()) => tracing::info!("files read again"),
                Err(error) => {
                    let (code, error) = (ErrorCode::NotReloaded, format!("{error:#}"));
                    tracing::error!(%code, error, "files not read again, the node goes on as before");
                }
            }
        }
    }

    fn reload(&self) -> anyhow::Result<()> {
        let mut config = Config::load(&self.reload.source, &self.reload.environment, Ports::AsWritten)?;
        let started = &*self.operation.config;
        let clients = self.gateway.as_ref().map_or(Clients::None, |_| Clients::Served);
        let (secrets, next) = (Secrets::shared(&self.state, clients)?, Secrets::next_mesh(&self.state)?);
        if next
            .iter()
            .chain([&secrets.mesh])
            .any(|it| it.hash_seed() != self.hash_seed)
        {
            anyhow::bail!("the new mesh secret would change `hash()` in sessions; make it with `nbos next-secret`");
        }
        if self.gateway.is_some() {
            secrets.check_token(started)?;
            // The mesh changes first, and must not change if the gateway cannot.
            started.gateway.certificate().transpose()?;
        }
        self.mesh.reload_tls()?;
        if let Some(gateway) = &self.gateway {
            gateway.reload(secrets.token.expose(), config.users.options.clone())?;
        }
        set_mesh_secrets(&self.mesh, started, &secrets.mesh, next.as_ref());

        // A host that scaling added is in no file.
        if config.node(self.mesh.local().as_str()).is_none() {
            config.nodes.clone_from(&started.nodes);
        }
        let rules = config.rules();
        let previous = self.operation.reloaded.send_replace(config.clone());
        let set_by_command = self.operation.rules(self.control.watch()).overrides().parts();
        let warn = |parts: Vec<&str>, what: &str| {
            if !parts.is_empty() {
                tracing::warn!(parts = parts.join(", "), "{what}");
            }
        };
        warn(
            started.need_restart(&config),
            "changes of the file count only after a restart",
        );
        warn(
            previous.without_effect(&config, &set_by_command),
            "changes of the file do not count, because `nbos settings` has set these parts",
        );
        if let Some(warning) = rules.warning() {
            tracing::warn!("{warning}");
        }
        self.operation
            .certificates
            .send_replace(super::certificates::read(started));
        self.operation.file.send_replace(rules);
        Ok(())
    }
}

/// Gives the mesh its secret, and the next one while that is being changed.
pub(crate) fn set_mesh_secrets(mesh: &Mesh, config: &Config, secret: &Secret, next: Option<&Secret>) {
    let name = &config.cluster.name;
    mesh.set_secrets(secret.of_mesh(name), next.map(|next| next.of_mesh(name)));
}
