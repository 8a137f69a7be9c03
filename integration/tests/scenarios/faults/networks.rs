//! Hosts in network namespaces of their own: cut off, cut one way, refused, flapping, all separated, with a new disk.
//!
//! They need root, iproute2 and nftables, and are skipped elsewhere. `NBOS_RUNS=10` makes more rounds of them.

use std::time::{Duration, Instant};

use nbos::client::{Execute, ExecuteOutcome, Framing};
use nbos_integration::{
    Barrier, Hosts, IMPATIENT, Isolation, Kernel, LONG, Ledger, Notebook, Seed, Trace, holds, stays_pending, this_test,
    times_down, within,
};

/// Without patience a cell's permit lasts for 2.4 s; the successor then waits for a second more.
const MOVES_ON_WITHIN: Duration = Duration::from_secs(8);

fn rounds(short: usize) -> usize {
    let given = std::env::var("NBOS_RUNS").ok().and_then(|text| text.parse().ok());
    given.unwrap_or(short)
}

/// A cell that leaves a trace outside the session and its number in it.
fn traced(number: u64, trace: &Trace, steps: u32) -> Execute {
    Execute::new(format!("{}\n{}", Ledger::cell(number), trace.cell(steps)))
}

/// What holds after every fault: all hosts and replicas are there, and the session is what its user was told.
async fn all_is_well(hosts: &Hosts, kernel: &Kernel, notebook: &mut Notebook, ledger: &Ledger) {
    hosts.whole().await;
    kernel.settled().await;
    ledger.check(&notebook.value("log").await);
}

#[tokio::test]
async fn heavy_two_executors_never_run_at_once_whatever_separates_a_host() {
    if Isolation::of(&this_test()) == Isolation::Done {
        return;
    }
    let mut seed = Seed::announced();
    let hosts = Hosts::start(IMPATIENT).await;
    let kernel = hosts.kernel().await;
    kernel.open(Framing::V1).await.ok("log = []").await;
    let (mut ledger, mut number) = (Ledger::default(), 0);
    for round in 0..rounds(1) {
        for barrier in Barrier::ALL {
            // Any host may lead the group and run its cells.
            let executor = seed.one_of(&hosts.names()).to_owned();
            kernel.handover(Some(executor)).await;
            let trace = Trace::new(hosts.path(&format!("trace-{round}-{barrier:?}")));
            let mut notebook = kernel.notebook(hosts.client_of(&hosts.others(executor)));
            let cell = traced(number, &trace, 3_000);
            let running = tokio::spawn(async move { (notebook.run(&cell).await, notebook) });
            holds("the cell runs", LONG, async || trace.steps() > 10).await;
            seed.moment(0..=400).await;

            let downs = || {
                hosts
                    .others(executor)
                    .into_iter()
                    .map(|other| times_down(&hosts.log(other), executor))
            };
            let before: Vec<_> = downs().collect();
            hosts.network.separate(executor, barrier);
            let since = Instant::now();
            let (outcome, mut notebook) = running.await.expect("the cell ends");
            assert_eq!(outcome.error().expect("it is cut").ename, "ExecutorLost");
            ledger.record(number, &outcome);
            ledger.record(number + 1, &notebook.run(&traced(number + 1, &trace, 50)).await);
            println!("{barrier:?}: moved on after {:?}", since.elapsed());
            assert!(
                since.elapsed() < MOVES_ON_WITHIN,
                "moved on after {:?}",
                since.elapsed()
            );
            holds("the others count the host as down", LONG, async || {
                downs().zip(&before).all(|(now, before)| now > *before)
            })
            .await;

            hosts.network.join(executor);
            ledger.record(number + 2, &notebook.run(&traced(number + 2, &trace, 10)).await);
            all_is_well(&hosts, &kernel, &mut notebook, &ledger).await;
            assert!(trace.assert_no_overlap() >= 2, "the session moved");
            number += 3;
        }
    }
    hosts.end().await;
}

