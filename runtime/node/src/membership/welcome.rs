//! Answers machines that want to join. One that proves a join token gets the cluster's secrets, configuration and roster.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use nbos_control::{Applicant, ControlHandle, JoinProof, MemberChange};
use nbos_mesh::{Guest, Mesh};
use nbos_protocol::Refusal;
use nbos_protocol::internal::{Coded, ErrorCode};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use toml::{Table, Value};

use crate::config::Config;
use crate::secrets::Secrets;

/// Guests that are served at once. None of them has proved anything yet.
const AT_ONCE: usize = 8;

/// An application has two names and a few numbers.
const MAX_APPLICATION: usize = 2_048;

/// A guest sends its application at once, and reads the answer at once.
const GUEST_WITHIN: Duration = Duration::from_secs(3);

/// The longest wait for the control nodes. It hides an election.
pub(super) const ADMIT_WITHIN: Duration = Duration::from_secs(8);

/// The guest's one message, in JSON.
#[derive(Serialize, Deserialize)]
pub(super) struct Application {
    pub(super) applicant: Applicant,
    pub(super) proof: JoinProof,
}

/// The answer is this or a [`Refusal`], as a `Result` in JSON.
#[derive(Serialize, Deserialize)]
pub(super) struct Welcome {
    pub(super) proof: JoinProof,
    /// The files of `secrets/`.
    pub(super) secrets: BTreeMap<String, String>,
    /// `cluster.toml` without any `[[node]]`.
    pub(super) tables: String,
    pub(super) roster: String,
}

/// Everything that a node needs to answer guests.
#[derive(Clone)]
pub(crate) struct Reception {
    pub(crate) mesh: Mesh,
    pub(crate) control: ControlHandle,
    pub(crate) tables: String,
    /// The secrets with which this node started.
    pub(crate) secrets: Secrets,
    /// The directory that has newer ones after a rotation.
    pub(crate) secrets_dir: PathBuf,
}

impl Reception {
    /// The configuration for a new node. Keys whose default depends on the other nodes get their values here.
    pub(crate) fn tables(config: &Config, takes_files: bool) -> String {
        let mut tables: Table = config.text.parse().unwrap_or_default();
        tables.remove("node");
        let mut set = |table: &str, key: &str, value: Value| {
            if let Value::Table(table) = tables.entry(table).or_insert_with(|| Table::new().into()) {
                table.insert(key.to_owned(), value);
            }
        };
        set("cluster", "name", config.cluster.name.as_str().into());
        set("cluster", "replicas", (config.cluster.replicas as i64).into());
        set("kernel", "take_files", takes_files.into());
        let gpus = config.kernel_defaults().gpus;
        if gpus > 0 {
            set("kernel", "gpus", gpus.into());
        }
        tables.to_string()
    }

    pub(crate) async fn serve(self) {
        let mut guests = self.mesh.guests();
        let guests = stream::poll_fn(move |context| guests.poll_recv(context));
        guests.for_each_concurrent(AT_ONCE, |guest| self.attend(guest)).await;
    }

    async fn attend(&self, guest: Guest) {
        if let Err(error) = Box::pin(self.answer(guest)).await {
            tracing::debug!(%error, "a guest has gone without an answer");
        }
    }

    async fn answer(&self, mut guest: Guest) -> io::Result<()> {
        let application = timeout(GUEST_WITHIN, guest.receive(MAX_APPLICATION)).await??;
        let application: Application = serde_json::from_slice(&application)?;
        let name = application.applicant.name.clone();
        let answer = self.admit(application, guest.session()?).await;
        match &answer {
            Ok(_) => tracing::info!(node = %name, "node has joined"),
            Err(refusal) => tracing::warn!(node = ?name.as_str(), %refusal, "node may not join"),
        }
        let answer = serde_json::to_vec(&answer)?;
        timeout(GUEST_WITHIN, guest.send(&answer)).await?
    }

    async fn admit(&self, application: Application, session: Vec<u8>) -> Result<Welcome, Refusal> {
        let Application { applicant, proof } = application;
        let mut secrets = self.secrets().await;
        if !applicant.is_gateway {
            secrets.remove("token");
        } else if !secrets.contains_key("token") {
            let why =
                "a gateway needs the clients' token, which this node lacks; join at a node with the role `gateway`";
            return Err(ErrorCode::MemberNotAdded.refusal(why));
        }
        let change = MemberChange::Admit {
            applicant,
            proof: proof.clone(),
            session: session.clone(),
        };
        let roster = self.control.change_members(change, ADMIT_WITHIN).await;
        let roster = roster.map_err(|error| error.refusal())?;
        Ok(Welcome {
            proof: roster.key_for(&proof, &session)?.clusters_proof(&session),
            secrets,
            tables: self.tables.clone(),
            roster: roster.to_json(),
        })
    }

    async fn secrets(&self) -> BTreeMap<String, String> {
        let mut secrets = BTreeMap::new();
        let (mesh, token) = (self.secrets.mesh.expose(), self.secrets.token.expose());
        for (name, at_start) in SECRETS.into_iter().zip([mesh, "", token]) {
            let file = self.secrets_dir.join(name);
            let kept = tokio::task::spawn_blocking(move || std::fs::read_to_string(file).ok()).await;
            let text = kept.ok().flatten().unwrap_or_else(|| at_start.to_owned());
            if !text.trim().is_empty() {
                secrets.insert(name.to_owned(), text);
            }
        }
        secrets
    }
}

/// The files of `secrets/` that a new node may get.
pub(super) const SECRETS: [&str; 3] = ["mesh", "mesh.next", "token"];
