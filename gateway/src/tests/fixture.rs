//! One gateway for all tests of a process (a process has one mesh), and the replicas that play opposite it.

use std::collections::BTreeMap;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use nbos_control::{Command, ControlHandle, ControlState, SessionRecord};
use nbos_mesh::codec::to_bytes;
use nbos_mesh::{Delivery, Mesh, MeshOptions, NodeName, Secret, codec};
use nbos_protocol::{
    CellOutput, Channel, Cursor, Epoch, EventBody, ExecutionState, GATEWAY_PATH, JupyterMessage, KernelEvent, KernelId,
    KernelSpec, ReplicaReply, ReplicaRequest, replica_path,
};
use nbos_supervision::{Supervisor, SupervisorHandle, Tree};
use parking_lot::Mutex;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use serde_json::json;
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::sync::watch;

use super::authenticator::Badges;
use crate::{Gateway, GatewayExtras, GatewayHandle, GatewayOptions, LabFiles, Options};

pub(super) const TOKEN: &str = "0123456789abcdef";
pub(super) const MAX_MESSAGE: usize = 1024 * 1024;
pub(super) const MAX_CONTENTS: usize = 64 * 1024;

pub(super) struct Fixture {
    runtime: Runtime,
    mesh: Mesh,
    control: watch::Sender<Arc<ControlState>>,
    gateway: GatewayHandle,
    root: SupervisorHandle,
    _lab: TempDir,
    notebooks: TempDir,
}

