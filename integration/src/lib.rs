//! Scenarios across real processes, and the few words they are written in.
//!
//! [`Cluster`] runs the `nbos` program with a state directory and ports of its own; [`Kernel`], [`Cells`] and [`Notebook`] are a
//! user at a front end; [`Node`] is a machine that can be killed or frozen; [`Ledger`], [`Trace`] and [`failover`] know what must be
//! true afterwards. A step that does not end panics with what it waited for, and a failed scenario shows the end of every
//! node's log. The scenarios are in `tests/scenarios`, in folders by subject. The simulator is in `actors/kernel/src/core/tests`.

#![allow(
    clippy::disallowed_methods,
    reason = "the harness polls, and gives faults their moments and lengths"
)]

mod apart;
mod campaign;
mod client;
mod cluster;
mod corpus;
mod disk;
mod drivers;
mod effort;
mod events;
mod failover;
mod fault;
mod fleet;
mod front_end;
mod gpu_witness;
mod hosts;
mod lease_load;
mod lease_oracle;
mod lease_watch;
mod ledger;
mod network;
mod oracle;
mod person;
mod process;
mod raw;
mod resnet;
mod sample;
mod seed;
mod trace;
mod training;
mod wait;
mod walled;
mod wire;

pub use apart::serves_as_up;
pub use campaign::Campaign;
pub use client::{Cells, Kernel, Notebook};
pub use cluster::{Cluster, Ended, Shape, free_ports, program};
pub use corpus::{Case, CorpusCell, Mark, corpus};
pub use disk::small_disks_work;
pub use drivers::Drivers;
pub use effort::{Effort, Instructions, private_kib};
pub use events::Events;
pub use failover::{Failover, failover};
pub use fault::{Frozen, Gone, Node};
pub use fleet::Fleet;
pub use hosts::{Hosts, IMPATIENT};
pub use lease_load::{LeaseFigures, LeaseLoad};
pub use lease_watch::Watched;
pub use ledger::Ledger;
pub use network::{Barrier, Isolation, Network};
pub use oracle::{assert_distinct_hosts, times_down, whole};
pub use person::Person;
pub use process::{MARK, Process, is_alive, kill_9, listening_ports, marked, memory_kib, pause_all, this_test};
pub use raw::{Answer, Closed, Http, RawSocket};
pub use resnet::{Kill, ResNet, Run};
pub use sample::{Sample, facts, millis, root, write_results};
pub use seed::Seed;
pub use trace::Trace;
pub use training::{Example, Training, assert_work_was_leased, python_with_torch};
pub use wait::{LONG, SHORT, eventually, holds, lasts, stays, stays_pending, within};
pub use walled::Walled;
pub use wire::{Heard, Wire, answer_to_plain_text};
