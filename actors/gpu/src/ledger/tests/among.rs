//! Requests that only some devices of the host can serve.

use std::collections::BTreeSet;

use super::*;

const PATIENT: Duration = Duration::from_secs(5);

fn among(ticket: u64, holder: &str, count: u32, devices: &[u32]) -> Event {
    let Event::Request { ticket, request, .. } = request(ticket, holder, 1, count, PATIENT) else {
        unreachable!()
    };
    let among = Some(devices.iter().copied().collect::<BTreeSet<u32>>());
    Event::Request { ticket, request, among }
}

#[test]
fn a_request_gets_the_devices_that_it_names_or_none() {
    let (mut ledger, now) = (GpuLedger::new(installed(3, |_| GIB), BOUNDS), Instant::now());
    assert_eq!(indexes(&granted(&ledger.step(now, among(1, "a", 1, &[2])))[0].1), [2]);
    assert!(granted(&ledger.step(now, among(2, "b", 1, &[2]))).is_empty());
    assert_eq!(ledger.place("b").map(|place| (place.lent, place.free)), Some((1, 0)));
    assert!(matches!(
        refused(&ledger.step(now, among(3, "c", 2, &[0, 7])))[..],
        [(3, Refusal::Impossible { installed: 1, .. })]
    ));
}

#[test]
fn a_request_that_waits_keeps_only_its_own_devices_from_those_behind_it() {
    let (mut ledger, now) = (GpuLedger::new(installed(4, |_| GIB), BOUNDS), Instant::now());
    ledger.step(now, among(1, "a", 1, &[0]));
    assert!(granted(&ledger.step(now, among(2, "b", 2, &[0, 1]))).is_empty());
    let behind = granted(&ledger.step(now, request(3, "c", 1, 1, PATIENT)));
    assert_eq!(indexes(&behind[0].1), [2], "device 1 is free, and waits with b");
    assert!(granted(&ledger.step(now, request(4, "d", 1, 2, PATIENT))).is_empty());
    assert!(
        granted(&ledger.step(now, request(5, "e", 1, 1, PATIENT))).is_empty(),
        "device 3 waits with d"
    );
}
