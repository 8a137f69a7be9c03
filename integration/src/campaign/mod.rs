//! A campaign: random acts of users and random faults on real processes, compared with a plain model.
//!
//! A run has rounds. Two users do a few things each (`verb.rs`) while one fault strikes, and often a hand-over or a move is asked for as
//! well. Then the cluster has to heal, and each session is compared with its model on a host that is drawn by lot. The seed fixes all
//! choices but not the timing, so a failure may need several runs to show again.

mod fault;
mod files;
mod machines;
mod model;
mod oracle;
mod page;
mod session;
mod user;
mod verb;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use nbos::client::{Client, Error, Kernel, TreeNode};
use nbos_protocol::time::{iso8601, now_us};

use self::fault::Fault;
use self::machines::{Machines, NAMES};
use self::model::Burden;
use self::user::User;
use self::verb::Verb;
use crate::network::Network;
use crate::process::memory_kib;
use crate::seed::Seed;
use crate::wait::{SHORT, eventually, holds};

/// The longest wait for anything. A successor may wait for minutes for a cell whose host is silent.
const PATIENCE: Duration = Duration::from_secs(400);

/// The node whose memory is watched.
const WATCHED: &str = NAMES[0];

/// A campaign of less than a minute begins with a crash, and draws none of the rounds that can take minutes.
const SHORT_SEED: u64 = 589;

/// The entries of a session's diary that a finding shows.
const SHOWN: usize = 40;

/// The lines of each node's log that a finding shows, and the letters of each line.
const LOG_LINES: usize = 6;
const LOG_LETTERS: usize = 200;

/// These variables narrow a campaign to some verbs or faults, as in `Cells,Undo`, or leave some out, as in `-Upload,-Rest`.
const VERBS: &str = "NBOS_VERBS";
const FAULTS: &str = "NBOS_FAULTS";

/// An error is a finding: a promise to the user that was broken.
type Checked<T = ()> = Result<T, String>;

/// The plan of a campaign.
#[derive(Clone, Copy, Debug)]
pub struct Campaign {
    /// No round begins after this time.
    pub lasts: Duration,
    /// In so many first rounds no fault ends the node h1, so that its memory shows a leak.
    pub spared_rounds: u64,
    /// The campaign runs in namespaces of its own, where each node gets a network and a disk.
    pub has_namespaces: bool,
}

/// How often each thing has happened.
#[derive(Debug, Default)]
struct Tally(BTreeMap<String, u64>);

/// Prints the command that repeats a campaign, when it fails.
struct Repeat(String);

impl Campaign {
    /// A session with a finding is replaced, and the campaign goes on to its end.
    ///
    /// # Panics
    /// When a value or a file is lost, doubled or changed, when a node panics, and when the cluster does not heal.
    pub async fn run(self) {
        let mut seed = match self.lasts < Duration::from_secs(60) {
            true => Seed::announced_or(SHORT_SEED),
            false => Seed::announced(),
        };
        let (minutes, spared) = (self.lasts.as_secs().div_ceil(60), self.spared_rounds);
        let narrowed = [VERBS, FAULTS].map(|name| std::env::var(name).map(|list| format!("{name}={list} ")));
        let narrowed: String = narrowed.into_iter().flatten().collect();
        let _repeat = Repeat(format!(
            "{narrowed}NBOS_SEED={} just campaign {minutes} {spared}",
            seed.state()
        ));
        let mut machines = Machines::start(self.has_namespaces.then(|| Network::of(&NAMES)));
        heal(&mut machines).await;
        let (verbs, site, mut findings) = (chosen(&Verb::ALL, VERBS), machines.site.clone(), Vec::new());
        let start = async |burden: Burden, round: u64| {
            Box::pin(User::start(&site, format!("{burden:?}{round}"), burden, &verbs)).await
        };
        let captures = match verbs.contains(&Verb::Starve) {
            true => Burden::FailingCaptures,
            false => Burden::SlowCaptures,
        };
        let mut users = [start(Burden::Pins, 0).await, start(captures, 0).await];
        let (began, mut tally, mut deck) = (Instant::now(), Tally::default(), Vec::new());
        for round in (0..).take_while(|_| began.elapsed() < self.lasts) {
            let (seconds, mib) = (began.elapsed().as_secs(), memory_kib(machines.pid(WATCHED)) >> 10);
            println!("round {round} after {seconds} s; {WATCHED} has {mib} MiB");
            if deck.is_empty() {
                deck = self.faults(round);
            }
            // Every fault comes once before any comes again.
            let fault = deck.swap_remove(seed.between(0, deck.len() as u64 - 1) as usize);
            let spared = (round < self.spared_rounds && fault.ends_node()).then_some(WATCHED);
            let (errand, checks) = Box::pin(play(&mut machines, &mut users, fault, spared, seed.fork())).await;
            tally.add(&format!("{fault:?}"));
            tally.add(errand);
            for (user, checked) in users.iter_mut().zip(checks) {
                tally.merge(&std::mem::take(&mut user.session.tally));
                let diary = &mut user.session.diary;
                diary.drain(..diary.len().saturating_sub(SHOWN));
                if let Err(finding) = checked {
                    let finding = format!("round {round}, {fault:?}: {finding}");
                    println!("---- last acts\n{}\n---- finding in {finding}", diary.join("\n"));
                    explain(&machines, &user.session.kernel).await;
                    findings.push(finding);
                    *user = start(user.burden, round + 1).await;
                }
            }
            sweep(&machines.client(), &users).await;
            heal(&mut machines).await;
        }
        println!("{} findings in {:.0?}: {:#?}", findings.len(), began.elapsed(), tally.0);
        assert!(findings.is_empty(), "{findings:#?}");
    }

