use super::super::OwnOptions;
use super::*;
use crate::Policy;
use crate::event::{Bounds, Capacity, Origin};
use crate::vrams::Vrams;

/// A cluster of hosts with one GPU each, to which hosts can be added up to `max`.
struct Scene {
    policy: Own,
    now: Micros,
}

impl Scene {
    fn new(hosts: u32, max: u32, max_subscription: u64) -> Self {
        let bounds = Bounds {
            min: hosts,
            max,
            replicas: 3,
            // Where no host is added, the number of GPUs of a new host is not known.
            gpus: u32::from(max > hosts),
            start_within: 60_000_000,
        };
        let options = OwnOptions {
            max_subscription: Ratio::from_millis(max_subscription),
            ..OwnOptions::default()
        };
        let mut scene = Self {
            policy: Own::new(bounds, options),
            now: 0,
        };
        for host in 0..hosts {
            scene.step(&Event::HostAway { host: HostId(host) });
            scene.up(host, Origin::Configured);
        }
        scene
    }

    fn step(&mut self, event: &Event) -> Vec<Action> {
        self.now += 100_000;
        let mut actions = Vec::new();
        self.policy.step(self.now, event, &mut actions);
        actions
    }

    fn up(&mut self, host: u32, origin: Origin) {
        let capacity = Capacity {
            gpus: 1,
            ..Capacity::default()
        };
        let host = HostId(host);
        self.step(&Event::HostUp { host, capacity, origin });
    }

    fn want(&mut self, kernel: u32) -> Vec<Action> {
        let need = Need {
            gpus: 1,
            ..Need::default()
        };
        let kernel = KernelNo(kernel);
        self.step(&Event::KernelWanted { kernel, need })
    }
}

fn hosts(actions: &[Action]) -> Vec<u32> {
    match actions {
        [Action::Place { hosts, .. }] => hosts.iter().map(|host| host.0).collect(),
        other => panic!("no place: {other:?}"),
    }
}

#[test]
fn kernels_of_one_moment_spread_like_others() {
    let mut scene = Scene::new(4, 4, 7_000);
    let mut replicas = [0; 4];
    let mut executors = [0; 4];
    for kernel in 0..4 {
        let placed = hosts(&scene.want(kernel));
        assert_eq!(
            placed,
            hosts(&scene.want(kernel)),
            "a kernel that is asked for twice is not in its own way"
        );
        executors[placed[0] as usize] += 1;
        placed.iter().for_each(|host| replicas[*host as usize] += 1);
    }
    assert_eq!((replicas, executors), ([3; 4], [1; 4]));
}

#[test]
fn a_kernel_beyond_the_limit_brings_a_host_and_waits_for_it() {
    let mut scene = Scene::new(3, 4, 500);
    assert_eq!(hosts(&scene.want(0)), [0, 1, 2]);
    let refused = |actions: &[Action]| matches!(actions.last(), Some(Action::Refuse { .. }));
    let first = scene.want(1);
    assert!(
        refused(&first) && first.contains(&Action::AddHosts { count: 1 }),
        "{first:?}"
    );
    assert!(refused(&scene.want(1)));
    scene.step(&Event::HostComing { host: HostId(3) });
    assert!(refused(&scene.want(1)), "it is on its way");
    // The host has registered, but the node that places kernels has no link to it yet.
    scene.step(&Event::HostAway { host: HostId(3) });
    assert!(refused(&scene.want(1)));
    scene.up(3, Origin::Ordered);
    assert!(
        hosts(&scene.want(1)).contains(&3),
        "the new host is used, though it alone does not do"
    );
}

#[test]
fn no_kernel_waits_for_a_host_for_ever() {
    let mut scene = Scene::new(3, 4, 500);
    scene.want(0);
    let tries = (0..200).take_while(|_| matches!(scene.want(1).last(), Some(Action::Refuse { .. })));
    assert_eq!(tries.count(), 150, "fifteen seconds");
}