#[tokio::test]
async fn heavy_a_single_cut_link_makes_no_second_executor() {
    if Isolation::of(&this_test()) == Isolation::Done {
        return;
    }
    let hosts = Hosts::start("").await;
    let kernel = hosts.kernel().await;
    kernel.open(Framing::V1).await.ok("log = []").await;
    let (mut ledger, mut number) = (Ledger::default(), 0);
    for round in 0..rounds(2) {
        let [executor, unheard, third] = [0, 1, 2].map(|step| hosts.names()[(round + step) % 3]);
        kernel.handover(Some(executor)).await;
        // Through the gateway that does not hear the executor, and through the one that does.
        for gateway in [unheard, third] {
            let trace = Trace::new(hosts.path(&format!("trace-{number}")));
            let mut notebook = kernel.notebook(hosts.client_of(&[gateway]));
            let cell = traced(number, &trace, 250);
            let running = tokio::spawn(async move { (notebook.run(&cell).await, notebook) });
            holds("the cell runs", LONG, async || trace.steps() > 10).await;
            let downs =
                || [(executor, unheard), (unheard, executor)].map(|(at, peer)| times_down(&hosts.log(at), peer));
            let before = downs();
            hosts.network.cut_link(executor, unheard);
            holds("each counts the other as down", LONG, async || {
                downs().iter().zip(before).all(|(now, before)| *now > before)
            })
            .await;
            hosts.network.join(executor);
            let (outcome, mut notebook) = running.await.expect("the cell ends");
            println!("{executor} without {unheard}, at {gateway}: {:?}", outcome.error());
            ledger.record(number, &outcome);
            ledger.record(number + 1, &notebook.run(&traced(number + 1, &trace, 10)).await);
            all_is_well(&hosts, &kernel, &mut notebook, &ledger).await;
            trace.assert_no_overlap();
            number += 2;
        }
    }
    hosts.end().await;
}

#[tokio::test]
async fn heavy_links_that_come_and_go_end_no_cell() {
    if Isolation::of(&this_test()) == Isolation::Done {
        return;
    }
    let hosts = Hosts::start("").await;
    let kernel = hosts.kernel().await;
    kernel.open(Framing::V1).await.ok("log = []").await;
    let executor = kernel.executor().await;
    // Its own gateway: that connection is no link between hosts, and breaks with them.
    let trace = Trace::new(hosts.path("trace"));
    let mut notebook = kernel.notebook(hosts.client_of(&hosts.others(&executor)));
    let (mut ledger, mut number) = (Ledger::default(), 0);
    for _ in 0..rounds(2) {
        for barrier in [Barrier::Refused, Barrier::Cut] {
            let cell = traced(number, &trace, 150);
            let running = tokio::spawn(async move { (notebook.run(&cell).await, notebook) });
            let before = trace.steps();
            holds("the cell runs", LONG, async || trace.steps() > before + 10).await;
            hosts
                .network
                .outage(&executor, barrier, Duration::from_millis(500))
                .await;
            let outcome;
            (outcome, notebook) = running.await.expect("the cell ends");
            assert!(outcome.is_ok(), "{barrier:?} for half a second: {:?}", outcome.error());
            ledger.record(number, &outcome);
            number += 1;
        }
    }

    // Away for 0.3 s of each second, while cells follow each other.
    let until = Instant::now() + Duration::from_secs(10);
    let cells = async {
        while Instant::now() < until {
            ledger.record(number, &notebook.run(&Execute::new(Ledger::cell(number))).await);
            number += 1;
        }
    };
    let flapping = async {
        while Instant::now() < until {
            hosts
                .network
                .outage(&executor, Barrier::Refused, Duration::from_millis(300))
                .await;
            #[expect(clippy::disallowed_methods, reason = "the rhythm is the fault")]
            tokio::time::sleep(Duration::from_millis(700)).await;
        }
    };
    tokio::join!(cells, flapping);
    println!("{} cells over a flapping link", ledger.acknowledged());
    assert!(ledger.acknowledged() > 20, "work went on: {}", ledger.acknowledged());
    all_is_well(&hosts, &kernel, &mut notebook, &ledger).await;
    trace.assert_no_overlap();
    hosts.end().await;
}

