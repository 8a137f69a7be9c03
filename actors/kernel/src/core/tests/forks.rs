//! Invariant 16 under seeded schedules: a fork has its whole origin or runs no cell, and survives the deletion of its source.
//!
//! The three cores of the fork are real. A client sends cells from the first moment, the source replaces its chunks or is deleted at any
//! time, and every host collects at once what is neither kept nor held. Hosts and the gateway crash, and proposals are lost or doubled.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use nbos_mesh::NodeName;
use nbos_objects::{BlobId, Buffer, Group, Image};
use nbos_protocol::internal::{ErrorCode, KernelReply, KernelRequest, Specification};
use nbos_protocol::{Channel, EventBody, JupyterMessage, KernelId, Member, Membership, Origin};
use nbos_python::internal::ProcessEvent;
use serde_json::json;

use super::seeds;
use super::solo::settings;
use super::world::Chance;
use crate::core::{Action, ChildCommand, Core, Event, Liveness, ProposalId, Seed, Ticket};
use crate::state::{Applied, Command, Executor, KernelState};

const SEEDS: u64 = 300;

/// The source lives on the first three.
const HOSTS: usize = 5;

const VARIABLES: [&str; 3] = ["a", "b", "c"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    /// The gateway releases the source's chunks when the kernel is created, and not when it has them.
    HoldReleasedEarly,
    /// The replica reports its chunks as gathered when its own host has them.
    NotSettled,
    /// The kernel's spec does not say that it has an origin.
    OriginNotNamed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Gateway {
    Asks,
    Succeeded,
    Failed,
}

#[derive(Default)]
struct Host {
    disk: BTreeSet<BlobId>,
    /// Its depot holds the image's chunks.
    holds: bool,
    replica: Option<Replica>,
}

struct Replica {
    core: Core,
    applied: usize,
    /// The shell holds the chunks, and has yet to report on them if true.
    gathering: Option<bool>,
    /// The groups that its Python process has been told of.
    keys: BTreeSet<String>,
    /// Answers of its Python process that are on their way.
    answers: VecDeque<ProcessEvent>,
}

struct World {
    chance: Chance,
    bug: Option<Bug>,
    now: u64,
    hosts: Vec<Host>,
    members: Vec<usize>,
    image: Image,
    source_keeps: bool,
    gateway: Gateway,
    crashes: u64,
    proposals: Vec<(usize, ProposalId, Arc<Command>)>,
    log: Vec<Arc<Command>>,
    state: KernelState,
    tickets: u64,
    has_run: bool,
    /// A cell was refused for the lack of the origin.
    has_refused: bool,
    violation: Option<&'static str>,
}

fn name(host: usize) -> NodeName {
    NodeName::from(format!("h{host}"))
}

impl World {
    fn new(seed: u64, bug: Option<Bug>) -> Self {
        let group = |name: &str| Group {
            key: name.to_owned(),
            names: vec![name.to_owned()],
            rank: 3,
            inline: Bytes::new(),
            buffers: vec![Buffer {
                size: 1,
                chunks: vec![BlobId::of(name.as_bytes())],
            }],
        };
        let mut chance = Chance::new(seed);
        let first = chance.below(3);
        let mut world = Self {
            chance,
            bug,
            now: 100_000_000,
            hosts: (0..HOSTS).map(|_| Host::default()).collect(),
            members: (first..first + 3).collect(),
            image: Image::new(VARIABLES.map(group).into(), Vec::new(), 5),
            source_keeps: true,
            gateway: Gateway::Asks,
            crashes: 0,
            proposals: Vec::new(),
            log: Vec::new(),
            state: KernelState::default(),
            tickets: 0,
            has_run: false,
            has_refused: false,
            violation: None,
        };
        for host in &mut world.hosts[..3] {
            host.holds = bug != Some(Bug::HoldReleasedEarly);
            host.disk.extend(world.image.chunks());
        }
        // Only a majority of the source's hosts needs to have a chunk.
        world.hosts[world.chance.below(3)].disk.pop_first();
        for host in world.members.clone() {
            world.start(host);
        }
        world
    }

    fn run(mut self, crashes: bool) -> Self {
        for _ in 0..400 {
            let (host, member) = (self.chance.below(HOSTS), self.members[self.chance.below(3)]);
            match self.chance.below(40) {
                0 if crashes && self.chance.one_in(3) => self.crash(host),
                1 if crashes && self.chance.one_in(20) && self.gateway == Gateway::Asks => {
                    self.crashes += 1;
                    self.end_request(Gateway::Failed);
                }
                2..=4 => self.source_keeps = false,
                5..=14 => self.collect(host),
                15..=16 => self.submit(member),
                17..=19 => self.ask(member),
                20..=22 => self.gather(member),
                23..=26 => self.commit(),
                _ => self.work(member),
            }
        }
        // The faults stop, and the source is gone.
        self.source_keeps = false;
        for turn in 0..120 {
            let member = self.members[turn % 3];
            self.ask(member);
            self.gather(member);
            self.commit();
            self.work(member);
            self.submit(member);
            self.collect(turn % HOSTS);
        }
        let is_whole = self.gateway == Gateway::Succeeded && self.has_run;
        self.check(
            self.crashes > 0 || is_whole,
            "a fork has failed although nothing has crashed",
        );
        self
    }

    fn check(&mut self, holds: bool, violation: &'static str) {
        self.violation = self.violation.or_else(|| (!holds).then_some(violation));
    }

    fn check_chunks(&mut self) {
        let copies = |chunk| {
            self.members
                .iter()
                .filter(|host| self.hosts[**host].disk.contains(&chunk))
                .count()
        };
        let is_safe = self
            .state
            .manifest()
            .blobs()
            .into_iter()
            .all(|chunk| copies(chunk) >= 2);
        self.check(is_safe, "a chunk of the fork is not on a majority of its hosts");
    }

    fn start(&mut self, host: usize) {
        let members = self.members.iter().map(|host| Member {
            replica: *host as u64 + 1,
            host: name(*host),
        });
        let membership = Membership {
            members: members.collect(),
            change: None,
        };
        let me = Executor {
            replica: host as u64 + 1,
            incarnation: 1,
            life: self.crashes,
        };
        let mut spec = Specification::default();
        if self.bug != Some(Bug::OriginNotNamed) {
            spec.origin = Some("mark".to_owned());
        }
        let kernel = KernelId::parse("00000000-0000-4000-8000-000000000001").expect("a UUID");
        self.hosts[host].replica = Some(Replica {
            core: Core::new(kernel, me, name(host), spec, membership, settings(None)),
            applied: 0,
            gathering: None,
            keys: BTreeSet::new(),
            answers: VecDeque::new(),
        });
        let peers = (0..HOSTS).map(|peer| (name(peer), Liveness::Up { incarnation: 1 }));
        self.step(host, Event::Peers(peers.collect()));
    }

    /// The host starts again with its disk, and without its holds.
    fn crash(&mut self, host: usize) {
        self.crashes += 1;
        self.hosts[host].holds = false;
        self.proposals.retain(|(from, ..)| *from != host);
        if self.members.contains(&host) {
            self.start(host);
        }
    }

    fn collect(&mut self, host: usize) {
        let gathers = |host: &Host| host.replica.as_ref().is_some_and(|replica| replica.gathering.is_some());
        let is_held = self.hosts[host].holds || self.hosts.iter().any(gathers);
        let Host { disk, replica, .. } = &mut self.hosts[host];
        let is_behind = replica.as_ref().is_some_and(|replica| replica.applied < self.log.len());
        if !(is_held || is_behind || self.source_keeps && host < 3) {
            let kept = replica.as_ref().map(|replica| replica.core.state().manifest().blobs());
            disk.retain(|chunk| kept.as_ref().is_some_and(|kept| kept.contains(chunk)));
        }
        self.check_chunks();
    }

    fn submit(&mut self, host: usize) {
        self.tickets += 1;
        let header = json!({"msg_id": format!("cell-{}", self.tickets), "msg_type": "execute_request"});
        let message = JupyterMessage::build(&header, Bytes::from_static(b"{}"), &json!({"code": "a"}));
        let request = KernelRequest::Submit {
            origin: Origin {
                gateway: NodeName::from("g"),
                connection: 1,
            },
            channel: Channel::Shell,
            fields: message.header_fields().expect("a header"),
            message,
        };
        let ticket = Ticket(self.tickets);
        self.step(host, Event::Request { ticket, request });
    }

    /// The gateway sends the image, also to a second replica while the first one is at work.
    fn ask(&mut self, host: usize) {
        if self.gateway == Gateway::Asks {
            self.tickets += 1;
            let seed = Box::new(Seed {
                image: self.image.clone(),
                from: (0..3).map(name).collect(),
                is_asleep: false,
            });
            let ticket = Ticket(self.tickets);
            self.step(host, Event::Seed { ticket, seed });
        }
    }

    fn end_request(&mut self, end: Gateway) {
        self.gateway = end;
        for host in &mut self.hosts {
            host.holds = false;
        }
    }

    /// The shell fetches the chunks from the source's hosts, and settles them on one more member.
    fn gather(&mut self, host: usize) {
        let Some(awaited @ true) = &mut self.replica(host).gathering else {
            return;
        };
        *awaited = false;
        let chunks = self.image.chunks();
        let is_there = |chunk| {
            [0, 1, 2, host]
                .iter()
                .any(|host| self.hosts[*host].disk.contains(chunk))
        };
        if !chunks.iter().all(is_there) {
            return self.step(host, Event::Gathered(Err(ErrorCode::OriginGone.error("gone"))));
        }
        let mut others = self.members.iter().copied().filter(|other| *other != host);
        let other = others
            .nth(self.chance.below(2))
            .filter(|_| self.bug != Some(Bug::NotSettled));
        for host in other.into_iter().chain([host]) {
            self.hosts[host].disk.extend(&chunks);
        }
        self.step(host, Event::Gathered(Ok(())));
    }

    /// The log takes a proposal or loses it, and its replica may not hear which.
    fn commit(&mut self) {
        if self.proposals.is_empty() {
            return;
        }
        let (host, id, command) = self.proposals.remove(self.chance.below(self.proposals.len()));
        let fate = self.chance.below(6);
        if fate > 0 {
            let has_started = matches!(self.state.apply(&command), Applied::Started { .. });
            let has_origin = VARIABLES.iter().all(|key| self.state.manifest().get(key).is_some());
            self.check(!has_started || has_origin, "a cell has started without the origin");
            self.log.push(command);
            self.check_chunks();
        }
        if fate < 2 {
            self.step(host, Event::ProposalFailed(id));
        }
    }

    /// Time passes, the replica applies an entry, and its process answers.
    fn work(&mut self, host: usize) {
        self.now += 20_000;
        self.step(host, Event::Tick);
        let applied = self.replica(host).applied;
        if let Some(command) = self.log.get(applied).cloned() {
            self.replica(host).applied += 1;
            self.step(host, Event::Applied(command));
        }
        if let Some(answer) = self.replica(host).answers.pop_front() {
            self.step(host, Event::Child(answer));
        }
    }

    fn replica(&mut self, host: usize) -> &mut Replica {
        self.hosts[host].replica.as_mut().expect("a member")
    }

    fn step(&mut self, host: usize, event: Event) {
        let now = self.now;
        for action in self.replica(host).core.step(now, event) {
            match action {
                Action::Propose { id, command } => self.proposals.push((host, id, command)),
                Action::Gather { .. } => self.replica(host).gathering = Some(true),
                Action::StopGathering => self.replica(host).gathering = None,
                Action::Publish {
                    body: EventBody::Reply { message, .. },
                    ..
                } => self.has_refused |= String::from_utf8_lossy(&message.content).contains("NB0466"),
                Action::Child(command) => self.command(host, command),
                Action::Answer { reply, .. } if self.gateway == Gateway::Asks => match reply {
                    KernelReply::Seeded => {
                        let is_true = !self.state.is_new() || self.bug == Some(Bug::OriginNotNamed);
                        self.check(is_true, "a fork is reported before the log has it");
                        self.end_request(Gateway::Succeeded);
                    }
                    KernelReply::Refused(_) => self.end_request(Gateway::Failed),
                    _ => {}
                },
                _ => {}
            }
        }
    }

    fn command(&mut self, host: usize, command: ChildCommand) {
        let replica = self.replica(host);
        match command {
            ChildCommand::Start => {
                replica.keys.clear();
                replica.answers = [ProcessEvent::Ready { pid: 7 }].into();
            }
            ChildCommand::Apply(apply) => {
                let groups = apply.groups.iter().chain(&apply.deferred);
                replica.keys.extend(groups.map(|group| group.key.clone()));
                let (id, failed) = (apply.id, Vec::new());
                replica.answers.push_back(ProcessEvent::Applied { id, failed });
            }
            ChildCommand::Run { .. } => {
                let has_origin = VARIABLES.iter().all(|key| replica.keys.contains(*key));
                self.check(has_origin, "a cell runs in a process without the origin");
                self.has_run = true;
            }
            _ => {}
        }
    }
}

#[test]
fn a_fork_has_its_whole_origin_or_runs_no_cell() {
    let (mut failed, mut survived) = (0, 0);
    for seed in seeds(SEEDS) {
        let world = World::new(seed, None).run(seed % 3 > 0);
        assert_eq!(
            world.violation, None,
            "NBOS_SEED={seed} cargo test -p nbos-kernel --lib forks"
        );
        failed += u64::from(world.gateway == Gateway::Failed);
        survived += u64::from(world.crashes > 0 && world.has_run);
    }
    let is_enough = failed > 0 && survived > SEEDS / 10;
    assert!(
        is_enough || seeds(SEEDS).count() < SEEDS as usize,
        "{failed} failed, {survived} survived a crash"
    );
}

#[test]
fn a_cell_waits_for_the_origin_and_is_refused_when_no_gateway_brings_it() {
    let mut world = World::new(0, None);
    let first = world.members[0];
    world.submit(first);
    for is_refused in [false, true] {
        world.now += 15_000_000;
        world.work(first);
        assert_eq!((world.has_refused, world.proposals.len()), (is_refused, 0));
    }
}

#[test]
fn the_schedules_find_planted_bugs() {
    for (bug, violation) in [
        (Bug::HoldReleasedEarly, "a fork has failed although nothing has crashed"),
        (Bug::NotSettled, "a chunk of the fork is not on a majority of its hosts"),
        (Bug::OriginNotNamed, "a cell has started without the origin"),
    ] {
        let finds = |seed| World::new(seed, Some(bug)).run(false).violation == Some(violation);
        assert!((0..SEEDS).any(finds), "{bug:?} is not found");
    }
}
