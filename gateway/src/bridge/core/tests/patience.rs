//! How long clients wait, and how often replicas are asked meanwhile: minutes and hours of simulated time.

use nbos_protocol::CellOutput;
use nbos_protocol::internal::ErrorCode;
use proptest::prelude::*;

use super::*;

const MINUTE: Millis = 60_000;

/// Calls that one instant may bring; more means that the bridge asks in a circle.
const CALLS_AT_ONCE: usize = 100;

/// The core, replicas that answer each call at once, and what came of it.
struct Simulation {
    core: Core,
    now: Millis,
    todo: Vec<Action>,
    calls: usize,
    failed: Vec<(Millis, String, Failure)>,
    delivered: Vec<String>,
    events: u64,
}

impl Simulation {
    /// A gateway on `local` whose client has just connected; of the kernel's three hosts these are up.
    fn new(local: &str, up: &[usize]) -> Self {
        let mut core = Core::new(NodeName::from(local), limits(), 3);
        core.step(0, Event::Placed((0..3).map(host).collect()));
        core.step(0, Event::Peers(only_up(up)));
        let (_, todo) = core.attach(0, "s", CLIENT, SocketId(1));
        Self {
            core,
            now: 0,
            todo,
            calls: 0,
            failed: Vec::new(),
            delivered: Vec::new(),
            events: 0,
        }
    }

    fn step(&mut self, event: Event) {
        let actions = self.core.step(self.now, event);
        self.todo.extend(actions);
    }

    fn send(&mut self, id: &str, msg_type: &str) {
        self.step(Event::FromClient {
            client: CLIENT,
            inbound: request(id, msg_type),
        });
    }

    /// Lets time pass; `answer` speaks for the replica on a host.
    fn run(&mut self, until: Millis, mut answer: impl FnMut(&NodeName, &Action) -> Answer) {
        loop {
            let mut at_once = 0;
            while !self.todo.is_empty() {
                for action in std::mem::take(&mut self.todo) {
                    let event = match &action {
                        Action::Submit { ticket, host, .. } => Event::Submitted {
                            ticket: *ticket,
                            answer: answer(host, &action),
                        },
                        Action::Subscribe { ticket, host, .. } => Event::Subscribed {
                            ticket: *ticket,
                            answer: answer(host, &action),
                        },
                        Action::Fail { request, failure, .. } => {
                            self.failed.push((self.now, msg_id(request), failure.clone()));
                            continue;
                        }
                        Action::Deliver { message, .. } => {
                            self.delivered.push(message.parent_fields().msg_id);
                            continue;
                        }
                        _ => continue,
                    };
                    at_once += 1;
                    assert!(at_once < CALLS_AT_ONCE, "asks without a pause at {}", self.now);
                    self.step(event);
                }
            }
            self.calls += at_once;
            match self.core.next_wake(self.now).filter(|at| *at <= until) {
                Some(at) => self.now = at,
                None => break self.now = until,
            }
            self.step(Event::Wake);
        }
    }

    fn kernel_says(&mut self, at: usize, body: EventBody) {
        self.events += 1;
        let cursor = Cursor {
            epoch: Epoch(1),
            number: self.events,
        };
        self.step(Event::FromKernel(KernelEvent {
            kernel: KernelId::random(),
            host: host(at),
            cursor,
            body,
        }));
    }

    fn output(&mut self, at: usize, id: &str) {
        let message = child_of(&request(id, "execute_request").message, "stream");
        let cell = Some(CellOutput {
            msg_id: id.to_owned(),
            number: 1,
        });
        self.kernel_says(at, EventBody::Iopub { cell, message });
    }

    fn reply(&mut self, at: usize, id: &str, gateway: &str, msg_type: &str) {
        let origin = Origin {
            gateway: NodeName::from(gateway),
            connection: CLIENT.0,
        };
        let message = child_of(&request(id, "").message, msg_type);
        let channel = Channel::Shell;
        self.kernel_says(
            at,
            EventBody::Reply {
                origin,
                channel,
                message,
            },
        );
    }
}

