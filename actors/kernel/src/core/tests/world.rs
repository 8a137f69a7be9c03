//! The world around the cores of one kernel: four hosts, a log, Python children, one gateway, and chance.

mod absence;
mod chance;
mod consoles;
mod counts;
mod disks;
mod driver;
mod history;
mod hosts;
mod later;
mod log;
mod moves;
mod network;
mod node;
mod oracle;
mod processes;
mod requests;
mod saves;
mod schedule;
mod spares;
mod stops;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use nbos_mesh::{NodeName, Timing};
use nbos_objects::BlobId;
use nbos_protocol::internal::{CodedError, ErrorCode, KernelReply, KernelRequest};
use nbos_protocol::{Channel, EventBody, HeaderFields, JupyterMessage, Membership, Origin};

use super::values::WORDS;
use super::view::View;
use crate::core::{Action, Event, GpuResiduePolicy, ProposalId, Settings, Ticket};
use crate::state::Command;
use hosts::{Call, Errand, What};
use moves::Control;
use network::Cut;
use node::{Node, Start};
use oracle::Oracle;
use requests::{gpus_in, request_message};
use schedule::Faults;

pub(in crate::core::tests) use chance::Chance;
pub(in crate::core::tests) use counts::{CASES, Counts};
pub(in crate::core::tests) use history::Bug;

/// The last one has no replica at first.
const HOSTS: [&str; 4] = ["h1", "h2", "h3", "h4"];
const CELLS: usize = 12;
/// `NBOS_TRACE=1` shows all that happens.
static IS_TRACED: LazyLock<bool> = LazyLock::new(|| std::env::var_os("NBOS_TRACE").is_some());

pub(super) struct World {
    seed: u64,
    chance: Chance,
    faults: Faults,
    now: u64,
    control: Control,
    /// The members, as the control state has them.
    membership: Membership,
    /// The committed commands, each with its time.
    log: Vec<(u64, Arc<Command>)>,
    oracle: Oracle,
    nodes: Vec<Node>,
    cut: Option<Cut>,
    /// Every process on this host needs so long for the session's imports.
    slow_host: usize,
    import_us: u64,
    /// Processes that got stuck so far.
    stuck: u32,
    /// So many of the next steps take nearly no time.
    rush: u32,
    proposals: VecDeque<(usize, ProposalId, Arc<Command>)>,
    /// Requests the gateway has not had a reply to, in order.
    pending: VecDeque<String>,
    /// `msg_id` → status of its reply.
    replies: BTreeMap<String, String>,
    order: Vec<String>,
    /// Given up after they had begun on a host that was then lost: whether they had an effect is not known to who gave them up.
    undecided: BTreeSet<String>,
    calm: bool,
    gentle: bool,
    next_ticket: u64,
    /// `msg_id` → code.
    codes: BTreeMap<String, String>,
    /// `msg_id` → request. Making these anew at each attempt would take half of a schedule's time.
    requests: BTreeMap<String, (HeaderFields, JupyterMessage)>,
    contents: BTreeMap<BlobId, String>,
    /// Work that hosts have begun and not ended.
    errands: VecDeque<Errand>,
    /// Requests of one replica to another that wait for an answer.
    calls: BTreeMap<Ticket, Call>,
    settings: Settings,
    counts: Counts,
    bug: Option<Bug>,
}

