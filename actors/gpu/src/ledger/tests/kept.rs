//! Devices on which a holder leaves copies of its memory.

use super::*;

/// Gives all devices of a lease back and leaves copies on them.
fn keep(ledger: &mut GpuLedger, now: Instant, lease: &Lease) -> Vec<Action> {
    let (ticket, stays) = (Ticket(2000), indexes(lease));
    let lease = lease.id;
    ledger.step(now, Event::Release { ticket, lease, stays })
}

#[test]
fn copies_stay_until_another_needs_the_device() {
    let (mut ledger, now) = (ledger(2), Instant::now());
    let first = lend(&mut ledger, now, "a", 1);
    assert_eq!(
        keep(&mut ledger, now, &first),
        [Action::Released(Ticket(2000))],
        "nothing else happens"
    );
    assert_eq!(ledger.view()[0].state, DeviceState::Free);
    assert_eq!(ledger.view()[0].kept_by.as_deref(), Some("a"));
    assert!(ledger.wanted().is_empty());
    // Another gets the device that has none, and the holder gets its own back as it is.
    let second = lend(&mut ledger, now, "b", 1);
    assert_eq!(indexes(&second), [1]);
    let again = lend(&mut ledger, now, "a", 1);
    assert_eq!(indexes(&again), [0]);
    keep(&mut ledger, now, &again);

    // "At once" is long enough for copies to go.
    let asked = ledger.step(now, request(3, "c", 1, 1, Duration::ZERO));
    assert_eq!(
        asked,
        [Action::Clear {
            device: 0,
            lease: again.id
        }]
    );
    assert_eq!(ledger.wanted(), BTreeMap::from([(0, Some("a".to_owned()))]));
    let later = now + Duration::from_millis(3);
    let vacated = ledger.step(later, Event::Vacated { devices: vec![0] });
    assert_eq!(
        vacated,
        [Action::Clear {
            device: 0,
            lease: again.id
        }],
        "looked at without a pause"
    );
    let (ticket, third) = granted(&clear(&mut ledger, later, &again)).pop().expect("granted");
    assert_eq!((ticket, indexes(&third)), (3, vec![0]));
    assert!(ledger.wanted().is_empty());
}

#[test]
fn of_devices_with_copies_the_one_given_back_first_is_vacated() {
    let (mut ledger, now) = (ledger(3), Instant::now());
    let leases = ["a", "b", "c"].map(|holder| lend(&mut ledger, now, holder, 1));
    for (second, lease) in [&leases[1], &leases[2], &leases[0]].into_iter().enumerate() {
        keep(&mut ledger, now + SECOND * second as u32, lease);
    }
    let later = now + 10 * SECOND;
    ledger.step(later, request(1, "d", 1, 2, SECOND));
    assert_eq!(
        ledger.wanted().into_keys().collect::<Vec<_>>(),
        [1, 2],
        "no more than it needs"
    );
}

#[test]
fn a_holder_whose_process_has_cuda_on_a_device_gets_that_one() {
    let (mut ledger, now) = (ledger(3), Instant::now());
    assert_eq!(indexes(&lend(&mut ledger, now, "p2", 1)), [2]);
    let other = lend(&mut ledger, now, "a", 1);
    assert_eq!(indexes(&other), [0]);
    keep(&mut ledger, now, &other);
    // Copies of others go: that is cheaper than another process.
    assert!(granted(&ledger.step(now, request(1, "p0", 1, 1, SECOND))).is_empty());
    assert_eq!(ledger.wanted(), BTreeMap::from([(0, Some("a".to_owned()))]));
    assert_eq!(indexes(&granted(&clear(&mut ledger, now, &other))[0].1), [0]);
    // Nor does it wait for a device that does not come clear, while another is free.
    let failed = ledger.step(
        now,
        Event::Health {
            device: 0,
            health: failed(),
        },
    );
    assert!(failed.iter().any(|it| matches!(it, Action::Ended { .. })));
    assert_eq!(indexes(&lend(&mut ledger, now, "p0", 1)), [1]);
}

#[test]
fn a_device_whose_holder_would_lose_something_is_vacated_last() {
    let (mut ledger, now) = (ledger(3), Instant::now());
    for (holder, loss) in [("a", Loss::Contents), ("b", Loss::Process), ("c", Loss::Nothing)] {
        let lease = lend(&mut ledger, now, holder, 1);
        keep(&mut ledger, now, &lease);
        let holder = holder.to_owned();
        ledger.step(now, Event::Risks { holder, loss });
    }
    ledger.step(now, request(1, "p0", 1, 1, 60 * SECOND));
    for (seconds, wanted) in [(0, &[2][..]), (5, &[2]), (11, &[1, 2]), (22, &[0, 1, 2])] {
        ledger.step(now + seconds * SECOND, Event::Tick);
        assert_eq!(Vec::from_iter(ledger.wanted().into_keys()), wanted, "after {seconds} s");
    }
}

#[test]
fn clearing_stops_when_nobody_waits() {
    let (mut ledger, now) = (ledger(1), Instant::now());
    let lease = lend(&mut ledger, now, "a", 1);
    keep(&mut ledger, now, &lease);
    ledger.step(now, request(1, "b", 1, 1, 60 * SECOND));
    assert_eq!(ledger.wanted().len(), 1);
    ledger.step(now, Event::Withdraw { ticket: Ticket(1) });
    assert!(ledger.wanted().is_empty());
    ledger.step(now + 2 * SECOND, Event::Tick);
    let view = &ledger.view()[0];
    assert_eq!((view.state, view.kept_by.as_deref()), (DeviceState::Free, Some("a")));
    assert_eq!(ledger.next_tick(), None);
    let asked = ledger.step(now + 3 * SECOND, request(2, "b", 1, 1, SECOND));
    assert!(granted(&asked).is_empty(), "it was never seen clear");
}

#[test]
fn an_occupant_passes_the_line_only_for_a_device_that_is_stuck() {
    let (mut ledger, now) = (ledger(1), Instant::now());
    let lease = lend(&mut ledger, now, "a", 1);
    ledger.step(now, request(1, "b", 1, 1, 60 * SECOND));
    ledger.step(now, request(2, "c", 1, 1, 60 * SECOND));
    let later = now + 5 * SECOND;
    assert!(granted(&ledger.step(later, Event::Occupies { ticket: Ticket(2) })).is_empty());
    assert!(granted(&keep(&mut ledger, later, &lease)).is_empty());
    assert_eq!(
        granted(&clear(&mut ledger.clone(), later, &lease))[0].0,
        1,
        "a clear device goes by turns"
    );

    let later = later + 2 * SECOND;
    let (ticket, lease) = granted(&ledger.step(later, Event::Tick)).pop().expect("granted");
    assert_eq!(ticket, 2);
    keep(&mut ledger, later, &lease);
    assert_eq!(
        ledger.wanted(),
        BTreeMap::from([(0, None)]),
        "both holders are asked to leave"
    );
}