/// Runs a test on the shared gateway's runtime.
pub(super) fn run<F: Future<Output = ()>>(test: impl FnOnce(&'static Fixture) -> F) {
    static FIXTURE: OnceLock<Fixture> = OnceLock::new();
    let fixture = FIXTURE.get_or_init(Fixture::start);
    let limited = async { tokio::time::timeout(Duration::from_secs(20), test(fixture)).await };
    fixture.runtime.block_on(limited).expect("the test ends in time");
}

impl Fixture {
    fn start() -> Self {
        let runtime = Runtime::new().unwrap();
        let lab = lab();
        let notebooks = tempfile::tempdir().unwrap();
        let (mesh, control, gateway, root) = runtime.block_on(async {
            let tree = Tree::new("n1");
            let root = Supervisor::start(&tree, None, "", nbos_supervision::Options::one_for_one())
                .await
                .unwrap();
            let options = MeshOptions {
                local: NodeName::from("n1"),
                listen: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
                peers: [].into(),
                secret: Secret::new(*b"a secret of the tests, 32 bytes!"),
                options: nbos_mesh::Options::default(),
            };
            let mesh = Mesh::start(options, &tree, &root).await.unwrap();
            let mut state = ControlState::default();
            state.apply(Command::RegisterHost {
                host: NodeName::from("n1"),
                incarnation: mesh.incarnation().0,
                gpus: 4,
            });
            let (control, view) = watch::channel(Arc::new(state));
            let handle = ControlHandle::local(mesh.clone(), Vec::new(), view);
            let options = GatewayOptions {
                listen: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
                token: TOKEN.to_owned(),
                options: Options {
                    max_message_bytes: MAX_MESSAGE,
                    max_body_bytes: 4_096,
                    notebooks: Some(notebooks.path().to_path_buf()),
                    max_contents_bytes: MAX_CONTENTS,
                    trash: false,
                    terminals: true,
                    ..Options::default()
                },
                lab: LabFiles {
                    places: vec![lab.path().join("none"), lab.path().to_owned()],
                    marker: "complete",
                    prefix: Some(lab.path().to_owned()),
                    extensions: vec![lab.path().join("extensions")],
                },
                disk_reserve: 0,
                closed: vec![fs::canonicalize(notebooks.path()).unwrap().join("state")],
                files: None,
                users: Arc::default(),
                accounts: nbos_accounts::Accounts::new(mesh.clone(), Vec::new()),
                prices: crate::Prices::default(),
                audit: crate::AuditOptions::default(),
                audit_file: lab.path().join("audit.log"),
            };
            let mut extras = GatewayExtras::default();
            extras.authenticators.push(Arc::new(Badges));
            let gateway = Gateway::start_with(options, extras, mesh.clone(), handle, &root)
                .await
                .unwrap();
            (mesh, control, gateway, root)
        });
        Self {
            runtime,
            mesh,
            control,
            gateway,
            root,
            _lab: lab,
            notebooks,
        }
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.gateway.address()
    }

    /// The directory that the gateway serves.
    pub(super) fn notebooks(&self) -> &Path {
        self.notebooks.path()
    }

    /// What the control group would have committed.
    pub(super) fn commit(&self, command: Command) {
        self.control.send_modify(|state| {
            Arc::make_mut(state).apply(command);
        });
    }

    /// The kernel's replica has moved to this host.
    pub(super) fn place(&self, kernel: KernelId, host: &str) {
        self.control.send_modify(|state| {
            Arc::make_mut(state).kernels.get_mut(&kernel).unwrap().replicas[0].host = NodeName::from(host);
        });
    }

    /// A kernel with one replica, on this node, that does what [`Replica`] does.
    pub(super) async fn kernel(&self) -> (KernelId, Arc<Mutex<Script>>) {
        self.kernel_of(KernelSpec::ADMIN).await
    }

    pub(super) async fn kernel_of(&self, owner: &str) -> (KernelId, Arc<Mutex<Script>>) {
        self.kernel_with([(KernelSpec::OWNER.to_owned(), owner.to_owned())].into())
            .await
    }

    pub(super) async fn kernel_with(&self, env: BTreeMap<String, String>) -> (KernelId, Arc<Mutex<Script>>) {
        let id = KernelId::random();
        let spec = KernelSpec {
            name: "python3".to_owned(),
            env,
            ..KernelSpec::default()
        };
        self.commit(Command::CreateKernel {
            id,
            spec,
            hosts: vec![NodeName::from("n1")],
            at_us: 1,
        });
        let script = Arc::<Mutex<Script>>::default();
        let replica = Replica {
            kernel: id,
            mesh: self.mesh.clone(),
            script: Arc::clone(&script),
            last: Mutex::new(0),
        };
        let (actor, _) = Actor::spawn_linked(None, replica, (), self.root.cell()).await.unwrap();
        self.mesh.register(&replica_path(id), actor.get_derived());
        (id, script)
    }

    pub(super) fn session(&self, kernel: KernelId, path: &str) -> String {
        let id = KernelId::random().to_string();
        let (name, kind) = (String::new(), "notebook".to_owned());
        let session = SessionRecord {
            id: id.clone(),
            path: path.to_owned(),
            name,
            kind,
            kernel,
        };
        self.commit(Command::PutSession { session });
        id
    }
}

/// What there is of JupyterLab on a machine, in small.
fn lab() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let files = [
        (
            "static/index.html",
            r#"<script src="{{page_config.fullStaticUrl}}/main.1a.js?v=1a"></script>"#,
        ),
        ("static/package.json", r#"{"name": "top", "version": "4.7.0"}"#),
        ("static/main.1a.js", "plain"),
        ("static/main.1a.js.gz", "compressed"),
        (
            "schemas/@lab/app/themes.json",
            r#"{"title": "Theme", "properties": {}}"#,
        ),
        (
            "schemas/@lab/app/package.json.orig",
            r#"{"name": "@lab/app", "version": "4.7.1"}"#,
        ),
        ("themes/@lab/light/index.css", "of lab"),
        (
            "extensions/@some/widgets/package.json",
            r#"{"name": "@some/widgets", "jupyterlab": {"_build": {"load": "static/entry.js", "extension": "./extension"}}}"#,
        ),
        ("extensions/@some/widgets/static/entry.js", "widgets"),
        ("extensions/@some/widgets/schemas/@some/widgets/plugin.json", "{}"),
        ("extensions/not-built/package.json", r#"{"name": "not-built"}"#),
        ("complete", "yes"),
    ];
    for (name, text) in files {
        let file = dir.path().join(name);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, text).unwrap();
    }
    dir
}

/// How a replica is to misbehave, and what it was asked.
#[derive(Default)]
pub(super) struct Script {
    /// Answers to the next `Submit`s instead of taking them.
    pub(super) refusals: Vec<ReplicaReply>,
    pub(super) received: Vec<JupyterMessage>,
    pub(super) restarts: u32,
}

/// Answers every execute request with one output, a reply and `idle`; everything else with a reply.
struct Replica {
    kernel: KernelId,
    mesh: Mesh,
    script: Arc<Mutex<Script>>,
    last: Mutex<u64>,
}

pub(super) struct Asked(Delivery);

impl ractor::Message for Asked {}

impl From<Delivery> for Asked {
    fn from(delivery: Delivery) -> Self {
        Self(delivery)
    }
}

impl TryFrom<Asked> for Delivery {
    type Error = ();

    fn try_from(asked: Asked) -> Result<Self, ()> {
        Ok(asked.0)
    }
}

impl Actor for Replica {
    type Msg = Asked;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Asked>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle(&self, _: ActorRef<Asked>, Asked(delivery): Asked, (): &mut ()) -> Result<(), ActorProcessingErr> {
        let Ok(request) = codec::decode::<ReplicaRequest>(&delivery.body) else {
            codec::decode::<(u32, nbos_protocol::SessionRequest)>(&delivery.body)?;
            let refusal = nbos_protocol::Subcode::OriginMissing.refusal("this replica has no session");
            if let Some(responder) = delivery.reply {
                responder.answer(&nbos_protocol::SessionReply::Refused(refusal));
            }
            return Ok(());
        };
        let reply = match &request {
            ReplicaRequest::Submit { .. } if !self.script.lock().refusals.is_empty() => {
                self.script.lock().refusals.remove(0)
            }
            ReplicaRequest::Submit { .. } => ReplicaReply::Accepted,
            ReplicaRequest::Subscribe { .. } => ReplicaReply::Subscribed {
                epoch: Epoch(1),
                status: ExecutionState::Idle,
            },
            ReplicaRequest::Restart => {
                self.script.lock().restarts += 1;
                ReplicaReply::Done
            }
            _ => ReplicaReply::Done,
        };
        let accepted = matches!(reply, ReplicaReply::Accepted);
        if let Some(responder) = delivery.reply {
            responder.send(Ok(to_bytes(&reply)));
        }
        if let ReplicaRequest::Submit {
            origin,
            channel,
            fields,
            message,
        } = request
            && accepted
        {
            self.script.lock().received.push(message.clone());
            let child = |msg_type: &str, content: serde_json::Value| {
                let header =
                    json!({"msg_id": format!("{}-{msg_type}", fields.msg_id), "msg_type": msg_type, "session": "k"});
                let mut child = JupyterMessage::build(&header, message.header.clone(), &content);
                child.buffers = message.buffers.clone();
                child
            };
            if fields.msg_type == "execute_request" {
                let cell = Some(CellOutput {
                    msg_id: fields.msg_id.clone(),
                    number: 1,
                });
                let output = child("stream", json!({"name": "stdout", "text": "hello"}));
                self.cast(EventBody::Iopub { cell, message: output });
            }
            let reply = child(&fields.msg_type.replace("_request", "_reply"), json!({"status": "ok"}));
            self.cast(EventBody::Reply {
                origin,
                channel,
                message: reply,
            });
            let idle = child("status", json!({"execution_state": "idle"}));
            self.cast(EventBody::Iopub {
                cell: None,
                message: idle,
            });
        }
        Ok(())
    }
}

impl Replica {
    fn cast(&self, body: EventBody) {
        let mut last = self.last.lock();
        *last += 1;
        let cursor = Cursor {
            epoch: Epoch(1),
            number: *last,
        };
        let event = KernelEvent {
            kernel: self.kernel,
            host: NodeName::from("n1"),
            cursor,
            body,
        };
        self.mesh
            .cast(&NodeName::from("n1"), GATEWAY_PATH, to_bytes(&event))
            .unwrap();
    }
}

/// An execute request as a client would write it.
pub(super) fn execute(msg_id: &str) -> JupyterMessage {
    let header = json!({"msg_id": msg_id, "msg_type": "execute_request", "session": "s", "extra": 1});
    JupyterMessage::build(&header, Bytes::from_static(b"{}"), &json!({"code": "print('hello')"}))
}

pub(super) const SHELL: Channel = Channel::Shell;