    fn faults(self, round: u64) -> Vec<Fault> {
        let mut faults = chosen(&Fault::ALL, FAULTS);
        faults.retain(|fault| self.has_namespaces || !fault.needs_namespaces());
        faults.retain(|fault| round >= self.spared_rounds || !fault.ends_all());
        faults
    }
}

/// Prints what the cluster knows of a kernel with a finding, before the kernel is deleted. A log of CI may be all that is left of the run.
async fn explain(machines: &Machines, kernel: &str) {
    match machines
        .client()
        .get(&format!("/api/cluster/kernels/{kernel}"), SHORT)
        .await
    {
        Ok(record) => println!("---- its record\n{record}"),
        Err(error) => println!("---- it has no record: {error}"),
    }
    for name in NAMES {
        let log = machines.log(name);
        let is_telling = |line: &&str| [kernel, " WARN ", " ERROR "].iter().any(|word| line.contains(word));
        let last: Vec<&str> = log.lines().rev().filter(is_telling).take(LOG_LINES).collect();
        for line in last.into_iter().rev() {
            let line = line
                .split_once('T')
                .map_or(line, |(_date, rest)| rest)
                .replace(kernel, "*");
            println!("{name} {line:.LOG_LETTERS$}");
        }
    }
}

/// The verbs or faults that an environment variable leaves.
fn chosen<T: Copy + Debug>(all: &[T], variable: &str) -> Vec<T> {
    let list = std::env::var(variable).unwrap_or_default();
    let names: Vec<&str> = list
        .split_terminator(',')
        .map(|it| it.trim_start_matches('-'))
        .collect();
    let (named, others): (Vec<T>, Vec<T>) = all.iter().partition(|it| names.contains(&format!("{it:?}").as_str()));
    assert!(named.len() == names.len(), "{variable} takes names from {all:?}");
    if list.is_empty() || list.starts_with('-') {
        others
    } else {
        named
    }
}

/// Plays one round. Says what became of its errand, and of each user.
async fn play(
    machines: &mut Machines,
    users: &mut [User],
    fault: Fault,
    spared: Option<&str>,
    mut seed: Seed,
) -> (&'static str, Vec<Checked>) {
    let client = machines.client();
    let kernel = record(&client, &users[*seed.one_of(&[0, 1, 1])].session.kernel).await;
    // Executors are struck more often than their share.
    let mut hosts = NAMES.to_vec();
    hosts.extend([kernel.executor.as_deref().unwrap_or(NAMES[1]); 3]);
    let drawn = *seed.one_of(&hosts);
    let host = if spared == Some(drawn) { NAMES[1] } else { drawn };

    let work = users.iter_mut().map(|user| {
        user.session.is_calm = matches!(fault, Fault::Calm | Fault::Sleep);
        user.session.is_interrupted = false;
        user.work(seed.fork())
    });
    let work = join_all(work);
    let errand = errand(&client, &kernel, seed.fork());
    let (checks, errand, ()) = tokio::join!(work, errand, fault.strike(machines, host, seed.fork()));
    sweep(&client, users).await;
    heal(machines).await;

    if fault == Fault::Sleep {
        users.iter_mut().for_each(|user| user.leave(&mut seed));
        holds("a session hibernates", PATIENCE, async || {
            tokio::time::sleep(Duration::from_millis(300)).await;
            let tree = client.get("/api/cluster/tree", SHORT).await;
            tree.is_ok_and(|tree| tree.to_string().matches("hibernating replica").count() >= 3)
        })
        .await;
    }
    let comparisons = users.iter_mut().zip(checks);
    let comparisons = comparisons.map(|(user, checked)| compare(&client, user, checked, seed.fork()));
    (errand, join_all(comparisons).await)
}

