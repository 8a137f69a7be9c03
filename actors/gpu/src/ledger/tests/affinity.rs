//! Requests that know the price of other devices than their own. The holder `p0` has CUDA on device 0.

use super::*;

const PATIENT: Duration = Duration::from_secs(600);

/// Device 0 of two is lent, and has been for so long.
fn busy_for(age: Duration) -> (GpuLedger, Instant, Lease) {
    let (mut ledger, then) = (ledger(2), Instant::now());
    let lease = lend(&mut ledger, then, "a", 1);
    ledger.stood_still(PATIENT);
    (ledger, then + age, lease)
}

fn ask(ledger: &mut GpuLedger, now: Instant, (device, host): (u32, u32), within: Duration) -> Vec<Action> {
    let (holder, device, host) = ("p0".to_owned(), device * SECOND, host * SECOND);
    let prices = Prices { device, host };
    ledger.step(now, Event::Prices { holder, prices });
    ledger.step(now, request(1, "p0", 1, 1, within))
}

fn devices(actions: &[Action]) -> Vec<u32> {
    granted(actions).iter().flat_map(|(_, lease)| indexes(lease)).collect()
}

#[test]
fn a_request_waits_for_its_own_device_and_leaves_the_free_one_to_others() {
    let (mut ledger, now, lease) = busy_for(SECOND);
    assert_eq!(ask(&mut ledger, now, (8, 0), PATIENT), []);
    assert_eq!(indexes(&lend(&mut ledger, now, "b", 1)), [1]);
    ledger.step(now + SECOND, Event::Undelivered { lease: lease.id });
    assert_eq!(devices(&clear(&mut ledger, now + SECOND, &lease)), [0]);
}

#[test]
fn the_wait_ends_at_the_price_or_early_enough_for_another_device() {
    for (within, most) in [(PATIENT, 8), (4 * SECOND, 2)] {
        let (mut ledger, now, _) = busy_for(SECOND);
        assert_eq!(ask(&mut ledger, now, (8, 0), within), []);
        let due = ledger.next_tick().expect("the wait has an end");
        assert!(due > now + (most - 1) * SECOND && due <= now + most * SECOND);
        assert_eq!(devices(&ledger.step(due, Event::Tick)), [1]);
    }
}

#[test]
fn a_lasting_lease_a_cheap_change_and_a_failed_device_are_not_waited_for() {
    for (age, price) in [(17, 8), (0, 0)] {
        let (mut ledger, now, _) = busy_for(age * SECOND);
        assert_eq!(devices(&ask(&mut ledger, now, (price, 0), PATIENT)), [1]);
    }
    let (mut ledger, now, _) = busy_for(SECOND);
    ask(&mut ledger, now, (8, 0), PATIENT);
    let (device, health) = (0, failed());
    assert_eq!(devices(&ledger.step(now, Event::Health { device, health })), [1]);
}

#[test]
fn other_hosts_are_asked_after_their_own_price() {
    let (mut ledger, now, _) = busy_for(SECOND);
    assert_eq!(refused(&ask(&mut ledger, now, (8, 0), Duration::ZERO)).len(), 1);
    assert_eq!(ask(&mut ledger, now, (8, 3), Duration::ZERO), []);
    assert_eq!(refused(&ledger.step(now + 3 * SECOND, Event::Tick)).len(), 1);
}
