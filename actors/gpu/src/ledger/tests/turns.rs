//! Whole days on one host: who is served when, who yields, and that every request is served in the end.

use proptest::prelude::*;

use super::*;
use crate::turns::Urge;

/// A notebook that runs the same cell again and again. A training has a save point each second.
#[derive(Clone, Debug)]
struct Notebook {
    holder: String,
    gpus: u32,
    length: u32,
    cells: u32,
    trains: bool,
    asks_at: u32,
    is_waiting: bool,
    lease: Option<LeaseId>,
    /// The seconds for which the present cell has run, and all cells.
    done: u32,
    ran: u32,
    waits: Vec<u32>,
    interrupts: u32,
}

fn cells(holder: &str, gpus: u32, asks_at: u32, length: u32, cells: u32) -> Notebook {
    Notebook {
        holder: holder.to_owned(),
        gpus,
        length,
        cells,
        trains: false,
        asks_at,
        is_waiting: false,
        lease: None,
        done: 0,
        ran: 0,
        waits: Vec::new(),
        interrupts: 0,
    }
}

fn training(holder: &str, gpus: u32) -> Notebook {
    Notebook {
        trains: true,
        ..cells(holder, gpus, 0, u32::MAX, 1)
    }
}

struct Day {
    ledger: GpuLedger,
    start: Instant,
    second: u32,
    notebooks: Vec<Notebook>,
    /// The notebook of each ticket.
    askers: Vec<usize>,
    /// Devices come clear a second later, so that their last holders can ask for them meanwhile.
    clearing: Vec<Event>,
}

impl Day {
    fn new(gpus: u32, rules: TurnOptions, notebooks: impl Into<Vec<Notebook>>) -> Self {
        let mut day = Self {
            ledger: ledger(gpus),
            start: Instant::now(),
            second: 0,
            notebooks: notebooks.into(),
            askers: Vec::new(),
            clearing: Vec::new(),
        };
        day.step(Event::Rules(rules));
        day
    }

    fn usual(gpus: u32, notebooks: impl Into<Vec<Notebook>>) -> Self {
        Self::new(gpus, TurnOptions::default(), notebooks)
    }

    fn until(&mut self, end: u32) -> &[Notebook] {
        while self.second < end {
            (0..self.notebooks.len()).for_each(|at| self.act(at));
            self.second += 1;
            for event in std::mem::take(&mut self.clearing).into_iter().chain([Event::Tick]) {
                self.step(event);
            }
        }
        &self.notebooks
    }

    fn act(&mut self, at: usize) {
        let (it, ticket) = (&mut self.notebooks[at], Ticket(self.askers.len() as u64));
        if let Some(lease) = it.lease {
            let urge = self.ledger.recalls().get(&lease).and_then(|recall| recall.urge);
            assert!(it.trains || urge != Some(Urge::Turn), "only a training yields");
            (it.done, it.ran) = (it.done + 1, it.ran + 1);
            if urge.is_none() && it.done < it.length {
                let is_offered = it.trains;
                self.step(Event::Offers { lease, is_offered });
                return self.step(Event::Renew { ticket, lease });
            }
            if !it.trains || it.done == it.length {
                it.interrupts += u32::from(it.done < it.length);
                (it.done, it.cells) = (0, it.cells - 1);
            }
            (it.lease, it.asks_at) = (None, self.second);
            self.step(Event::Release {
                ticket,
                lease,
                stays: (0..8).collect(),
            });
        }
        let it = &mut self.notebooks[at];
        if !it.is_waiting && it.cells > 0 && it.asks_at <= self.second {
            it.is_waiting = true;
            self.askers.push(at);
            let returns = (it.done > 0).then_some(Event::Returns { ticket });
            for event in [request(ticket.0, &it.holder, 1, it.gpus, MAX_WAIT)]
                .into_iter()
                .chain(returns)
            {
                self.step(event);
            }
        }
    }

    fn now(&self) -> Instant {
        self.start + self.second * SECOND
    }

    fn step(&mut self, event: Event) {
        for action in self.ledger.step(self.now(), event) {
            match action {
                Action::Granted(ticket, lease) => {
                    let it = &mut self.notebooks[self.askers[ticket.0 as usize]];
                    (it.lease, it.is_waiting) = (Some(lease.id), false);
                    it.waits.push(self.second - it.asks_at);
                }
                Action::Clear { device, lease } => self.clearing.push(Event::Cleared { device, lease }),
                Action::Refused(..) | Action::Ended { .. } => panic!("{action:?}"),
                _ => {}
            }
        }
    }
}

fn ran(notebooks: &[Notebook], user: &str) -> f64 {
    let own = notebooks.iter().filter(|it| user_of(&it.holder) == user);
    own.map(|it| f64::from(it.ran)).sum()
}

#[test]
fn users_get_time_by_their_weights_however_long_their_cells_are() {
    let notebooks = [("1-a", 40), ("2-a", 40), ("3-a", 40), ("1-b", 5), ("2-b", 5)];
    let of_cells = notebooks.map(|(holder, length)| cells(holder, 1, 0, length, u32::MAX));
    for notebooks in [of_cells.to_vec(), vec![training("a", 1), training("b", 1)]] {
        for weight in [1, 3] {
            let mut day = Day::usual(1, notebooks.clone());
            day.step(Event::Weighs {
                user: "b".to_owned(),
                weight,
            });
            let end = day.until(7_200);
            let ratio = ran(end, "b") / ran(end, "a") / f64::from(weight);
            assert!((0.75..1.25).contains(&ratio), "{ratio} at weight {weight}");
        }
    }
}

