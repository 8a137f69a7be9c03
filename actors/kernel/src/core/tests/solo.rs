//! One replica, step by step: its log takes what a test lets it take, its Python process says what a test makes it say, and all that its
//! clients hear is written down.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nbos_gpu::LeaseId;
use nbos_mesh::{NodeName, Timing};
use nbos_protocol::internal::{ErrorCode, KernelReply, KernelRequest, Specification};
use nbos_protocol::{Channel, EventBody, JupyterMessage, KernelId, Listener, Member, Membership, Origin};
use nbos_python::Captured;
use nbos_python::internal::{Capture, ProcessEvent};
use serde_json::{Value, json};

use crate::core::{Action, ChildCommand, Core, Event, GpuResiduePolicy, Liveness, Settings, Ticket};
use crate::state::{Command, Executor};

const HOSTS: [&str; 3] = ["h1", "h2", "h3"];

/// Between two ticks of a busy replica.
const TICK_US: u64 = 50_000;

pub(super) struct Solo {
    pub(super) core: Core,
    pub(super) now: u64,
    tickets: u64,
    /// Proposed and not in the log, oldest first.
    pub(super) proposed: Vec<Arc<Command>>,
    /// What the Python process was told.
    pub(super) orders: Vec<ChildCommand>,
    /// Requests for GPUs so far.
    pub(super) leases: usize,
    /// The request that waits for the ledger's answer, and its number of GPUs.
    pub(super) queued: Option<(String, u32)>,
    /// Leases that the ledger has granted so far.
    granted: u64,
    /// Those that were not given back.
    pub(super) lent: Vec<LeaseId>,
    /// What the clients heard: its kind (of a status the state) and its parent's `msg_id`.
    heard: Vec<(String, String)>,
    pub(super) messages: Vec<JupyterMessage>,
    /// The gateways to which replies went.
    replied_at: Vec<NodeName>,
    /// Numbers of the cells' outputs that clients got.
    pub(super) numbered: Vec<u64>,
    /// Replicas that were to lead the kernel's group.
    pub(super) leaders: Vec<u64>,
    /// Actions for which there is no other list here.
    pub(super) others: Vec<Action>,
    /// Answers to all requests so far.
    pub(super) answers: Vec<KernelReply>,
}

pub(super) fn settings(sleep_after: Option<Duration>) -> Settings {
    Settings {
        history: crate::HistoryBounds::default(),
        quota: None,
        defer_above: 1_000,
        gpu_wait: 600_000_000,
        residue: GpuResiduePolicy::OnDemand,
        timing: Timing::default(),
        sleep_after,
    }
}

impl Solo {
    /// The replica on the first of three hosts, all of which are up. It answers for a kernel that has run nothing.
    pub(super) fn new() -> Self {
        Self::among(&HOSTS, None)
    }

    /// The only replica of its kernel.
    pub(super) fn alone() -> Self {
        Self::among(&HOSTS[..1], None)
    }

    /// As [`Self::new`], and the session sleeps when it has been idle for a minute.
    pub(super) fn sleepy() -> Self {
        Self::among(&HOSTS, Some(Duration::from_secs(60)))
    }

    fn among(hosts: &[&str], sleep_after: Option<Duration>) -> Self {
        let members = hosts.iter().zip(1..).map(|(host, replica)| Member {
            replica,
            host: NodeName::from(*host),
        });
        let me = Executor {
            replica: 1,
            incarnation: 1,
            life: 1,
        };
        let membership = Membership {
            members: members.collect(),
            change: None,
        };
        let host = NodeName::from(HOSTS[0]);
        let core = Core::new(
            KernelId::random(),
            me,
            host,
            Specification::default(),
            membership,
            settings(sleep_after),
        );
        let mut solo = Self {
            core,
            now: 1_000_000,
            tickets: 0,
            proposed: Vec::new(),
            orders: Vec::new(),
            leases: 0,
            queued: None,
            granted: 0,
            lent: Vec::new(),
            heard: Vec::new(),
            messages: Vec::new(),
            replied_at: Vec::new(),
            numbered: Vec::new(),
            leaders: Vec::new(),
            others: Vec::new(),
            answers: Vec::new(),
        };
        solo.peers(Liveness::Up { incarnation: 1 });
        solo
    }

