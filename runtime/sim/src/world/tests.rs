//! Random clusters with failures, checked after every event. `NBOS_SEEDS` says how many; a failure names its seed.

use nbos_policy::{Bounds, Documented, DocumentedOptions, Own, OwnOptions};
use nbos_trace::Random;

use super::guard::Guard;
use super::*;
use crate::bounds::{oracle_gpu, reservation};
use crate::workload::Task;

const MINUTE_MS: u64 = 60_000;

/// Some sessions of an hour or two, as people work.
fn workload(random: &mut Random) -> Workload {
    let mut workload = Workload::default();
    for _ in 0..=random.below(12) {
        let mut now = random.below(60 * MINUTE_MS);
        let usual = 1 << random.below(4);
        workload.push((0..=random.below(8)).map(|_| {
            let duration_ms = 1_000 + random.below(12 * MINUTE_MS) as u32;
            let submit_ms = now;
            now += random.below(15 * MINUTE_MS);
            Task {
                submit_ms,
                duration_ms,
                gpus: if random.below(4) == 0 { 1 } else { usual },
                utilisation: 0,
                vram_gib: 0,
            }
        }));
    }
    workload
}

fn check(seed: u64) -> Run {
    let mut random = Random::new(seed);
    let mut workload = workload(&mut random);
    let mut costs = Costs::default();
    if seed % 2 == 1 {
        let rates = &mut workload.habits.rates;
        *rates = Rates::new(crate::Preset::Measured);
        rates.set(&mut costs, "state", &(seed % 40).to_string()).unwrap();
    }
    let max = 5 + random.below(12) as u32;
    let bounds = Bounds {
        min: 3,
        max,
        replicas: 3,
        gpus: 8,
        start_within: 60_000_000,
    };
    let rules = Rules {
        declares: Declares::First,
        election: Election::First,
        configured: 3,
    };
    let faults = Faults {
        every_us: (1 + random.below(20)) * 60_000_000,
        away_us: (1 + random.below(10)) * 60_000_000,
    };
    let mut policy = Guard::new(Own::new(bounds, OwnOptions::default()), bounds);
    let mut witness = |view: &View<'_>| {
        let mut held = vec![0; view.idle.len()];
        for session in view.sessions {
            let mut hosts = session.hosts.to_vec();
            hosts.sort_unstable();
            hosts.dedup();
            assert_eq!(hosts.len(), 3, "seed {seed}: three distinct hosts");
            if let Some((host, gpus)) = session.runs {
                held[host.0 as usize] += gpus;
            }
        }
        for (idle, held) in view.idle.iter().zip(held) {
            // A cell is lent GPUs that its host has, and no two cells the same.
            assert_eq!(
                idle.map_or(0, |idle| 8 - idle),
                held,
                "seed {seed} at {} µs",
                view.now_us
            );
        }
        assert!(
            view.idle.iter().flatten().count() <= max as usize,
            "seed {seed}: too many hosts"
        );
    };
    let world = World::new(&workload, costs, rules, &mut policy, seed);
    let run = world.with_faults(faults).with_witness(&mut witness).run();
    assert_eq!(run.delays_us.len(), workload.cells(), "seed {seed}: a cell was lost");
    let least = oracle_gpu(&workload, &costs, max, seed).provisioned_gpu_hours();
    assert!(
        run.provisioned_gpu_hours() >= least - 1e-6,
        "seed {seed}: cheaper than the oracle"
    );
    run
}

#[test]
fn hosts_fail_and_nothing_is_lent_twice_or_lost() {
    let seeds = std::env::var("NBOS_SEEDS")
        .ok()
        .and_then(|seeds| seeds.parse().ok())
        .unwrap_or(200);
    let cut: u64 = (0..seeds).map(|seed| check(seed).cut).sum();
    assert!(cut > seeds / 10, "failures hit cells that run: {cut} of {seeds} seeds");
}

#[test]
fn the_same_seed_gives_the_same_run() {
    (0..20).for_each(|seed| assert_eq!(check(seed), check(seed)));
}

