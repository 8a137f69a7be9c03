//! The way of a new machine into a cluster. Afterwards its state directory has all that its node needs.

use std::fs;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nbos_control::{Applicant, JoinKey};
use nbos_mesh::{Address, Guest};
use nbos_protocol::internal::{Coded, ErrorCode};
use nbos_protocol::{GpuOptions, Refusal};
use tokio::time::{Instant, sleep, timeout};
use toml::{Table, Value};

use super::copy;
use super::welcome::{ADMIT_WITHIN, Application, SECRETS, Welcome};
use crate::config::{Config, Ports, Role};
use crate::state_dir::{StateDir, write_private};

/// The mesh port of a node that names none.
const MESH_PORT: u16 = 7601;

/// A join is tried for this long, which hides the restart of the node that it asks.
const PATIENCE: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(300);

/// One exchange takes at most this long: the node's wait for the control nodes, and as much again.
const ANSWER_WITHIN: Duration = ADMIT_WITHIN.saturating_mul(2);

/// A welcome has a configuration and a roster.
const MAX_WELCOME: usize = 4 << 20;

/// A machine's wish to join. The fields are keys of its `[[node]]` table.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Joining {
    pub name: String,
    pub roles: Vec<String>,
    /// Without it, the node is reached at the address from which it asks.
    pub mesh: Option<Address>,
    pub listen: Option<SocketAddr>,
    pub gateway: Option<String>,
    pub gpus: Option<GpuOptions>,
}

/// The configuration of a node that has joined with this state directory.
pub fn joined_config(state: &Path, name: &str) -> Option<PathBuf> {
    Some(config_file(state, name)).filter(|file| file.is_file())
}

impl Joining {
    /// Joins the cluster of the node whose mesh is at `address`. A join that was cut off at any step can be repeated with the same token.
    ///
    /// # Errors
    /// `NB0221` to `NB0224` from the cluster, `NB0228`, and those of a configuration.
    pub async fn join(&self, address: &Address, token: &str, state: &StateDir) -> anyhow::Result<()> {
        let mut nodes = fs::read_dir(state.root().join("nodes")).into_iter().flatten().flatten();
        if let Some(other) = nodes.find(|node| node.path().join("consensus").exists()) {
            let why = format!(
                "{} has the state of a node already; join with an empty --state-dir",
                other.path().display()
            );
            return Err(ErrorCode::JoinFailed.refusal(why).into());
        }
        let (key, deadline) = (JoinKey::of(token), Instant::now() + PATIENCE);
        loop {
            let attempt = timeout(ANSWER_WITHIN, Box::pin(self.ask(address, &key, state))).await;
            let error = match attempt {
                Ok(Ok(outcome)) => return outcome,
                Ok(Err(error)) => error,
                Err(late) => late.into(),
            };
            if Instant::now() >= deadline {
                let why =
                    format!("no node of a cluster has answered at {address}, which has to be a mesh address: {error}");
                return Err(ErrorCode::JoinFailed.refusal(why).into());
            }
            sleep(PAUSE).await;
        }
    }

    /// The outer error may pass, and the inner one is final.
    async fn ask(&self, address: &Address, key: &JoinKey, state: &StateDir) -> io::Result<anyhow::Result<()>> {
        let mut guest = Guest::visit(address).await?;
        let port = self.listen.map_or(MESH_PORT, |listen| listen.port());
        let own = SocketAddr::new(guest.local_ip(), port);
        let mesh = self.mesh.clone().unwrap_or_else(|| own.into());
        let node = self.node_table(&mesh);
        let applicant = match self.applicant(&node, mesh, state) {
            Ok(applicant) => applicant,
            Err(error) => return Ok(Err(error)),
        };
        let session = guest.session()?;
        let proof = key.applicants_proof(&session);
        let application = serde_json::to_vec(&Application { applicant, proof })?;
        guest.send(&application).await?;
        let answer: Result<Welcome, Refusal> = serde_json::from_slice(&guest.receive(MAX_WELCOME).await?)?;
        match answer {
            Ok(welcome) if welcome.proof.matches(&key.clusters_proof(&session)) => {
                Ok(self.keep(&welcome, &node, state))
            }
            Ok(_) => {
                let why = format!("the program at {address} does not know the join token, so it is not the cluster");
                Ok(Err(ErrorCode::JoinFailed.refusal(why).into()))
            }
            Err(refusal) if refusal.has_code(ErrorCode::NoControlNode) => Err(io::Error::other(refusal.message)),
            Err(mut refusal) => {
                // The other end has proved nothing, so its text must not steer the terminal.
                refusal.message.retain(|letter| !letter.is_control());
                Ok(Err(refusal.into()))
            }
        }
    }

    /// Checks that this node could run before it uses a token up.
    fn applicant(&self, node: &str, mesh: Address, state: &StateDir) -> anyhow::Result<Applicant> {
        let config = Config::of_text("the command line", node, Ports::AsWritten)?;
        let table = config.node_called(&self.name)?;
        for address in [Some(table.listens_on()), table.gateway].into_iter().flatten() {
            let unusable = |error| ErrorCode::PortUnusable.refusal(format!("cannot listen on {address}: {error}"));
            TcpListener::bind(address).map_err(unusable)?;
        }
        let file = state.node_dir(&self.name)?.join("join-attempt");
        let attempt = match fs::read_to_string(&file) {
            Ok(attempt) => attempt,
            Err(_) => {
                let attempt = crate::secrets::generate()?;
                write_private(&file, attempt.as_bytes())?;
                attempt
            }
        };
        let mut applicant = Applicant::new(self.name.as_str().into(), mesh, attempt);
        applicant.is_control = table.has(Role::Control);
        (applicant.is_host, applicant.is_gateway) = (table.has(Role::Host), table.has(Role::Gateway));
        Ok(applicant)
    }

    /// The configuration is written last, because it says that the join is complete.
    fn keep(&self, welcome: &Welcome, node: &str, state: &StateDir) -> anyhow::Result<()> {
        for name in SECRETS {
            if let Some(secret) = welcome.secrets.get(name) {
                write_private(&state.secret_file(name)?, secret.as_bytes())?;
            }
        }
        write_private(&state.node_dir(&self.name)?.join(copy::FILE), welcome.roster.as_bytes())?;
        let config = format!("{}\n{node}", welcome.tables);
        Ok(write_private(
            &config_file(state.root(), &self.name),
            config.as_bytes(),
        )?)
    }

    fn node_table(&self, mesh: &Address) -> String {
        let one = |key: &str, value: Value| Table::from_iter([(key.to_owned(), value)]);
        let gpus = self.gpus.map(|gpus| match gpus {
            GpuOptions::Simulated(count) => one("simulated", count.into()),
            GpuOptions::Nvml => one("nvml", true.into()),
        });
        let keys: [(&str, Option<Value>); 7] = [
            ("name", Some(self.name.as_str().into())),
            ("roles", Some(self.roles.clone().into())),
            ("mesh", Some(mesh.to_string().into())),
            ("listen", self.listen.map(|listen| listen.to_string().into())),
            ("gateway", self.gateway.as_deref().map(Value::from)),
            ("gpus", gpus.map(Value::from)),
            ("joined", Some(true.into())),
        ];
        let given = keys
            .into_iter()
            .filter_map(|(key, value)| Some((key.to_owned(), value?)));
        one("node", vec![Table::from_iter(given)].into()).to_string()
    }
}

fn config_file(state: &Path, name: &str) -> PathBuf {
    state.join("nodes").join(name).join("cluster.toml")
}
