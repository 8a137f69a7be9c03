//! What the shells of the hosts do: fetching, calls to each other, orders to processes. Each takes its time or fails.

use nbos_mesh::NodeName;
use nbos_objects::BlobId;
use nbos_protocol::internal::{CodedError, ErrorCode, KernelReply, KernelRequest};
use nbos_python::internal::ProcessEvent;
use nbos_python::{FetchFailure, Group};

use super::{HOSTS, World, gpus_in, position};
use crate::core::tests::python::{HIDDEN, Python};
use crate::core::tests::view::View;
use crate::core::{Arrival, ChildCommand, Event, GpuResiduePolicy, Ticket};

/// Of a node in one life.
pub(super) struct Errand {
    node: usize,
    life: u64,
    /// It does not end before this time.
    due: u64,
    what: What,
}

pub(super) enum What {
    Store {
        change: Arrival,
        chunks: Vec<BlobId>,
    },
    Fetch {
        key: String,
        chunks: Vec<BlobId>,
    },
    Pull(Vec<BlobId>),
    /// The host hears what the control state says now.
    Members,
    Ask {
        host: usize,
        request: KernelRequest,
        asked: u64,
    },
    Answer {
        event: Event,
    },
}

pub(super) struct Call {
    node: usize,
    life: u64,
    pub(super) to: usize,
    request: KernelRequest,
    asked: u64,
}

impl World {
    /// One of the things that hosts have begun comes to its end. False when none is due.
    pub(super) fn run_errand(&mut self) -> bool {
        let due: Vec<usize> = (0..self.errands.len())
            .filter(|at| self.errands[*at].due <= self.now)
            .collect();
        if due.is_empty() {
            return false;
        }
        let errand = self.errands.remove(due[self.chance.below(due.len())]);
        let Some(Errand { node, what, .. }) =
            errand.filter(|it| self.nodes[it.node].runs() && self.nodes[it.node].life == it.life)
        else {
            return true;
        };
        match what {
            What::Store { change, chunks } if self.copy_is_slow(node) => {
                self.begin(node, What::Store { change, chunks })
            }
            What::Store { change, chunks } => self.store(node, change, chunks),
            What::Fetch { key, chunks } => {
                let result = match self.bring(node, chunks) {
                    // A replica that is behind may also ask for a chunk that was replaced and collected.
                    (_, nowhere) if !nowhere.is_empty() => Err(FetchFailure::Nowhere("no host has it".to_owned())),
                    (later, _) if later.is_empty() => Ok(()),
                    _ => Err(FetchFailure::Later),
                };
                self.step(node, Event::Fetched { key, result });
            }
            What::Pull(chunks) => {
                let (missing, _) = self.bring(node, chunks);
                self.step(node, Event::Pulled { missing });
            }
            What::Members => {
                self.nodes[node].membership.clone_from(&self.membership);
                self.step(node, Event::Members(self.membership.clone()));
                self.tell_liveness();
            }
            What::Ask { host, request, asked } => self.call(node, host, request, asked),
            What::Answer { event } => drop(self.step(node, event)),
        }
        true
    }

    /// An attempt to complete the host's copy begins after the shell's pause.
    pub(super) fn pull(&mut self, node: usize, chunks: Vec<BlobId>, failures: u32) {
        let pause = (50_000 << failures.min(8)).min(10_000_000);
        let (life, due, what) = (self.nodes[node].life, self.now + pause, What::Pull(chunks));
        self.errands.push_back(Errand { node, life, due, what });
    }

    fn call(&mut self, node: usize, to: usize, request: KernelRequest, asked: u64) {
        let life = self.nodes[node].life;
        let reachable = self.are_linked(node, to) && (self.calm || !self.chance.one_in(10));
        self.next_ticket += 1;
        let ticket = Ticket(self.next_ticket);
        let call = Call {
            node,
            life,
            to,
            request: request.clone(),
            asked,
        };
        self.calls.insert(ticket, call);
        if reachable {
            self.step(to, Event::Request { ticket, request });
        } else {
            self.answered(ticket, None);
        }
    }

    pub(super) fn answered(&mut self, ticket: Ticket, reply: Option<KernelReply>) {
        let Some(call) = self.calls.remove(&ticket) else {
            return;
        };
        let event = match call.request {
            KernelRequest::Scrub => Event::Scrubbed {
                asked: call.asked,
                version: match reply {
                    Some(KernelReply::Scrubbed { version }) => Some(version),
                    _ => None,
                },
            },
            KernelRequest::BecomeExecutorFor { msg_id, lent } => {
                let done = matches!(reply, Some(KernelReply::Done));
                self.counts
                    .note("a cell went to its pinned variable", done && lent.is_none());
                self.counts.note("a cell went to its GPUs", done && lent.is_some());
                Event::Moved {
                    msg_id,
                    done,
                    ended: false,
                }
            }
            KernelRequest::ReserveGpus(request) => Event::Reserved {
                id: request.id,
                host: NodeName::from(HOSTS[call.to]),
                result: match reply {
                    Some(KernelReply::Done) => Ok(()),
                    Some(KernelReply::Refused(CodedError { code, message })) => Err(CodedError { code, message }),
                    _ => Err(CodedError {
                        code: ErrorCode::GpusNotHeld,
                        message: "silent".to_owned(),
                    }),
                },
            },
            KernelRequest::Handover if !matches!(reply, Some(KernelReply::Done)) => {
                Event::HandoverFailed(NodeName::from(HOSTS[call.to]))
            }
            _ => return,
        };
        self.errands.push_back(Errand {
            node: call.node,
            life: call.life,
            due: 0,
            what: What::Answer { event },
        });
    }