/// Deletes the forks, and the sessions that were replaced.
async fn sweep(client: &Client, users: &[User]) {
    for kernel in eventually("kernels are listed", PATIENCE, async || client.kernels().await.ok()).await {
        if users.iter().all(|user| user.session.kernel != kernel.id) {
            delete(client, &kernel.id).await;
        }
    }
}

async fn delete(client: &Client, kernel: &str) {
    holds("the kernel is deleted", PATIENCE, async || {
        let answer = client.delete_kernel(kernel).await;
        matches!(answer, Ok(()) | Err(Error::Refused { status: 404, .. }))
    })
    .await;
}

/// Asks for a hand-over, a move or nothing. A fault may make either fail, which must cost nothing.
async fn errand(client: &Client, kernel: &Kernel, mut seed: Seed) -> &'static str {
    tokio::time::sleep(seed.up_to(Duration::from_millis(1_500))).await;
    let host = Some(seed.one_of(&kernel.replicas).host.as_str());
    let (answer, done, failed) = match seed.between(0, 2) {
        0 => (
            client.handover(&kernel.id, host).await,
            "hand-overs",
            "hand-overs refused",
        ),
        1 => (client.migrate(&kernel.id, host, None).await, "moves", "moves refused"),
        _ => return "rounds without an errand",
    };
    println!(
        "{} {done} of {} at {host:?}: {:?}",
        now(),
        kernel.id,
        answer.as_ref().err()
    );
    if answer.is_ok() { done } else { failed }
}

/// Compares a session with its model on one of its hosts.
async fn compare(client: &Client, user: &mut User, so_far: Checked, mut seed: Seed) -> Checked {
    so_far?;
    Box::pin(user.catch_up(&mut seed)).await?;
    eventually("a healed cluster hands over", PATIENCE, async || {
        let kernel = record(client, &user.session.kernel).await;
        let host = &seed.one_of(&kernel.replicas).host;
        let answer = client.handover(&kernel.id, Some(host)).await;
        println!(
            "{} {} is compared on {host}: {:?}",
            now(),
            kernel.id,
            answer.as_ref().err()
        );
        answer.ok()
    })
    .await;
    user.look().await
}

/// Returns when all hosts are up and every replica has its whole log and all chunks, so that the next fault is the only one.
async fn heal(machines: &mut Machines) {
    let began = Instant::now();
    loop {
        for name in NAMES {
            let log = machines.log(name);
            let panic = log
                .find("panicked at")
                .map(|at| log[at..].lines().take(3).collect::<Vec<_>>());
            assert!(panic.is_none(), "{name}: {panic:?}");
        }
        machines.assert_running();
        let Err(trouble) = health(machines).await else { return };
        assert!(began.elapsed() < PATIENCE, "the cluster does not heal: {trouble}");
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
}

async fn health(machines: &Machines) -> Result<(), String> {
    for client in machines.clients() {
        let hosts = client.hosts(SHORT).await.map_err(|error| error.to_string())?;
        if hosts.iter().filter(|host| host.is_up()).count() < NAMES.len() {
            return Err(format!("{hosts:?}"));
        }
    }
    let client = machines.client();
    let members = client.members().await.map_err(|error| error.to_string())?.members;
    if members.iter().filter(|member| member.votes).count() < 3 {
        return Err(format!("{members:?}"));
    }
    for kernel in client.cluster_kernels().await.map_err(|error| error.to_string())? {
        // Processes may still be loading, or be asleep: the next fault meets them so.
        let is_behind = kernel
            .replicas
            .iter()
            .any(|replica| replica.role == "joining" || replica.lacks != Some(0));
        if is_behind || kernel.replicas.len() != 3 || !kernel.moves.is_empty() {
            return Err(format!("{kernel:?}"));
        }
    }
    recovering(&client.tree().await.map_err(|error| error.to_string())?)
}

/// Finds a log that is in trouble.
fn recovering(node: &TreeNode) -> Result<(), String> {
    if node.kind == "log" {
        return Err(format!("{node:?}"));
    }
    node.children.iter().try_for_each(recovering)
}

async fn record(client: &Client, kernel: &str) -> Kernel {
    eventually("the kernel has a record", PATIENCE, async || {
        client.cluster_kernel(kernel).await.ok()
    })
    .await
}

/// The time of day as the nodes' logs have it.
fn now() -> String {
    iso8601(now_us())["YYYY-MM-DDT".len()..][.."hh:mm:ss.mmm".len()].to_owned()
}

impl Tally {
    fn add(&mut self, what: &str) {
        *self.0.entry(what.to_owned()).or_default() += 1;
    }

    fn merge(&mut self, other: &Self) {
        for (what, count) in &other.0 {
            *self.0.entry(what.clone()).or_default() += count;
        }
    }
}

impl Drop for Repeat {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("---- the campaign has failed; repeat it with: {}", self.0);
        }
    }
}
