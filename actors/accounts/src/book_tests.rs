use nbos_protocol::Code;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::sums::{Detail, Selection};

const SECOND: u64 = 1_000_000;

fn ada() -> Person {
    Person {
        name: "ada".to_owned(),
        groups: Vec::new(),
    }
}

fn limit(resource: Resource, most: u64) -> Vec<Limit> {
    vec![Limit {
        resource,
        most,
        users: vec![ada().name],
        group: None,
    }]
}

fn lease(kernel: KernelId, gpus: u32, began_us: u64, until_us: u64) -> Use {
    Use {
        person: ada(),
        kernel,
        gpus,
        devices: (0..gpus).collect(),
        asked_us: began_us,
        began_us,
        until_us,
        rested_us: 0,
    }
}

fn report(life: u64, serial: u64, open: Vec<(u64, Use)>, ended: Vec<(u64, Use)>) -> Booking {
    Booking::Report(Report {
        source: ("h1".into(), life),
        serial,
        open,
        ended,
        stored: BTreeMap::new(),
    })
}

fn claim(kernel: KernelId, number: u64, gpus: u32, limits: Vec<Limit>) -> Booking {
    let wanted = Use {
        devices: Vec::new(),
        ..lease(kernel, gpus, 0, 0)
    };
    Booking::Gpus {
        source: ("h1".into(), 1),
        number,
        wanted,
        limits,
    }
}

/// Gives whether there was a warning, or the refusal's code.
fn book_at(book: &mut Book, at_us: u64, booking: Booking) -> Result<bool, Code> {
    let verdict = book.apply(Entry {
        booking,
        at_us,
        deleted: Vec::new(),
    });
    verdict.map(|warning| warning.is_some()).map_err(|refusal| refusal.code)
}

fn total(book: &Book, since_us: u64, until_us: u64, detail: Detail) -> u64 {
    let sums = book.sums(
        &Selection {
            since_us,
            until_us,
            user: None,
        },
        detail,
    );
    sums.iter().map(|(_, total)| total.sum.gpu_us).sum()
}

#[test]
fn gpu_hours_warn_then_refuse_and_come_free_after_a_week() {
    let (mut book, kernel) = (Book::default(), KernelId::random());
    let ask = || claim(kernel, 9, 1, limit(Resource::GpuSeconds, 100));
    for (serial, held, verdict) in [(1, 39, Ok(false)), (2, 40, Ok(true)), (3, 50, Err(Code::LimitReached))] {
        let open = vec![(1, lease(kernel, 2, 0, held * SECOND))];
        book_at(&mut book, held * SECOND, report(1, serial, open, Vec::new())).unwrap();
        assert_eq!(book_at(&mut book, held * SECOND, ask()), verdict);
    }
    assert_eq!(book_at(&mut book, 7 * DAY_US + 20 * SECOND, ask()), Ok(false));
}

#[test]
fn the_gpus_of_a_silent_host_come_free_and_too_many_are_refused_for_good() {
    let mut book = Book::default();
    let ask = |number, gpus| claim(KernelId::random(), number, gpus, limit(Resource::Gpus, 2));
    assert_eq!(book_at(&mut book, 0, ask(1, 2)), Ok(false));
    assert_eq!(book_at(&mut book, SECOND, ask(2, 1)), Err(Code::LimitInUse));
    assert_eq!(book_at(&mut book, SECOND, ask(3, 3)), Err(Code::LimitReached));
    assert_eq!(book_at(&mut book, SILENT_US, ask(4, 1)), Ok(false));
}