impl Drop for World {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let (seed, test) = (self.seed, if self.gentle { "planned_hand_overs" } else { "schedules" });
            eprintln!("seed {seed} has failed, with {:?}. To see all its steps:", self.faults);
            eprintln!("    NBOS_SEED={seed} NBOS_TRACE=1 cargo test -p nbos-kernel --lib {test}");
        }
    }
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let settings = Settings {
            history: history::bounds_of(seed),
            quota: None,
            defer_above: if seed.is_multiple_of(2) { 0 } else { 1_000 },
            // Longer than any schedule, so that no cell runs out of patience.
            gpu_wait: 1_000_000_000_000,
            residue: match seed % 3 {
                0 => GpuResiduePolicy::OnDemand,
                1 => GpuResiduePolicy::Suspends,
                _ => GpuResiduePolicy::Ends,
            },
            timing: Timing::default().with_patience(Duration::from_secs([0, 8, 600, 600][(seed / 6 % 4) as usize])),
            sleep_after: seed.is_multiple_of(5).then_some(Duration::from_secs(30)),
        };
        let (control, mut chance) = (Control::new(), Chance::new(seed));
        let (membership, faults) = (control.record().membership(), Faults::new(&mut chance));
        let start = |index| Start {
            kernel: control.kernel,
            replica: control.replica_on(index),
            membership: membership.clone(),
            incarnation: 0,
            life: 0,
            settings,
        };
        let mut world = Self {
            seed,
            faults,
            now: 1_000_000,
            nodes: (0..HOSTS.len()).map(|index| Node::new(index, start(index))).collect(),
            control,
            membership,
            log: Vec::new(),
            oracle: Oracle::default(),
            cut: None,
            slow_host: chance.below(HOSTS.len()),
            import_us: [0, 3, 45, 600][chance.below(4)] * 1_000_000 * u64::from(faults.slowness),
            stuck: 0,
            rush: 0,
            chance,
            proposals: VecDeque::new(),
            pending: VecDeque::new(),
            replies: BTreeMap::new(),
            order: Vec::new(),
            undecided: BTreeSet::new(),
            calm: false,
            gentle: false,
            next_ticket: 0,
            codes: BTreeMap::new(),
            requests: BTreeMap::new(),
            contents: BTreeMap::new(),
            errands: VecDeque::new(),
            calls: BTreeMap::new(),
            settings,
            counts: Counts::default(),
            bug: None,
        };
        world.tell_liveness();
        world
    }

    fn submit_something(&mut self) {
        let submitted = self.replies.len() + self.pending.len();
        if submitted < CELLS && (self.pending.len() < 2 || self.chance.one_in(3)) {
            let mut words: Vec<&str> = WORDS.into_iter().filter(|_| self.chance.one_in(4)).collect();
            words.extend([None, Some("gpus=0"), Some("gpus=1"), Some("gpus=2")][self.chance.below(4)]);
            // Only such a cell can run in a suspended process.
            if self.settings.residue == GpuResiduePolicy::Suspends && self.faults.pressure && submitted % 3 == 2 {
                words.retain(|word| !word.starts_with("gpu"));
                words.push("gpu-free");
            }
            let code = self.choose_durability(submitted) + &words.join(" ");
            let code = self.choose_history(submitted, code);
            let id = self.name_cell(submitted, &code);
            self.codes.insert(id.clone(), code);
            self.pending.push_back(id.clone());
            self.order.push(id);
        }
        // A gateway sends everything unanswered again, in order, to whomever it believes in: here, to anyone.
        let up: Vec<usize> = (0..HOSTS.len()).filter(|node| self.is_reachable(*node)).collect();
        if up.is_empty() {
            return;
        }
        let mut target = up[self.chance.below(up.len())];
        for id in self.pending.clone() {
            let mut redirects = 0;
            loop {
                match self.submit(target, &id) {
                    Some(KernelReply::Redirect { executor })
                        if redirects < 2 && self.is_reachable(position(&executor)) =>
                    {
                        target = position(&executor);
                        redirects += 1;
                    }
                    Some(KernelReply::Accepted) => break,
                    // No cell is sent ahead of one that was not taken.
                    _ => return,
                }
            }
        }
    }

    fn submit(&mut self, node: usize, id: &str) -> Option<KernelReply> {
        let id = &self.id_for(id);
        let made = || {
            let message = request_message(id, &self.codes[id]);
            (message.header_fields().expect("a header"), message)
        };
        let (fields, message) = self.requests.entry(id.to_owned()).or_insert_with(made).clone();
        let request = KernelRequest::Submit {
            origin: Origin {
                gateway: NodeName::from("g"),
                connection: 1,
            },
            channel: Channel::Shell,
            fields,
            message,
        };
        let reply = self.ask(node, request);
        if matches!(reply, Some(KernelReply::Accepted)) {
            self.note_accepted(id);
        }
        reply
    }

    fn ask(&mut self, node: usize, request: KernelRequest) -> Option<KernelReply> {
        self.next_ticket += 1;
        let ticket = Ticket(self.next_ticket);
        let answers = self.step(node, Event::Request { ticket, request });
        answers
            .into_iter()
            .find(|(answered, _)| *answered == ticket)
            .map(|(_, reply)| reply)
    }

    fn ask_handover(&mut self, node: usize) {
        // Gateways and the mover ask only members.
        if self.is_reachable(node)
            && self.nodes[node]
                .replica
                .is_some_and(|replica| self.membership.has(replica))
        {
            self.ask(node, KernelRequest::Handover);
        }
    }

    /// The ledger looks at its line.
    fn serve_gpus(&mut self, node: usize) {
        self.nodes[node].gpus.expire(self.now);
        if let Some((msg_id, result)) = self.nodes[node].gpus.serve(self.now) {
            if result.is_ok_and(|lease| self.holds_back(node, &msg_id, lease)) {
                return;
            }
            let result = result.map_err(|code| CodedError {
                code,
                message: "no room".to_owned(),
            });
            // CUDA may have started in the process with other GPUs than these.
            let foreign = self.faults.pressure && self.chance.one_in(4);
            let used = self.nodes[node].child.as_mut().filter(|python| python.used);
            if let Some(python) = used.filter(|_| result.is_ok() && foreign) {
                python.foreign = true;
                self.step(node, Event::ForeignGpus);
            }
            self.step(node, Event::Leased { msg_id, result });
        }
    }

    /// A device fails.
    fn revoke_lease(&mut self, node: usize) {
        if let Some(lease) = self.nodes[node].gpus.revoke() {
            self.counts.note("a lease was taken away", true);
            let why = "its device has failed".to_owned();
            self.step(node, Event::LeaseLost { lease, why });
        }
    }

    /// Another session needs the GPUs that this node's process has used.
    fn want_gpus(&mut self, node: usize) {
        if let Some(python) = self.nodes[node].child.as_mut().filter(|python| python.used) {
            python.asked += 1;
            self.step(node, Event::GpusWanted);
        }
    }

    fn others_come_and_go(&mut self, node: usize) {
        let most = self.nodes[node].gpus.others + self.nodes[node].gpus.free();
        self.nodes[node].gpus.others = self.chance.below(most as usize + 1) as u32;
    }

    fn step(&mut self, node: usize, event: Event) -> Vec<(Ticket, KernelReply)> {
        if !self.nodes[node].runs() {
            return Vec::new();
        }
        let heard = IS_TRACED.then(|| format!("{event:?}"));
        let actions = self.nodes[node].core.step(self.now, event);
        if let Some(heard) = heard {
            println!("{} {}: {heard}\n    {actions:?}", self.now, HOSTS[node]);
        }
        self.nodes[node].runs_until = self.nodes[node].core.runs_until();
        self.note_state(node);
        let mut answers = Vec::new();
        for action in actions {
            match action {
                Action::Propose { id, command } => self.proposals.push_back((node, id, command)),
                Action::Answer { ticket, reply } => answers.push((ticket, reply)),
                Action::Publish {
                    body: EventBody::Reply { message, .. },
                    ..
                } if self.is_reachable(node) => self.reply_arrived(&message),
                Action::Child(command) => self.command(node, command),
                Action::Spare(command) => self.command_spare(node, command),
                Action::PromoteSpare => self.promote_spare(node),
                Action::Store { change, chunks, .. } => self.begin(node, What::Store { change, chunks }),
                Action::Fetch { key, chunks } => self.begin(node, What::Fetch { key, chunks }),
                Action::Pull { chunks, failures } => self.pull(node, chunks, failures),
                // The `Kill` that follows ends the process of a model.
                Action::Exit(_) => {}
                Action::NoteKill { why } => self
                    .counts
                    .note("a process was ended as hung", why.contains("no progress")),
                Action::TellSuperseded { host, epoch } => {
                    self.ask_other(node, &host, KernelRequest::Superseded { epoch }, 0)
                }
                Action::AskHandover { host } => self.ask_other(node, &host, KernelRequest::Handover, 0),
                Action::AskScrub { asked, host, .. } => self.ask_other(node, &host, KernelRequest::Scrub, asked),
                Action::AskMove { host, msg_id, lent } => {
                    self.ask_other(node, &host, KernelRequest::BecomeExecutorFor { msg_id, lent }, 0);
                }
                Action::ReserveGpus { host, request } => {
                    self.ask_other(node, &host, KernelRequest::ReserveGpus(request), 0);
                }
                Action::CancelReservation { host, id } => {
                    self.ask_other(node, &host, KernelRequest::CancelReservation { request: id }, 0);
                }
                Action::AskPlace { host, id } => {
                    let place = self.nodes[position(&host)].gpus.place();
                    self.begin(
                        node,
                        What::Answer {
                            event: Event::Place { id, host, place },
                        },
                    );
                }
                Action::Lease {
                    msg_id,
                    wish,
                    within,
                    on_condition,
                } => {
                    let now = self.now;
                    self.nodes[node].gpus.ask(now, msg_id, wish.count, within, on_condition);
                }
                Action::FellAsleep { since, cells } => {
                    self.nodes[node].slept = Some((since, cells));
                    self.counts.note(
                        "a witness gave its process up",
                        self.nodes[node].core.stopping.is_witness(),
                    );
                }
                Action::Woke => self.nodes[node].slept = None,
                Action::OfferHibernation => self.check_hibernation(node),
                Action::LeaveQueue => self.nodes[node].gpus.leave_line(),
                Action::ReleaseLease(lease) => self.nodes[node].gpus.release(lease),
                Action::ConfirmLease(lease) => {
                    if !self.nodes[node].gpus.confirm(lease) {
                        self.begin(
                            node,
                            What::Answer {
                                event: Event::LeaseLost {
                                    lease,
                                    why: "its time was over".to_owned(),
                                },
                            },
                        );
                    }
                }
                Action::Publish { .. }
                | Action::Forward { .. }
                | Action::StopStoring
                | Action::Hold { .. }
                | Action::Pack { .. }
                | Action::Gather { .. }
                | Action::StopGathering
                | Action::Spill { .. }
                | Action::AskRelocation { .. }
                | Action::Subscribe { .. }
                | Action::Unsubscribe { .. }
                | Action::NewEpoch(_)
                | Action::OfferLeadership { .. } => {}
            }
        }
        for (ticket, reply) in &answers {
            let is_late = matches!(reply, KernelReply::Refused(refusal) if refusal.code == ErrorCode::SessionLoading);
            self.counts.note("a hand-over timed out", is_late);
            self.answered(*ticket, Some(reply.clone()));
        }
        self.check_node(node);
        answers
    }

    fn reply_arrived(&mut self, message: &JupyterMessage) {
        let id = message.parent_fields().msg_id;
        let content: serde_json::Value = serde_json::from_slice(&message.content).expect("a reply is JSON");
        let status = status_of(message);
        assert!(
            status != "ok" || self.oracle.finished.contains(&id) || self.oracle.beside.contains_key(&id),
            "{id} is acknowledged before the log has it"
        );
        self.counts.note(
            "a cell was acknowledged",
            status == "ok" && !self.replies.contains_key(&id),
        );
        if content["ename"] == "KernelUnreachable" {
            self.counts.note("a cell could not start in time", true);
            if self.has_begun(&id) {
                self.undecided.insert(id.clone());
            }
        }
        if content["ename"] == "SubshellLost" {
            self.counts.note("a console's cell was cut", true);
            self.undecided.insert(id.clone());
        }
        self.note_reply(&id, &content);
        self.pending.retain(|pending| *pending != id);
        if let Some(before) = self.replies.insert(id.clone(), status.clone()) {
            let same = before == status || self.undecided.contains(&id);
            assert!(same, "two different replies to {id}");
        }
    }

    fn check(&self) {
        let acknowledged: Vec<&String> = self
            .order
            .iter()
            .filter(|id| !self.oracle.beside.contains_key(*id))
            .filter(|id| !self.undecided.contains(*id) && self.is_kept(id) && self.is_in_effect(id))
            .filter(|id| self.replies.get(*id).is_some_and(|status| status == "ok"))
            .collect();
        for (host, node) in HOSTS.iter().zip(&self.nodes).filter(|(_, node)| node.runs()) {
            assert!(node.gpus.is_idle(), "GPUs stay lent or asked for on {host}");
            assert_eq!(node.core.cell(), None, "a cell stays at hand on {host}");
            assert!(!node.core.log.is_proposing(), "a proposal of {host} is never settled");
            let chunks = node.core.state().manifest().blobs();
            assert!(
                chunks.iter().all(|chunk| node.chunks.contains_key(chunk)),
                "the copy on {host} stays incomplete"
            );
            let view = View::of(node.core.state(), &self.contents);
            let mut list = view.list.clone();
            list.retain(|id| !self.undecided.contains(id));
            let kept: Vec<&String> = list
                .iter()
                .filter(|id| self.replies.get(*id).is_some_and(|status| status == "ok"))
                .collect();
            let context = format!("{host}: list {list:?}, replies {:?}", self.replies);
            assert_eq!(kept.len(), list.len(), "a refused cell left a trace: {context}");
            assert_eq!(
                kept, acknowledged,
                "an acknowledged cell is lost, doubled or out of order: {context}"
            );
            if let Some(python) = node.child.as_ref().filter(|python| python.ready) {
                view.check_child(python, &node.core, &context);
            }
        }
    }

    fn describe(&self) -> String {
        let line = |node: &Node| {
            format!(
                "up {} applied {}/{} state {:?} running {:?}\n",
                node.up,
                node.applied,
                self.log.len(),
                node.core.info(),
                node.core.state().running()
            )
        };
        self.nodes.iter().map(line).collect::<String>() + &format!("proposals {:?}", self.proposals)
    }
}

fn status_of(reply: &JupyterMessage) -> String {
    let content: serde_json::Value = serde_json::from_slice(&reply.content).expect("a reply is JSON");
    content["status"].as_str().expect("a reply has a status").to_owned()
}

fn position(host: &NodeName) -> usize {
    HOSTS
        .iter()
        .position(|known| *known == host.as_str())
        .expect("a known host")
}