#[test]
fn hosts_that_are_away_for_a_moment_complete_a_majority() {
    let mut scene = Scene::new(3, 3, 7_000);
    scene.step(&Event::HostAway { host: HostId(1) });
    assert_eq!(hosts(&scene.want(0)), [0, 2, 1]);
    scene.step(&Event::HostAway { host: HostId(0) });
    assert!(
        matches!(scene.want(1).last(), Some(Action::Refuse { .. })),
        "one of three is no majority"
    );
}

#[test]
fn a_cell_that_waits_before_the_end_of_the_last_is_known_finds_room() {
    let mut scene = Scene::new(4, 4, 7_000);
    let placed = hosts(&scene.want(0));
    let (kernel, gpus) = (KernelNo(0), 1);
    let host = HostId(placed[0]);
    scene.step(&Event::CellStarted { kernel, host, gpus });
    let told = scene.step(&Event::CellWaits { kernel, gpus });
    assert!(matches!(told[..], [Action::Move { .. }]), "{told:?}");
    assert_eq!(scene.step(&Event::CellEnded { kernel }), [], "old news");
}

#[test]
fn hosts_that_are_never_added_have_no_size() {
    let mut scene = Scene::new(3, 3, 7_000);
    for kernel in (0..20).map(KernelNo) {
        let host = HostId(hosts(&scene.want(kernel.0))[0]);
        scene.step(&Event::CellStarted { kernel, host, gpus: 1 });
        scene.step(&Event::Tick);
        scene.step(&Event::CellEnded { kernel });
        assert_eq!(scene.step(&Event::Tick), []);
    }
}

/// A large GPU and small slices.
fn uneven(host: u32, slices: usize) -> Event {
    let each = std::iter::once(80).chain(std::iter::repeat_n(10, slices));
    let vrams: Vrams = each.collect();
    let capacity = Capacity {
        gpus: vrams.of(0),
        vram: vrams.least(),
        memory: 0,
        vrams,
    };
    let (host, origin) = (HostId(host), Origin::Configured);
    Event::HostUp { host, capacity, origin }
}

#[test]
fn a_small_slice_keeps_no_kernel_off_the_large_gpu_beside_it() {
    let mut scene = Scene::new(4, 4, 7_000);
    for host in 0..4 {
        scene.step(&uneven(host, 2));
    }
    let need = |gpus, vram| Need { gpus, vram, memory: 0 };
    let mut wants = |kernel, need| {
        let kernel = KernelNo(kernel);
        scene.step(&Event::KernelWanted { kernel, need })
    };
    assert_eq!(hosts(&wants(0, need(1, 80))).len(), 3);
    assert_eq!(hosts(&wants(1, need(3, 10))).len(), 3);
    let Some(Action::Refuse { refusal, .. }) = wants(2, need(2, 11)).pop() else {
        panic!("no host has two such GPUs");
    };
    assert_eq!(refusal.hosts_with(Reason::Vram), 4);
}

#[test]
fn a_cell_that_waits_for_a_large_gpu_goes_where_one_is_idle() {
    let mut scene = Scene::new(5, 5, 7_000);
    for host in 0..5 {
        scene.step(&uneven(host, 2));
    }
    let need = Need {
        gpus: 1,
        vram: 80,
        memory: 0,
    };
    let place = |scene: &mut Scene, kernel, on: [u32; 3]| {
        let hosts: Hosts = on.map(HostId).into_iter().collect();
        scene.step(&Event::KernelAt {
            kernel: KernelNo(kernel),
            need,
            hosts,
            moving: false,
        });
    };
    place(&mut scene, 0, [0, 1, 2]);
    place(&mut scene, 1, [3, 1, 2]);
    let (kernel, host, gpus) = (KernelNo(1), HostId(3), 1);
    // Two small slices are idle on this host.
    scene.step(&Event::CellStarted { kernel, host, gpus });
    let orders = scene.step(&Event::CellWaits {
        kernel: KernelNo(0),
        gpus: 1,
    });
    assert!(matches!(orders[..], [Action::Move { to: HostId(4), .. }]), "{orders:?}");
}

