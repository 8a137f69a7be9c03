//! Sessions pay for their bytes and imports, and the policy knows it.

use nbos_trace::internal::Group;
use nbos_trace::{Options, Profile, Window, synth};

use super::*;
use crate::baseline::reservation_reclaim;
use crate::bounds::reservation;
use crate::costs::Preset;
use crate::live::{documented, own};

/// Each cell has its second of submission, its seconds of work and its GPUs. Sessions have 10 GiB.
fn sessions(sessions: &[&[(u64, u32, u16)]]) -> Workload {
    let mut workload = Workload::default();
    for cells in sessions {
        workload.push(cells.iter().map(|(submit, lasts, gpus)| Task {
            submit_ms: submit * 1_000,
            duration_ms: lasts * 1_000,
            gpus: *gpus,
            utilisation: 0,
            vram_gib: 10,
        }));
    }
    workload
}

fn priced(workload: &mut Workload, changes: &str) -> Costs {
    let (mut costs, mut rates) = (Costs::default(), Rates::new(Preset::Measured));
    for (name, value) in changes.split(' ').filter_map(|change| change.split_once('=')) {
        rates.set(&mut costs, name, value).unwrap();
    }
    workload.habits.rates = rates;
    costs
}

/// With these costs a session takes 6 s to import, 3 s to load, 1 s to start CUDA, 2 s to upload and 8 s to send.
const ROUND: &str =
    "bind=0 warm-start=0 cold-start=0 load=0 sums=0 written=0 disk=0.3 transfer=0.2 host-start-deviation=0";

fn seconds(run: &Run) -> Vec<u64> {
    run.delays_us.iter().map(|us| us / SECOND_US).collect()
}

fn mean_delay(run: &Run) -> f64 {
    run.delays_us.iter().sum::<u64>() as f64 / 1e6 / run.delays_us.len() as f64
}

#[test]
fn other_devices_cost_a_process_that_loads_without_a_lease_or_stands_ready() {
    let mut workload = sessions(&[&[(0, 1, 1), (100, 1, 1), (200, 1, 2), (300, 1, 1)]]);
    let costs = priced(&mut workload, ROUND);
    let (run, traffic) = own(&workload, &costs, 1, 0);
    assert_eq!(
        (seconds(&run), run.at_once, traffic.new_processes),
        (vec![0, 0, 12, 3], 2, 2)
    );
    assert_eq!(run.held - run.active, u128::from((2 + 1) * 3 * SECOND_US));
    for (gib, last) in [(1, 6), (0, 12)] {
        let costs = priced(&mut workload, &format!("{ROUND} spare-memory={gib}"));
        assert_eq!(seconds(&own(&workload, &costs, 1, 0).0), [0, 0, 12, last]);
    }
}

#[test]
fn a_host_that_is_short_of_memory_has_sessions_load_again() {
    let mut workload = sessions(&[&[(0, 1, 1), (100, 1, 1)], &[(50, 1, 1), (200, 1, 1)]]);
    for (gib, delay) in [(20, 0), (15, 6)] {
        let costs = priced(&mut workload, &format!("{ROUND} host-memory={gib}"));
        assert_eq!(seconds(&own(&workload, &costs, 1, 0).0), [0, 0, delay, 0]);
    }
}

#[test]
fn the_ledger_serves_a_newcomer_before_the_other_sessions_of_a_busy_user() {
    let mut workload = sessions(&[
        &[(0, 100, 8)],
        &[(3, 100, 8)],
        &[(1, 100, 8)],
        &[(900, 1, 8)],
        &[(2, 100, 8)],
    ]);
    let costs = priced(&mut workload, ROUND);
    assert_eq!(seconds(&own(&workload, &costs, 1, 0).0)[3], 297);
    workload.habits.users = 2.try_into().ok();
    assert_eq!(seconds(&own(&workload, &costs, 1, 0).0)[3], 298);
}

#[test]
fn a_reservation_that_is_reclaimed_pays_the_same_prices() {
    let mut workload = sessions(&[&[(0, 1, 1), (100, 1, 1), (9_000, 1, 1)]]);
    let costs = priced(&mut workload, ROUND);
    assert_eq!(
        seconds(&reservation_reclaim(&workload, &costs, 9, 0)),
        [15, 0, 15 + 8 + 3 + 1 + 2]
    );
}

#[test]
fn a_lab_of_24_large_sessions_on_eight_gpus_waits_three_seconds_at_most() {
    let file = tempfile::NamedTempFile::new().unwrap();
    Group::Lab.write(24, 1, 7, &file).unwrap();
    let mut workload = Workload::new(&nbos_trace::read(file.path()).unwrap());
    let costs = priced(&mut workload, "written=0.03");
    let delay = mean_delay(&own(&workload, &costs, 1, 0).0);
    assert!((1.0..=3.0).contains(&delay), "{delay}");
}

#[test]
fn slow_hosts_leave_a_saving_and_large_sessions_move_less() {
    let made = synth(Options {
        profile: Profile::AdobeCoarse,
        sessions: 200,
        days: 10,
        seed: 5,
    });
    let [start, end] = [120, 137].map(|hours| std::time::Duration::from_secs(hours * 3_600));
    let mut workload = crate::jitter(&Workload::cut(made.sessions(), Window { start, end }), 0);
    let mut moves = Vec::new();
    for gib in [1, 16] {
        let costs = priced(&mut workload, &format!("host-start=300 state={gib}"));
        let (ours, reclaimed) = (
            own(&workload, &costs, 999, 0).0,
            reservation_reclaim(&workload, &costs, 999, 0),
        );
        assert!(mean_delay(&ours) < mean_delay(&reclaimed));
        for other in [
            reclaimed,
            documented(&workload, &costs, 999, 0).0,
            reservation(&workload, &costs, 999, 0),
        ] {
            assert!(ours.provisioned_gpu_hours() < other.provisioned_gpu_hours());
        }
        moves.push(ours.background_migrations);
    }
    assert!(moves[1] < moves[0], "{moves:?}");
}

#[test]
fn short_cells_do_not_chase_their_large_sessions_from_host_to_host() {
    let file = tempfile::NamedTempFile::new().unwrap();
    Group::Lab.write(80, 1, 7, &file).unwrap();
    let [start, end] = [0, 3_600].map(std::time::Duration::from_secs);
    let mut workload = Workload::cut(nbos_trace::read(file.path()).unwrap(), Window { start, end });
    let costs = priced(&mut workload, "written=0.03 host-start=60");
    let run = own(&workload, &costs, 999, 0).0;
    assert!(mean_delay(&run) < 5.0, "{}", mean_delay(&run));
    assert!(10 * (run.handovers + run.background_migrations) < run.followers);
}