fn only_up(up: &[usize]) -> BTreeMap<NodeName, Health> {
    let health = |index| match up.contains(&index) {
        true => Health::Up { incarnation: 1 },
        false => Health::Down,
    };
    (0..3).map(|index| (host(index), health(index))).collect()
}

/// The executor on `h1` at work: it takes everything.
fn busy(to: &NodeName, call: &Action) -> Answer {
    match call {
        _ if *to != host(0) => Answer::Lost,
        Action::Subscribe { .. } => hello(1),
        _ => Answer::Reply(KernelReply::Accepted),
    }
}

/// A standby on `h1` whose executor is gone: it takes everything, and becomes the executor when it has a quorum.
fn vacant(to: &NodeName, call: &Action) -> Answer {
    match call {
        _ if *to != host(0) => Answer::Lost,
        Action::Subscribe { .. } => Answer::Reply(KernelReply::Refused(
            ErrorCode::NoExecutorYet.error("the executor is lost"),
        )),
        _ => Answer::Reply(KernelReply::Accepted),
    }
}

#[test]
fn what_is_asked_during_a_cell_of_hours_is_answered_after_it() {
    let mut world = Simulation::new("gateway", &[0, 1, 2]);
    world.send("cell", "execute_request");
    world.send("info", "kernel_info_request");
    world.send("comms", "comm_info_request");
    world.send("word", "complete_request");
    world.run(300 * MINUTE, busy);
    assert_eq!(world.failed, []);
    for (id, msg_type) in [
        ("cell", "execute_reply"),
        ("info", "kernel_info_reply"),
        ("comms", "comm_info_reply"),
        ("word", "complete_reply"),
    ] {
        world.reply(0, id, "gateway", msg_type);
    }
    world.run(301 * MINUTE, busy);
    assert_eq!(world.delivered, ["cell", "info", "comms", "word"]);
}

#[test]
fn a_cell_behind_a_paused_one_waits_until_the_executor_takes_it() {
    let mut world = Simulation::new("gateway", &[0, 1, 2]);
    world.send("cell", "execute_request");
    world.run(1_000, busy);
    world.output(0, "cell");
    world.send("next", "execute_request");
    world.run(5 * MINUTE, |to, call| match call {
        Action::Submit { .. } => Answer::Reply(KernelReply::Busy),
        _ => busy(to, call),
    });
    world.run(6 * MINUTE, busy);
    assert_eq!(world.failed, []);
    assert!(!world.core.pending.has_waiting());
}

#[test]
fn questions_of_a_long_cell_leave_room_for_cells() {
    let mut world = Simulation::new("gateway", &[0, 1, 2]);
    world.send("cell", "execute_request");
    world.send("info", "kernel_info_request");
    for key in 0..3 * limits().max_pending {
        world.send(&format!("key{key}"), "complete_request");
        world.run(world.now + 100, busy);
    }
    world.send("next", "execute_request");
    world.run(world.now + MINUTE, busy);
    assert_eq!(world.failed, []);
    for id in ["info", "next"] {
        assert!(world.core.pending.answered(CLIENT, id).is_some(), "{id} is kept");
    }
}

#[test]
fn a_cell_that_was_taken_without_a_quorum_ends_with_an_error() {
    for (name, replica) in [
        ("executor", busy as fn(&NodeName, &Action) -> Answer),
        ("standby", vacant),
    ] {
        let mut world = Simulation::new("h1", &[0]);
        world.run(5_000, replica);
        world.send("a", "execute_request");
        world.run(20_000, replica);
        world.send("b", "execute_request");
        world.run(5 * MINUTE, replica);
        let told: Vec<_> = world
            .failed
            .iter()
            .map(|(at, id, failure)| (*at / 1_000, id.as_str(), failure.clone()))
            .collect();
        let failure = Failure::Unreachable { taken: true };
        assert_eq!(told, [(65, "a", failure.clone()), (80, "b", failure)], "{name}");
    }
}

