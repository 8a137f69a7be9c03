use nbos_control::{Command, ScaleCommand};
use nbos_protocol::KernelSpec;

use super::*;

const H1: HostId = HostId(0);

struct Scene {
    state: ControlState,
    loads: BTreeMap<NodeName, HostLoad>,
    observer: Observer,
    standing: Standing,
}

impl Scene {
    fn new(hosts: &[&str]) -> Self {
        let mut scene = Self {
            state: ControlState::default(),
            loads: BTreeMap::new(),
            observer: Observer::default(),
            standing: Standing::Up,
        };
        hosts.iter().for_each(|host| scene.register(host));
        scene
    }

    fn register(&mut self, host: &str) {
        self.state.apply(Command::RegisterHost {
            host: NodeName::from(host),
            incarnation: 1,
            gpus: 4,
        });
    }

    fn load(&mut self, host: &str, cells: &[(KernelId, u32)]) {
        let load = HostLoad {
            gpus: 4,
            cells: cells.to_vec(),
            ..HostLoad::default()
        };
        self.loads.insert(NodeName::from(host), load);
    }

    /// What is told, `standing` being that of `h1`.
    fn told(&mut self) -> Vec<Event> {
        let h1 = NodeName::from("h1");
        let standing = self.standing;
        self.observer.observe(&Seen {
            state: &self.state,
            loads: &self.loads,
            standing: &|host| if *host == h1 { standing } else { Standing::Up },
            configured: &[],
        })
    }
}

fn up(host: HostId, origin: Origin) -> Event {
    let capacity = Capacity {
        gpus: 4,
        ..Capacity::default()
    };
    Event::HostUp { host, capacity, origin }
}

#[test]
fn an_ordered_host_comes_goes_up_drains_and_ends() {
    let mut scene = Scene::new(&["h1"]);
    assert_eq!(scene.told(), [up(H1, Origin::Configured)]);
    assert_eq!(scene.told(), [], "nothing is told twice");
    scene.state.apply(Command::Scale(ScaleCommand::Order {
        count: 1,
        max: 2,
        first: "127.0.0.1:7700".parse().unwrap(),
    }));
    let host = HostId(1);
    assert_eq!(scene.told(), [Event::HostComing { host }]);
    scene.register("auto-1");
    assert_eq!(scene.told(), [up(host, Origin::Ordered)]);
    let name = NodeName::from("auto-1");
    scene.state.apply(Command::SetDuty {
        host: name.clone(),
        duty: Duty::Draining,
    });
    assert_eq!(scene.told(), [Event::HostDraining { host }]);
    scene.observer = Observer::default();
    let successor = scene.told();
    assert_eq!(
        successor.len(),
        3,
        "one that begins now learns what there is: {successor:?}"
    );
    scene.state.apply(Command::Scale(ScaleCommand::Retire { host: name }));
    assert!(matches!(scene.told()[..], [Event::HostGone { .. }]));
}

#[test]
fn an_ordered_host_that_a_new_policy_cannot_reach_yet_is_known_as_ordered() {
    let mut scene = Scene::new(&[]);
    scene.state.apply(Command::Scale(ScaleCommand::Order {
        count: 1,
        max: 1,
        first: "127.0.0.1:7700".parse().unwrap(),
    }));
    scene.register("auto-1");
    let told = scene.observer.observe(&Seen {
        state: &scene.state,
        loads: &scene.loads,
        standing: &|_| Standing::Away,
        configured: &[],
    });
    assert_eq!(told, [up(H1, Origin::Ordered), Event::HostAway { host: H1 }]);
}

#[test]
fn a_host_that_does_not_answer_is_away_then_lost_then_back() {
    let mut scene = Scene::new(&["h1"]);
    scene.told();
    for (standing, event) in [
        (Standing::Away, Event::HostAway { host: H1 }),
        (Standing::Lost, Event::HostLost { host: H1 }),
        (Standing::Up, up(H1, Origin::Configured)),
    ] {
        scene.standing = standing;
        assert_eq!(scene.told(), [event]);
    }
}

#[test]
fn kernels_and_their_cells_are_followed() {
    let mut scene = Scene::new(&["h1", "h2", "h3"]);
    scene.told();
    let id = KernelId::random();
    scene.state.apply(Command::CreateKernel {
        id,
        spec: KernelSpec {
            gpus: 2,
            ..KernelSpec::default()
        },
        hosts: ["h1", "h2", "h3"].map(NodeName::from).to_vec(),
        at_us: 0,
    });
    let kernel = KernelNo(0);
    let home = Event::KernelAt {
        kernel,
        need: Need {
            gpus: 2,
            ..Need::default()
        },
        hosts: [HostId(0), HostId(1), HostId(2)].into_iter().collect(),
        moving: false,
    };
    assert_eq!(scene.told(), std::slice::from_ref(&home));
    scene.load("h2", &[(id, 2), (KernelId::random(), 1)]);
    let started = Event::CellStarted {
        kernel,
        host: HostId(1),
        gpus: 2,
    };
    assert_eq!(
        scene.told(),
        [started],
        "of a kernel that is not known, nothing is told"
    );
    // GPUs are held for its next cell elsewhere: until that starts, the cell is where it was.
    scene.load("h1", &[(id, 2)]);
    assert_eq!(scene.told(), []);
    scene.load("h2", &[]);
    let moved = Event::CellStarted {
        kernel,
        host: HostId(0),
        gpus: 2,
    };
    assert_eq!(scene.told(), [Event::CellEnded { kernel }, moved]);
    scene.observer.forget(&id);
    assert_eq!(scene.told(), [home], "told again after a move that failed");
    scene.state.apply(Command::DeleteKernel { id });
    assert_eq!(scene.told(), [Event::KernelClosed { kernel }]);
}

#[test]
fn hosts_of_the_configuration_are_expected_before_they_have_registered() {
    let configured = [NodeName::from("h1")];
    let events = Observer::default().observe(&Seen {
        state: &ControlState::default(),
        loads: &BTreeMap::new(),
        standing: &|_| Standing::Up,
        configured: &configured,
    });
    assert_eq!(events, [Event::HostAway { host: H1 }]);
}