    pub(super) fn peers(&mut self, liveness: Liveness) {
        let peers = HOSTS[1..].iter().map(|host| (NodeName::from(*host), liveness));
        self.step(Event::Peers(peers.collect::<BTreeMap<_, _>>()));
    }

    pub(super) fn step(&mut self, event: Event) -> Option<KernelReply> {
        let mut answer = None;
        for action in self.core.step(self.now, event) {
            match action {
                Action::Propose { command, .. } if !self.proposed.contains(&command) => self.proposed.push(command),
                Action::Answer { reply, .. } => {
                    self.answers.push(reply.clone());
                    answer = Some(reply);
                }
                Action::Child(order) => self.orders.push(order),
                Action::Lease { msg_id, wish, .. } => {
                    (self.leases, self.queued) = (self.leases + 1, Some((msg_id, wish.count)))
                }
                Action::LeaveQueue => self.queued = None,
                Action::ReleaseLease(lease) => {
                    let held = self.lent.iter().position(|held| *held == lease);
                    self.lent.remove(held.expect("it was lent and not given back yet"));
                }
                Action::Publish { body, .. } => self.hear(body),
                Action::OfferLeadership { to } => self.leaders.push(to),
                other => self.others.push(other),
            }
        }
        // Permits are routine: the log takes them by itself while it has a majority.
        let is_renewal = |command: &Arc<Command>| matches!(**command, Command::PermitRenewed(_));
        if self.core.members.quorum_is_up() && self.proposed.first().is_some_and(is_renewal) {
            let renewal = self.proposed.remove(0);
            self.step(Event::Applied(renewal));
        }
        answer
    }

    /// So many messages to clients had this text.
    pub(super) fn said(&self, text: impl ToString) -> usize {
        let contents = self
            .messages
            .iter()
            .map(|message| String::from_utf8_lossy(&message.content));
        contents.filter(|content| content.contains(&text.to_string())).count()
    }

    /// Replies that went to the client at this gateway.
    pub(super) fn replies_at(&self, gateway: &str) -> usize {
        self.replied_at.iter().filter(|at| at.as_str() == gateway).count()
    }

    fn hear(&mut self, body: EventBody) {
        if let EventBody::Reply { origin, .. } = &body {
            self.replied_at.push(origin.gateway.clone());
        }
        if let EventBody::Iopub { cell: Some(output), .. } = &body {
            self.numbered.push(output.number);
        }
        let (EventBody::Iopub { message, .. } | EventBody::Missed { message, .. } | EventBody::Reply { message, .. }) =
            body
        else {
            return;
        };
        let kind = message.header_fields().expect("a header").msg_type;
        let state = nbos_protocol::execution_state(&message);
        self.heard.push((state.unwrap_or(kind), message.parent_fields().msg_id));
        self.messages.push(message);
    }

    /// What clients heard since this was last asked, as `kind parent`.
    pub(super) fn heard(&mut self) -> Vec<String> {
        let heard = std::mem::take(&mut self.heard);
        heard
            .into_iter()
            .map(|(kind, parent)| format!("{kind} {parent}").trim_end().to_owned())
            .collect()
    }

    pub(super) fn ask(&mut self, request: KernelRequest) -> Option<KernelReply> {
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        self.step(Event::Request { ticket, request })
    }

    /// A client sends a cell that needs so many GPUs.
    pub(super) fn submit(&mut self, id: &str, gpus: u32) -> Option<KernelReply> {
        self.submit_with(id, &json!({"gpus": gpus}))
    }

    pub(super) fn submit_with(&mut self, id: &str, meta: &Value) -> Option<KernelReply> {
        self.sends("execute_request", id, meta)
    }

    pub(super) fn sends(&mut self, msg_type: &str, id: &str, meta: &Value) -> Option<KernelReply> {
        let header = json!({"msg_id": id, "msg_type": msg_type, "session": "client"});
        let mut message = JupyterMessage::build(&header, Bytes::from_static(b"{}"), &json!({"code": "x"}));
        message.metadata = json!({"nbos": meta}).to_string().into();
        self.ask(KernelRequest::Submit {
            origin: Origin {
                gateway: NodeName::from("g"),
                connection: 1,
            },
            channel: Channel::Shell,
            fields: message.header_fields().expect("a header"),
            message,
        })
    }

