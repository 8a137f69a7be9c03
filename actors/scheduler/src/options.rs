//! `[scheduler]` of `cluster.toml`.

use std::net::{Ipv4Addr, SocketAddr};

use nbos_control::{Policy, Provider};
use nbos_policy::Ratio;
use nbos_protocol::GpuOptions;
use serde::Deserialize;

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Options {
    /// The limit on how far a host's GPUs are oversubscribed. A host's subscription is the number of GPUs that its
    /// replicas want, divided by the host's GPUs and by `[cluster] replicas`.
    pub max_subscription: Ratio,
    /// The policy that places and moves replicas, and decides the number of hosts.
    pub policy: Policy,
    /// For how many seconds a host must be unneeded before the policy `"own"` drains it. With 0, the time follows
    /// from how long hosts take to start and sessions to move, and is at most 15 minutes.
    pub cool_down: u64,
    /// Hosts that the scheduler adds when they are needed. They are called `auto-1`, `auto-2` and so on, and have only
    /// the role `host`.
    pub hosts: Hosts,
}

/// Who provides hosts beyond those of the configuration, and how many.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Hosts {
    /// What starts and stops added hosts. Besides the values below, `"slurm"` submits a job for each host, as `[slurm]`
    /// says, and `"kubernetes"` makes a pod, as `[kubernetes]` says.
    pub provider: Provider,
    /// The fewest hosts, including those of `[[node]]`. Default: `0`.
    pub min: u32,
    /// The most hosts, including those of `[[node]]`. Default: `48`.
    pub max: u32,
    /// The mesh address of the first added host. The next ones get the following ports. Default: `"127.0.0.1:7700"`.
    pub mesh: SocketAddr,
    /// The GPUs of each added host. Give one of the two keys. Without this table they have none.
    pub gpus: GpuOptions,
    /// How many seconds a new host may take to come up, and a command to end. Default: `360`.
    pub within: u64,
    /// The command that starts a host, with `{name}` and `{mesh}` replaced. It may be repeated, and must not start a
    /// second host with the same name. If its last line of output is `IP:PORT`, that is the host's address.
    pub start: Option<String>,
    /// The command that stops a host, with `{name}` and `{mesh}` replaced.
    pub stop: Option<String>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            // The original system's `max-subscribed-ratio`.
            max_subscription: Ratio::from_millis(7_000),
            policy: Policy::Own,
            // Whether a host is worth keeping is decided by what is likely; see docs/internals/scheduling.md.
            cool_down: 0,
            hosts: Hosts::default(),
        }
    }
}

impl Default for Hosts {
    fn default() -> Self {
        Self {
            provider: Provider::None,
            min: 0,
            // The original system's `max_cluster_nodes`.
            max: 48,
            mesh: SocketAddr::from((Ipv4Addr::LOCALHOST, 7_700)),
            gpus: GpuOptions::Simulated(0),
            // Clouds give a virtual machine with GPUs in one to three minutes; twice that.
            within: 360,
            start: None,
            stop: None,
        }
    }
}