#[test]
fn stored_bytes_count_over_kernels_and_a_session_may_always_shrink() {
    let (mut book, first, second) = (Book::default(), KernelId::random(), KernelId::random());
    let store = |kernel, bytes, most| Booking::Store {
        kernel,
        person: ada(),
        bytes,
        limits: limit(Resource::StoredBytes, most),
    };
    assert_eq!(book_at(&mut book, 0, store(first, 60, 100)), Ok(false));
    assert_eq!(book_at(&mut book, 0, store(first, 90, 100)), Ok(true));
    assert_eq!(book_at(&mut book, 0, store(second, 11, 100)), Err(Code::LimitReached));
    assert_eq!(book_at(&mut book, 0, store(first, 89, 10)), Ok(false));
    let entry = Entry {
        booking: store(second, 50, 100),
        at_us: 0,
        deleted: vec![first],
    };
    assert_eq!(book.apply(entry), Ok(None));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(19), ..ProptestConfig::default() })]

    #[test]
    fn sums_agree_with_the_leases_through_repeats_kills_and_folding(
        leases in prop::collection::vec((1..5_u32, 2..DAY_US, any::<bool>(), any::<prop::sample::Index>()), 1..60),
        cut in 0..30 * DAY_US,
    ) {
        let (mut book, mut now, mut life, mut expected) = (Book::default(), 1, 1, 0);
        for (number, (gpus, lasts, is_killed, repeated)) in (1..).zip(leases) {
            let kernel = KernelId::random();
            let mut reports = vec![report(life, 2 * number, vec![(number, lease(kernel, gpus, now, now + lasts / 2))], Vec::new())];
            if is_killed {
                life += 1;
            } else {
                reports.push(report(life, 2 * number + 1, Vec::new(), vec![(number, lease(kernel, gpus, now, now + lasts))]));
            }
            reports.push(repeated.get(&reports).clone());
            now += lasts;
            expected += u64::from(gpus) * if is_killed { lasts / 2 } else { lasts };
            for report in reports {
                book_at(&mut book, now, report).unwrap();
            }
        }
        for detail in [Detail::Nothing, Detail::Kernel, Detail::Device] {
            prop_assert_eq!(total(&book, 0, cut, detail) + total(&book, cut, u64::MAX, detail), expected);
        }
        prop_assert!(book.ended.len() <= KEPT && book.days.len() <= KEPT + 1);
    }

    #[test]
    fn a_claim_passes_exactly_when_the_kernels_together_stay_within_the_limit(
        steps in prop::collection::vec((0..4_usize, any::<bool>()), 1..80),
    ) {
        let kernels = [1, 1, 2, 3].map(|gpus| (KernelId::random(), gpus));
        let (mut book, mut claims) = (Book::default(), <[Vec<u64>; 4]>::default());
        for (number, (which, asks)) in (1..).zip(steps) {
            let (kernel, gpus) = kernels[which];
            if asks {
                let wanted: u32 = (0..4).filter(|at| *at == which || !claims[*at].is_empty()).map(|at| kernels[at].1).sum();
                let passed = book_at(&mut book, 0, claim(kernel, number, gpus, limit(Resource::Gpus, 4))).is_ok();
                prop_assert_eq!(passed, wanted <= 4);
                claims[which].extend(passed.then_some(number));
            } else if let Some(ended) = claims[which].pop() {
                book_at(&mut book, 0, report(1, number, Vec::new(), vec![(ended, lease(kernel, gpus, 0, 1))])).unwrap();
            }
        }
    }
}

#[test]
fn a_backup_adds_its_ended_and_open_leases_once() {
    let (mut old, mut new, kernel) = (Book::default(), Book::default(), KernelId::random());
    let (ended, open) = (lease(kernel, 1, 0, SECOND), lease(kernel, 2, SECOND, 3 * SECOND));
    book_at(&mut old, 3 * SECOND, report(1, 1, vec![(2, open)], vec![(1, ended)])).unwrap();
    let later = lease(kernel, 1, 5 * SECOND, 6 * SECOND);
    book_at(&mut new, 6 * SECOND, report(2, 1, Vec::new(), vec![(1, later)])).unwrap();
    for _ in 0..2 {
        book_at(&mut new, 7 * SECOND, Booking::Restore(Box::new(old.clone()))).unwrap();
        let seconds = new.used(&limit(Resource::GpuSeconds, 100)[0], |_| true, 7 * SECOND);
        assert_eq!(seconds, Some(6));
    }
}