/// The client would run it again, and the replica, too.
#[test]
fn a_cell_that_a_replica_is_being_asked_to_take_may_still_run() {
    let mut gateway = Simulation::new("h0", &[0, 1, 2]);
    gateway.run(1_000, busy);
    gateway.send("cell", "execute_request");
    assert_eq!(submits(&gateway.todo).len(), 1, "its answer does not come");
    gateway.todo.clear();
    gateway.now += 2 * MINUTE;
    gateway.step(Event::Wake);
    gateway.run(gateway.now, busy);
    let (_, id, failure) = &gateway.failed[0];
    assert_eq!((id.as_str(), failure), ("cell", &Failure::Unreachable { taken: true }));
}

#[test]
fn a_running_cell_ends_when_its_quorum_stays_away_and_not_when_it_comes_back() {
    for (away, ends) in [(MINUTE / 2, false), (10 * MINUTE, false), (12 * MINUTE, true)] {
        let mut world = Simulation::new("h1", &[0, 1, 2]);
        world.send("cell", "execute_request");
        world.run(1_000, busy);
        world.output(0, "cell");
        world.run(120 * MINUTE, busy);
        world.step(Event::Peers(only_up(&[0])));
        world.run(120 * MINUTE + away, busy);
        world.step(Event::Peers(only_up(&[0, 2])));
        world.run(240 * MINUTE, busy);
        assert_eq!(!world.failed.is_empty(), ends, "away for {away} ms: {:?}", world.failed);
    }
}

#[test]
fn a_cell_that_runs_on_another_node_is_not_ended_for_what_this_one_cannot_reach() {
    let mut world = Simulation::new("gateway", &[0, 1, 2]);
    world.send("cell", "execute_request");
    world.run(1_000, busy);
    world.output(0, "cell");
    world.step(Event::Peers(only_up(&[0])));
    world.run(120 * MINUTE, busy);
    assert_eq!(world.failed, []);
}

#[test]
fn a_host_left_alone_is_asked_ever_more_rarely() {
    let mut world = Simulation::new("h1", &[0]);
    for id in ["a", "b", "c"] {
        world.send(id, "execute_request");
    }
    world.send("q", "kernel_info_request");
    world.run(10_000, vacant);
    let first = std::mem::take(&mut world.calls);
    world.run(50_000, vacant);
    assert!(first < 150, "{first} calls in the first ten seconds");
    assert!(world.calls < 200, "{} calls in the forty seconds after", world.calls);
}

fn any_answer() -> impl Strategy<Value = Answer> {
    let subscribed = |status| {
        Answer::Reply(KernelReply::Subscribed {
            epoch: Epoch(1),
            status,
        })
    };
    prop_oneof![
        Just(subscribed(ExecutionState::Idle)),
        Just(subscribed(ExecutionState::Busy)),
        Just(Answer::Reply(KernelReply::Accepted)),
        (0..3usize).prop_map(|at| Answer::Reply(KernelReply::Redirect { executor: host(at) })),
        Just(Answer::Reply(KernelReply::Busy)),
        Just(Answer::Reply(KernelReply::Refused(
            ErrorCode::NoExecutorYet.error(String::new())
        ))),
        Just(Answer::Absent),
        Just(Answer::Busy),
        Just(Answer::Lost),
    ]
}

proptest! {
    /// Replicas that contradict themselves and one another: the answers come in a fixed circle.
    #[test]
    fn whatever_replicas_answer_they_are_not_asked_without_a_pause(
        answers in prop::collection::vec(any_answer(), 1..12),
        cells in 1..6usize,
    ) {
        let mut world = Simulation::new("h1", &[0, 1, 2]);
        for cell in 0..cells {
            world.send(&format!("c{cell}"), "execute_request");
        }
        let mut circle = answers.iter().cycle();
        world.run(MINUTE, |_, _| circle.next().unwrap().clone());
        prop_assert!(world.calls < 1_000, "{} calls in a minute", world.calls);
    }
}