    pub(super) fn begin(&mut self, node: usize, what: What) {
        let life = self.nodes[node].life;
        self.errands.push_back(Errand {
            node,
            life,
            due: 0,
            what,
        });
    }

    pub(super) fn ask_other(&mut self, node: usize, host: &NodeName, request: KernelRequest, asked: u64) {
        let host = position(host);
        self.begin(node, What::Ask { host, request, asked });
    }

    /// What the shell does with an order for the child.
    pub(super) fn command(&mut self, node: usize, command: ChildCommand) {
        match command {
            ChildCommand::Start => self.nodes[node].child = Some(Python::default()),
            ChildCommand::Kill => {
                let keeps = |python: Python| python.foreign || python.asked > 1;
                self.counts.note(
                    "a process was replaced for GPUs",
                    self.nodes[node].child.take().is_some_and(keeps),
                );
            }
            ChildCommand::Interrupt => {}
            ChildCommand::Suspend => self.suspend(node),
            ChildCommand::Send { message, .. } => self.send_beside(node, message),
            ChildCommand::StandBy { mut again } => {
                if again.iter().any(|key| key == HIDDEN) {
                    let session = View::of(self.nodes[node].core.state(), &self.contents);
                    again = std::iter::once(HIDDEN.to_owned()).chain(session.hidden).collect();
                }
                self.counts.note("a process stood by", true);
                if let Some(python) = self.nodes[node].child.as_mut() {
                    python.order(ChildCommand::StandBy { again });
                }
            }
            ChildCommand::Apply(mut apply) => {
                for (group, why) in &apply.failed {
                    let newest = self.oracle.session.manifest().get(&group.key).map(|entry| &entry.group);
                    let is_replaced = !group.names.is_empty() && newest != Some(group);
                    assert!(is_replaced, "only a replaced value is ever nowhere: {group:?}: {why}");
                }
                apply.groups.retain(|group| !group.key.starts_with('@'));
                apply.deleted.retain(|key| !key.starts_with('@'));
                let chunks = &self.nodes[node].chunks;
                let here = |group: &Group| group.chunks().all(|chunk| chunks.contains_key(chunk));
                let (groups, left): (Vec<Group>, Vec<Group>) = apply.groups.into_iter().partition(here);
                apply.groups = groups;
                let event = ProcessEvent::Applying {
                    id: apply.id,
                    left: left.iter().map(|group| group.key.clone()).collect(),
                };
                apply.deferred.extend(left);
                if let Some(python) = self.nodes[node].child.as_mut() {
                    python.inbox.push_back(event);
                    python.order(ChildCommand::Apply(apply));
                }
            }
            ChildCommand::Run {
                mut message,
                meta,
                lease,
            } => {
                meta.write(&mut message);
                let content: serde_json::Value = serde_json::from_slice(&message.content).expect("a request is JSON");
                let code = content["code"].as_str().unwrap_or_default();
                let needs = gpus_in(code);
                let held = lease.map_or(0, |lease| self.nodes[node].gpus.lent_by(lease));
                let id = message.header_fields().expect("a header").msg_id;
                self.check_not_behind(node);
                assert!(
                    self.goes_on(&id, code) || self.oracle.begun.insert(id),
                    "the code of a cell runs twice"
                );
                assert!(!self.nodes[node].is_paused(self.now), "code begins without a permit");
                self.counts
                    .note("a cell ran without a GPU", held == 0 && !code.contains("gpus="));
                let child = self.nodes[node].child.as_ref();
                let ended = child.is_some_and(|python| match self.settings.residue {
                    GpuResiduePolicy::Suspends => python.foreign && lease.is_some(),
                    GpuResiduePolicy::OnDemand => python.asked > 1 || python.foreign && lease.is_some(),
                    GpuResiduePolicy::Ends => python.used,
                });
                let pinned = self.nodes[node].core.state().pinned();
                let pins = pinned.iter().any(|pinned| pinned.home == HOSTS[node]);
                assert!(
                    !ended || pins,
                    "a cell runs in a process that was to end for what it has on a GPU"
                );
                assert!(held >= needs, "a cell runs on {held} GPUs and needs {needs}");
                self.use_gpus(node, code, held);
                self.counts
                    .note("a witness ran a cell", self.nodes[node].core.stopping.is_witness());
                if let Some(python) = self.nodes[node].child.as_mut() {
                    if lease.is_some() {
                        python.asked = 0;
                    }
                    python.order(ChildCommand::Run { message, meta, lease });
                }
            }
            command => {
                self.counts.note(
                    "a save point failed",
                    matches!(command, ChildCommand::Saved { result: Err(_), .. }),
                );
                if let Some(python) = self.nodes[node].child.as_mut() {
                    python.order(command);
                }
            }
        }
    }
}