/// Host 2 has a GPU, and the others have none.
fn with_one_gpu_host(hosts: u32) -> Scene {
    let mut scene = Scene::new(hosts, hosts, 7_000);
    for host in (0..hosts).filter(|host| *host != 2).map(HostId) {
        let (capacity, origin) = (Capacity::default(), Origin::Configured);
        scene.step(&Event::HostUp { host, capacity, origin });
    }
    scene
}

#[test]
fn standbys_live_on_hosts_without_gpus_where_too_few_have_them() {
    let mut scene = with_one_gpu_host(3);
    for kernel in 0..30 {
        assert_eq!(
            hosts(&scene.want(kernel)),
            [2, 0, 1],
            "also beyond the limit of subscription"
        );
    }
    let mut scene = with_one_gpu_host(3);
    scene.step(&Event::HostAway { host: HostId(0) });
    assert_eq!(hosts(&scene.want(0)), [2, 1, 0], "a majority is there");
    scene.step(&Event::HostAway { host: HostId(2) });
    assert!(
        matches!(scene.want(1).last(), Some(Action::Refuse { .. })),
        "no host could run its cells"
    );
}

#[test]
fn a_lost_standby_is_replaced_without_gpus_and_the_only_replica_with_gpus_is_not() {
    let moves = |lost| {
        let mut scene = with_one_gpu_host(4);
        assert_eq!(hosts(&scene.want(0)), [2, 0, 1]);
        scene.step(&Event::HostLost { host: HostId(lost) })
    };
    assert!(
        matches!(moves(0)[..], [Action::Move { to: HostId(3), .. }]),
        "{:?}",
        moves(0)
    );
    assert_eq!(moves(2), []);
}

#[test]
fn a_kernel_starts_while_one_of_three_hosts_is_drained_or_lost() {
    let host = HostId(0);
    for absence in [Event::HostDraining { host }, Event::HostLost { host }] {
        let mut scene = Scene::new(3, 3, 7_000);
        scene.step(&absence);
        assert_eq!(hosts(&scene.want(0)), [1, 2, 0]);
        scene.step(&Event::HostDraining { host: HostId(1) });
        assert!(matches!(scene.want(1).last(), Some(Action::Refuse { .. })));
    }
}

#[test]
fn a_cell_whose_replica_has_arrived_causes_no_second_move_until_it_says_again_that_it_waits() {
    let mut scene = Scene::new(5, 5, 7_000);
    let mut homes: Hosts = hosts(&scene.want(0)).into_iter().map(HostId).collect();
    let (kernel, gpus) = (KernelNo(0), 1);
    let [Action::Move { from, to, .. }] = scene.step(&Event::CellWaits { kernel, gpus })[..] else {
        panic!("no move");
    };
    homes.retain(|host| *host != from);
    homes.push(to);
    let need = Need {
        gpus,
        ..Need::default()
    };
    let arrived = Event::KernelAt {
        kernel,
        need,
        hosts: homes,
        moving: false,
    };
    assert_eq!([scene.step(&arrived), scene.step(&Event::Tick)], [[], []]);
    assert!(matches!(
        scene.step(&Event::CellWaits { kernel, gpus })[..],
        [Action::Move { .. }]
    ));
}

#[test]
fn an_empty_host_is_kept_the_longer_the_slower_it_started_but_not_without_end() {
    let kept_seconds = |start_seconds: u64| {
        let (mut scene, host) = (Scene::new(3, 4, 7_000), HostId(3));
        scene.step(&Event::HostComing { host });
        scene.now += start_seconds * 1_000_000;
        scene.up(3, Origin::Ordered);
        let ticks = (0..10_000).position(|_| scene.step(&Event::Tick) == [Action::DrainHost { host }]);
        ticks.map(|ticks| (ticks + 1) / 10)
    };
    assert_eq!([15, 305, 86_400].map(kept_seconds), [22, 240, 900].map(Some));
}