#[test]
fn time_on_other_hosts_counts() {
    let mut day = Day::usual(
        1,
        [cells("a", 1, 0, 9, 1), cells("b", 1, 1, 9, 1), cells("c", 1, 2, 9, 1)],
    );
    day.step(Event::Elsewhere([("b".to_owned(), 60 * SECOND)].into()));
    let end = day.until(15);
    assert!(end[1].is_waiting && end[2].lease.is_some(), "{end:?}");
}

#[test]
fn cells_pass_a_large_request_until_the_cell_that_blocks_it_has_ended() {
    let mut day = Day::usual(
        2,
        [
            cells("bob", 1, 0, 400, 1),
            cells("cy", 2, 10, 5, 1),
            cells("ada", 1, 20, 30, 99),
            cells("di", 1, 402, 9, 1),
        ],
    );
    assert_eq!(day.until(405)[2].waits, [0; 13]);
    assert_eq!(day.ledger.kept_for("di", day.now()), Some(("cy".to_owned(), 2)));
    assert_eq!(
        day.until(420)[1].waits,
        [401],
        "it has waited for one cell of those that passed"
    );
}

#[test]
fn a_gpu_does_not_idle_for_hours_behind_a_long_cell_that_has_passed() {
    let mut day = Day::usual(
        2,
        [
            cells("a", 1, 0, 30, 1),
            cells("b", 2, 10, 5, 1),
            cells("c", 1, 20, 9_999, 1),
            cells("d", 1, 600, 5, 1),
        ],
    );
    assert_eq!(day.until(700)[3].waits, [30]);
}

#[test]
fn one_training_yields_to_a_newcomer_after_its_least_time_and_goes_on() {
    for (comes_at, waits) in [(10, 21), (100, 2)] {
        let newcomer = cells("new", 1, comes_at, 3, 1);
        let mut day = Day::usual(3, [training("a", 1), training("1-b", 1), training("2-b", 1), newcomer]);
        let all: Vec<_> = day.until(200).iter().map(|it| &it.waits[..]).collect();
        assert_eq!(all, [&[0][..], &[0, 4], &[0], &[waits]]);
    }
}

#[test]
fn no_training_yields_in_vain() {
    let mut day = Day::usual(2, [training("a", 1), cells("b", 1, 0, 500, 1), cells("c", 2, 50, 3, 1)]);
    assert_eq!(day.until(500)[0].waits, [0]);
    let lease = day.until(503)[2].lease.expect("both have left");
    assert!(day.ledger.is_won(lease));
    assert_eq!(day.until(510)[2].ran, 3);
}

#[test]
fn a_second_training_is_asked_when_the_first_is_slow_and_none_when_the_request_has_gone() {
    let mut day = Day::usual(2, [training("a", 1), training("b", 1)]);
    day.until(60);
    day.step(request(9, "new", 1, 1, MAX_WAIT));
    for (second, asked) in [(60, 0), (61, 1), (68, 1), (71, 2)] {
        day.second = second;
        for lease in [LeaseId(1), LeaseId(2)] {
            day.step(Event::Renew {
                ticket: Ticket(0),
                lease,
            });
        }
        assert_eq!(day.ledger.recalls().len(), asked, "at {second}");
    }
    day.step(Event::Withdraw { ticket: Ticket(9) });
    assert!(day.ledger.recalls().is_empty());
}

#[test]
fn a_long_cell_is_interrupted_only_by_a_limit_and_for_a_cell_that_waits() {
    for (longest_run, short_gpus, interrupts) in [(None, 0, [0, 0]), (Some(200), 0, [1, 0]), (None, 1, [0, 1])] {
        let rules = TurnOptions {
            longest_run,
            short_gpus,
            ..TurnOptions::default()
        };
        let notebooks = [
            cells("a", 1, 0, 999, 1),
            cells("b", 1, 5, 999, 1),
            cells("c", 1, 300, 2, 1),
        ];
        let mut day = Day::new(2, rules, notebooks);
        assert!(day.until(304).iter().all(|it| it.interrupts == 0));
        let end = day.until(900);
        assert_eq!([end[0].interrupts, end[1].interrupts], interrupts);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// The demand never ends, and one user has so much past time that only the age of a request helps them.
    #[test]
    fn no_request_starves(drawn in prop::collection::vec((0..3u8, 1..5u32, 1..12u32, prop::bool::weighted(0.3)), 2..7)) {
        let rules = TurnOptions { overtake: 4, least_run: 1, ..TurnOptions::default() };
        let notebooks = drawn.iter().enumerate().map(|(at, &(user, gpus, length, trains))| match trains {
            true => training(&format!("{at}-{user}"), gpus),
            false => cells(&format!("{at}-{user}"), gpus, length, length, u32::MAX),
        });
        let mut day = Day::new(4, rules, Vec::from_iter(notebooks));
        day.step(Event::Elsewhere([("0".to_owned(), MAX_WAIT)].into()));
        // Each request before it may take its time to become urgent, and the time of two cells to get its devices.
        let bound = small(drawn.len()) * (40 + 2 * 13);
        let end = 2 * bound;
        for it in day.until(end) {
            let longest = it.waits.iter().copied().chain(it.is_waiting.then(|| end - it.asks_at)).max();
            prop_assert!(longest <= Some(bound) && it.ran > 0 && it.interrupts == 0, "{it:?}");
        }
    }
}