#[tokio::test]
async fn heavy_hosts_that_are_all_separated_acknowledge_nothing_and_go_on_together() {
    if Isolation::of(&this_test()) == Isolation::Done {
        return;
    }
    let hosts = Hosts::start("").await;
    let kernel = hosts.kernel().await;
    kernel.open(Framing::V1).await.ok("log = []").await;
    let mut ledger = Ledger::default();
    // The gateways are behind the barriers, too.
    let mut notebook = kernel.program(hosts.client_of(&hosts.names()));
    for number in 0..10 {
        ledger.record(number, &notebook.run(&Execute::new(Ledger::cell(number))).await);
    }
    let mut number = 10;
    for barrier in [Barrier::Cut, Barrier::Refused] {
        hosts
            .names()
            .iter()
            .for_each(|name| hosts.network.separate(name, barrier));
        let cell = Execute::new(Ledger::cell(number));
        let mut running = tokio::spawn(async move { (notebook.run(&cell).await, notebook) });
        stays_pending(
            "no cell is answered while no two hosts are together",
            Duration::from_secs(4),
            &mut running,
        )
        .await;
        hosts.names().iter().for_each(|name| hosts.network.join(name));
        let outcome: ExecuteOutcome;
        (outcome, notebook) = within("the cell ends", LONG, running).await.expect("no panic");
        ledger.record(number, &outcome);
        number += 1;
    }
    for number in number..number + 10 {
        ledger.record(number, &notebook.run(&Execute::new(Ledger::cell(number))).await);
    }
    all_is_well(&hosts, &kernel, &mut notebook, &ledger).await;
    hosts.end().await;
}

#[tokio::test]
async fn heavy_a_host_with_a_new_disk_gets_its_replicas_back() {
    if Isolation::of(&this_test()) == Isolation::Done {
        return;
    }
    let mut hosts = Hosts::start("").await;
    let kernel = hosts.kernel().await;
    kernel.open(Framing::V1).await.ok("log = []").await;
    let mut ledger = Ledger::default();
    let mut notebook = kernel.notebook(hosts.client_of(&hosts.names()));
    for (turn, name) in hosts.names().into_iter().enumerate() {
        let first = turn as u64 * 20;
        for number in first..first + 10 {
            ledger.record(number, &notebook.run(&Execute::new(Ledger::cell(number))).await);
        }
        hosts.kill_9(name);
        hosts.forget(name);
        for number in first + 10..first + 20 {
            ledger.record(number, &notebook.run(&Execute::new(Ledger::cell(number))).await);
        }
        hosts.boot(name);
        all_is_well(&hosts, &kernel, &mut notebook, &ledger).await;
        let there = hosts.client_of(&[name]);
        assert!(there.kernel(&kernel.id).await.is_ok(), "its gateway knows the kernel");
        kernel.handover(Some(name)).await;
        ledger.check(&kernel.notebook(there).value("log").await);
        for name in hosts.names() {
            let load = hosts.load(name).await;
            assert!(load < 0.2, "{name} uses {load:.2} of a core for nothing");
        }
    }
    hosts.end().await;
}

#[tokio::test]
async fn heavy_with_two_of_three_hosts_dead_the_client_is_told() {
    if Isolation::of(&this_test()) == Isolation::Done {
        return;
    }
    let mut hosts = Hosts::start("[gateway]\nexecute_patience_seconds = 5\n").await;
    let kernel = hosts.kernel().await;
    kernel.open(Framing::V1).await.ok("log = [0]").await;
    for (left, dead) in [("h1", ["h2", "h3"]), ("h2", ["h1", "h3"])] {
        kernel.handover(Some(left)).await;
        let mut cells = kernel.open_at(&hosts.client_of(&[left]), Framing::V1).await;
        cells.ok("log.append(1)").await;
        dead.iter().for_each(|name| hosts.kill_9(name));
        let asked = Instant::now();
        let error = cells.fails("log.append(2)").await;
        assert_eq!(error.ename, "KernelUnreachable", "{}", error.evalue);
        assert!(
            asked.elapsed() < Duration::from_secs(15),
            "told after {:?}",
            asked.elapsed()
        );
        dead.iter().for_each(|name| hosts.boot(name));
        hosts.whole().await;
        kernel.settled().await;
    }
    let mut notebook = kernel.notebook(hosts.client_of(&hosts.names()));
    let log = notebook.value("log").await;
    let log = log.as_array().expect("a list");
    assert!(
        log.iter().filter(|item| **item == 1).count() == 2,
        "acknowledged: {log:?}"
    );
    assert!(
        log.iter().filter(|item| **item == 2).count() <= 2,
        "each at most once: {log:?}"
    );
    hosts.end().await;
}