    /// The client's gateway says that it is there, and whether it does not know it yet.
    pub(super) fn listens(&mut self, gateway: &str, is_new: bool) -> Option<KernelReply> {
        let listener = Listener {
            connection: 1,
            session: "client".to_owned(),
            is_new,
        };
        self.ask(KernelRequest::Subscribe {
            gateway: NodeName::from(gateway),
            listeners: vec![listener],
            seen: None,
        })
    }

    /// The log takes all that was proposed, and what follows from it.
    pub(super) fn commit(&mut self) {
        while !self.proposed.is_empty() {
            let command = self.proposed.remove(0);
            self.step(Event::Applied(command));
        }
    }

    /// Time passes, with the ticks of a busy replica.
    pub(super) fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds * 1_000_000 / TICK_US {
            self.now += TICK_US;
            self.step(Event::Tick);
        }
    }

    pub(super) fn child(&mut self, event: ProcessEvent) {
        self.step(Event::Child(event));
    }

    pub(super) fn python_starts(&mut self) {
        self.child(ProcessEvent::Ready { pid: 7 });
    }

    /// A message of the process with this session id, about a request.
    pub(super) fn says(&mut self, session: &str, id: &str, channel: Channel, kind: &str, content: &Value) {
        let date = nbos_protocol::time::iso8601(self.now);
        let header = json!({"msg_id": "p", "msg_type": kind, "session": session, "date": date});
        let parent = json!({"msg_id": id, "msg_type": "execute_request", "session": "client"}).to_string();
        let message = JupyterMessage::build(&header, parent.into(), content);
        self.child(ProcessEvent::Message { channel, message });
    }

    pub(super) fn says_state(&mut self, id: &str, state: &str) {
        self.says(
            "python",
            id,
            Channel::Iopub,
            "status",
            &json!({"execution_state": state}),
        );
    }

    /// The cell's code has ended; its `idle` is yet to come.
    pub(super) fn ends(&mut self, id: &str) {
        self.child(ProcessEvent::Delta(Capture {
            of: Captured::Cell { msg_id: id.to_owned() },
            groups: Vec::new(),
            deleted: Vec::new(),
            pinned: Vec::new(),
            execution_count: 2,
        }));
        self.says("python", id, Channel::Shell, "execute_reply", &json!({"status": "ok"}));
    }

    /// The process answers the oldest order for a pass, and has found nothing.
    pub(super) fn passes(&mut self) {
        self.passes_with(Vec::new());
    }

    pub(super) fn passes_with(&mut self, pinned: Vec<nbos_python::internal::ReportedPin>) {
        let order = self.orders.iter().find_map(|order| match order {
            ChildCommand::Scrub { id } => Some(*id),
            _ => None,
        });
        assert!(order.is_some(), "no pass was ordered");
        self.orders.clear();
        self.child(ProcessEvent::Delta(Capture {
            of: Captured::Scrub { order },
            groups: Vec::new(),
            deleted: Vec::new(),
            pinned,
            execution_count: 2,
        }));
        self.step(Event::Tick);
    }

    /// A cell that runs, in a process that is there.
    pub(super) fn runs(&mut self, id: &str) {
        self.submit(id, 0);
        self.commit();
        if self.core.process.pid().is_none() {
            self.python_starts();
        }
        assert_eq!(self.ran(), [id], "it was sent to its process");
        self.says_state(id, "busy");
    }

    /// A cell that has run and whose result the log has.
    pub(super) fn has_run(&mut self, id: &str) {
        self.runs(id);
        self.ends(id);
        self.says_state(id, "idle");
        self.commit();
    }

    /// Cells that were sent to the Python process since this was last asked.
    pub(super) fn ran(&mut self) -> Vec<String> {
        let orders = std::mem::take(&mut self.orders);
        let cells = orders.into_iter().filter_map(|order| match order {
            ChildCommand::Run { message, .. } => Some(message.header_fields()?.msg_id),
            _ => None,
        });
        cells.collect()
    }

    /// The ledger answers a request for GPUs.
    pub(super) fn leased(&mut self, id: &str, result: Result<(), ErrorCode>) -> Option<KernelReply> {
        let result = match result {
            Ok(()) => {
                self.granted += 1;
                let lease = LeaseId(self.granted);
                self.lent.push(lease);
                Ok(lease)
            }
            Err(code) => Err(code.error("no room")),
        };
        let msg_id = id.to_owned();
        self.step(Event::Leased { msg_id, result })
    }
}