/// Sessions with pauses: what the policy exists for.
#[test]
fn is_between_the_oracle_and_a_reservation_where_people_pause() {
    let mut random = Random::new(7);
    let mut workload = Workload::default();
    for _ in 0..40 {
        let start = random.below(60 * MINUTE_MS);
        workload.push((0..12).map(|cell| Task {
            submit_ms: start + cell * 30 * MINUTE_MS + random.below(10 * MINUTE_MS),
            duration_ms: 3 * MINUTE_MS as u32,
            gpus: 8,
            utilisation: 0,
            vram_gib: 0,
        }));
    }
    let costs = Costs::default();
    let hours = |run: Run| run.provisioned_gpu_hours();
    let ours = hours(crate::live::nbos(&workload, &costs, 100, 1));
    assert!(ours < hours(reservation(&workload, &costs, 100, 1)) / 2.0, "{ours}");
    assert!(ours >= hours(oracle_gpu(&workload, &costs, 100, 1)));
}

#[test]
fn memory_crosses_the_bus_when_gpus_change_hands() {
    let costs = Costs {
        gpus_per_host: 1,
        transfer_us: 100_000,
        ..Costs::default()
    };
    let delays = |sessions: u64| {
        let mut workload = Workload::default();
        for session in 0..sessions {
            workload.push((0..5).map(|cell| Task {
                submit_ms: (2 * cell + session) * MINUTE_MS,
                duration_ms: 1_000,
                gpus: 1,
                utilisation: 0,
                vram_gib: 10,
            }));
        }
        crate::live::nbos(&workload, &costs, 1, 1).delays_us
    };
    let late = |delays: &[u64]| {
        let late = delays.iter().filter(|delay| **delay == costs.bind_us + 1_000_000);
        late.count()
    };
    let (alone, in_turns) = (delays(1), delays(2));
    assert_eq!((alone.len(), late(&alone)), (5, 0));
    assert_eq!((in_turns.len(), late(&in_turns)), (10, 8), "{in_turns:?}");
}

/// No cell or replica is on a host that goes, with any policy.
#[test]
fn hosts_go_without_hurting_anybody() {
    let (mut ours, mut documented) = (0, 0);
    for seed in 0..100 {
        let workload = workload(&mut Random::new(seed));
        let bounds = Bounds {
            min: 4,
            max: 20,
            replicas: 3,
            gpus: 8,
            start_within: 60_000_000,
        };
        let rules = Rules {
            declares: Declares::Largest,
            election: Election::MostIdle,
            configured: 4,
        };
        let mut guard = Guard::new(Own::new(bounds, OwnOptions::default()), bounds);
        simulate(&workload, Costs::default(), rules, &mut guard, seed);
        ours += guard.drained;
        let mut guard = Guard::new(Documented::new(bounds, DocumentedOptions::default()), bounds);
        simulate(&workload, Costs::default(), rules, &mut guard, seed);
        documented += guard.drained;
    }
    assert!(ours > 100 && documented > 10, "{ours} and {documented} hosts went");
}

/// On a cluster that cannot grow, a replica that moved to GPUs for which others are in line would be the last there too.
#[test]
fn replicas_do_not_chase_gpus_that_others_wait_for() {
    let mut random = Random::new(3);
    let mut workload = Workload::default();
    for _ in 0..66 {
        let gpus = 1 << random.below(4);
        workload.push((0..20).map(|cell| Task {
            submit_ms: cell * 10 * MINUTE_MS + random.below(10 * MINUTE_MS),
            duration_ms: 1_000 + random.below(16 * MINUTE_MS) as u32,
            gpus,
            utilisation: 0,
            vram_gib: 0,
        }));
    }
    let run = crate::live::nbos(&workload, &Costs::default(), 20, 1);
    let waited = run.delays_us.iter().filter(|delay| **delay > 60_000_000).count() as u64;
    assert!(
        waited > 300,
        "an overload: {waited} cells waited for more than a minute"
    );
    assert!(run.migrations < waited, "{} moves", run.migrations);
}
