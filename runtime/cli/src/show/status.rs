//! Hosts and kernels.

use std::collections::BTreeSet;

use nbos_protocol::internal::{LEASE_ITEM, PROMPT_ITEM};
use serde_json::Value;

use super::holders::{Holder, Holders};
use super::notebooks::NamedKernel;
use super::table::table;
use crate::client::{Awaited, Gpu, Health, Host, Kernel, Memory, Replica, Resources};

/// Characters of an id that tell kernels apart.
const SHORT_ID: usize = 8;

pub(crate) fn hosts(hosts: &[Host], holders: &Holders) -> String {
    if hosts.is_empty() {
        return "no hosts\n".into();
    }
    let rows = hosts.iter().map(|host| {
        [
            host.name.clone(),
            host.status.clone(),
            gpus(&host.gpus),
            host.waiting.map_or_else(|| "-".into(), |waiting| waiting.to_string()),
            count(&host.replicas),
            host.warm.map_or_else(|| "-".into(), |warm| warm.to_string()),
            host.subscription_ratio
                .map_or_else(|| "-".into(), |ratio| format!("{ratio:.2}")),
            host.memory.map_or_else(|| "-".into(), memory),
            models(&host.gpus),
            host.gpus
                .iter()
                .filter_map(|gpu| lease(gpu, holders.get(&host.name, gpu.index)))
                .collect::<Vec<_>>()
                .join(", "),
        ]
    });
    let header = [
        "HOST",
        "STATUS",
        "GPUS",
        "WAITING",
        "REPLICAS",
        "WARM",
        "SUBSCRIBED",
        "MEMORY",
        "MODELS",
        "LEASES",
    ];
    let mut text = table(header, &rows.collect::<Vec<_>>());
    let devices: Vec<_> = hosts
        .iter()
        .flat_map(|host| {
            host.gpus
                .iter()
                .map(|gpu| device(&host.name, gpu, holders.get(&host.name, gpu.index)))
        })
        .collect();
    if !devices.is_empty() {
        text.push('\n');
        text.push_str(&table(
            [
                "GPU",
                "STATE",
                "KERNEL",
                "MEMORY",
                "TAKEN BACK",
                "NOTE",
                "USER",
                "NOTEBOOK",
            ],
            &devices,
        ));
    }
    if let Some(limit) = hosts.iter().find_map(|host| host.subscription_limit) {
        text.push_str(&format!("\nSUBSCRIBED says how often the GPUs of a host are promised to kernels; it takes new ones up to {limit:.2}\n"));
    }
    text
}

/// `2 free, 1 leased, 1 clearing`; what there is none of is left out, except free ones.
fn gpus(gpus: &[Gpu]) -> String {
    let count = |state: &str| gpus.iter().filter(|gpu| gpu.state == state).count();
    let mut text = format!("{} free", count("free"));
    for state in ["leased", "clearing", "quarantined", "failed"] {
        let count = count(state);
        if count > 0 {
            text.push_str(&format!(", {count} {state}"));
        }
    }
    text
}

/// `Tesla T4 (16 GB)`, each kind once, with the memory as `%%gpu --memory` counts it.
fn models(gpus: &[Gpu]) -> String {
    let known = gpus.iter().filter(|gpu| gpu.memory_total > 0);
    let kinds: BTreeSet<String> = known
        .map(|gpu| format!("{} ({} GB)", gpu.name, gpu.memory_total / 1_000_000_000))
        .collect();
    Vec::from_iter(kinds).join(", ")
}

/// `10 of 85 GB`, in the unit of a card's label and of `%%gpu --memory`.
pub(crate) fn gpu_memory(used: u64, total: u64) -> String {
    format!("{} of {} GB", used / 1_000_000_000, total / 1_000_000_000)
}

fn device(host: &str, gpu: &Gpu, holder: Holder) -> [String; 8] {
    let short = |holder: &String| holder.chars().take(SHORT_ID).collect::<String>();
    let lent_to = gpu.lease.as_ref().map(|lease| short(&lease.holder));
    let kept_by = gpu
        .kept_by
        .as_ref()
        .map(|holder| format!("memory of {}", short(holder)));
    let why = match &gpu.health {
        Some(Health::Failed { why }) => Some(why.clone()),
        Some(Health::Healthy) | None => None,
    };
    let pids: Vec<String> = gpu.strangers.iter().map(u32::to_string).collect();
    let strangers = (!pids.is_empty()).then(|| format!("used without a lease by process {}", pids.join(", ")));
    [
        format!("{host}:{}", gpu.index),
        gpu.state.clone(),
        lent_to.or(kept_by).unwrap_or_else(|| "-".into()),
        gpu_memory(gpu.memory_used, gpu.memory_total),
        match gpu.vacated.last_ms {
            Some(ms) if gpu.vacated.times == 1 => format!("once, in {ms} ms"),
            Some(ms) => format!("{} times, last in {ms} ms", gpu.vacated.times),
            None => "-".into(),
        },
        [why, strangers].into_iter().flatten().collect::<Vec<_>>().join("; "),
        holder.user,
        holder.notebook,
    ]
}

/// `12 of 64 GiB free`
fn memory(memory: Memory) -> String {
    let gib = |bytes: u64| bytes >> 30;
    format!("{} of {} GiB free", gib(memory.available), gib(memory.total))
}

pub(crate) fn kernels(kernels: &[NamedKernel]) -> String {
    if kernels.is_empty() {
        return "no kernels\n".into();
    }
    let notebooks = kernels.iter().filter_map(NamedKernel::notebook);
    let rows = kernels.iter().map(|listed| {
        let kernel = listed.kernel();
        let notebook = listed.notebook();
        [
            kernel.id.clone(),
            if kernel.asleep {
                "asleep".into()
            } else {
                state(kernel).to_owned()
            },
            kernel.executor.clone().unwrap_or_else(|| "-".into()),
            kernel.cells.to_string(),
            kernel.replicas.iter().map(replica).collect::<Vec<_>>().join(" "),
            kernel.pinned.len().to_string(),
            notebook.map_or_else(|| "-".into(), |notebook| notebook.label_among(notebooks.clone())),
        ]
    });
    let owners = kernels.iter().map(|listed| listed.kernel().owner.as_str());
    if owners
        .clone()
        .all(|owner| matches!(owner, "" | nbos_protocol::internal::ADMIN))
    {
        return table(
            ["KERNEL", "STATE", "EXECUTOR", "CELLS", "REPLICAS", "PINNED", "NOTEBOOK"],
            &rows.collect::<Vec<_>>(),
        );
    }
    let rows = rows
        .zip(owners)
        .map(|([id, state, executor, cells, replicas, pinned, notebook], owner)| {
            [id, state, executor, cells, replicas, pinned, owner.to_owned(), notebook]
        });
    table(
        [
            "KERNEL", "STATE", "EXECUTOR", "CELLS", "REPLICAS", "PINNED", "OWNER", "NOTEBOOK",
        ],
        &rows.collect::<Vec<_>>(),
    )
}

fn state(kernel: &Kernel) -> &str {
    let prompt = kernel.work.iter().find(|work| work.kind == PROMPT_ITEM);
    let state = if kernel.resources.awaited.is_some() {
        "waiting"
    } else {
        &kernel.state
    };
    prompt.map_or(state, |prompt| &prompt.what)
}

pub(crate) fn kernel(named: &NamedKernel) -> String {
    let kernel = named.kernel();
    let executor = kernel.executor.as_deref().unwrap_or("none yet");
    let mut text = format!(
        "kernel {}\nstate {}, executor {executor}, epoch {}, {} cells, {}\n\n",
        kernel.id,
        state(kernel),
        kernel.epoch,
        kernel.cells,
        resources(&kernel.resources)
    );
    if let Some(notebook) = named.notebook() {
        text.push_str(&format!("notebook {}\n\n", notebook.path()));
    }
    if let Some(waits) = &kernel.resources.awaited {
        let work = kernel
            .work
            .iter()
            .find(|work| work.kind == LEASE_ITEM && kernel.resources.leased == 0);
        text.push_str(&awaited(work.map_or("the next cell", |work| &work.name), waits));
    }
    if let Some(replicating) = kernel.replicating {
        let mib = |bytes: u64| bytes.div_ceil(1 << 20);
        text.push_str(&format!(
            "replicating the last cell: {} of {} MiB are on a majority of hosts\n\n",
            mib(replicating.done),
            mib(replicating.total)
        ));
    }
    let replicas = kernel.replicas.iter().map(|replica| {
        [
            replica.host.clone(),
            replica.role.clone(),
            plain(&replica.replica_id),
            replica.pid.map_or_else(|| "unloaded".into(), |pid| pid.to_string()),
            replica
                .applied
                .map_or_else(|| "-".to_owned(), |applied| applied.to_string()),
        ]
    });
    text.push_str(&table(
        ["HOST", "ROLE", "REPLICA", "PYTHON PID", "APPLIED"],
        &replicas.collect::<Vec<_>>(),
    ));
    for moving in &kernel.moves {
        text.push_str(&match moving.from.as_str() {
            "" => format!("\na replica is added on {}\n", moving.to),
            from => format!(
                "\na replica moves from {from} to {} ({}): {}\n",
                moving.to, moving.why, moving.phase
            ),
        });
    }
    if !kernel.pinned.is_empty() {
        text.push_str("\nvariables that live on one host only:\n");
        let pinned = kernel.pinned.iter().map(|variable| {
            [
                variable.name.clone(),
                variable.type_name.clone(),
                variable.home.clone().unwrap_or_else(|| "ended".into()),
                variable.cell.map_or_else(|| "-".into(), |cell| format!("[{cell}]")),
                variable.why.lines().next().unwrap_or_default().to_owned(),
            ]
        });
        text.push_str(&table(
            ["NAME", "TYPE", "HOME", "CELL", "WHY"],
            &pinned.collect::<Vec<_>>(),
        ));
    }
    let work = kernel.work.iter().filter(|work| work.kind != PROMPT_ITEM);
    if work.clone().next().is_some() {
        text.push_str("\nat work beside the cells:\n");
        let work = work.map(|work| {
            [
                work.kind.clone(),
                work.name.clone(),
                work.what.clone(),
                work.host.clone(),
                work.seen.clone(),
            ]
        });
        text.push_str(&table(
            ["KIND", "NAME", "WHAT", "HOST", "SEEN"],
            &work.collect::<Vec<_>>(),
        ));
    }
    text
}

/// `h1*` executes, `h2` stands by, `h3(joining)` catches up.
fn replica(replica: &Replica) -> String {
    match replica.role.as_str() {
        "executor" => format!("{}*", replica.host),
        "standby" => replica.host.clone(),
        other => format!("{}({other})", replica.host),
    }
}

/// `0:12345678`, the device and the kernel that holds it. Another user's kernel has only that user's name.
fn lease(gpu: &Gpu, Holder { user, .. }: Holder) -> Option<String> {
    let holder = gpu.lease.as_ref()?.holder.chars().take(SHORT_ID).collect::<String>();
    let holder = if holder == "another" && !user.is_empty() {
        user
    } else {
        holder
    };
    Some(format!("{}:{holder}", gpu.index))
}

/// `1 GPU a cell, 1 leased now`
fn resources(resources: &Resources) -> String {
    match (resources.gpus, resources.leased) {
        (0, 0) => "no GPUs".to_owned(),
        (each, 0) => format!("{} a cell", count_gpus(each)),
        (each, leased) => format!("{} a cell, {leased} leased now", count_gpus(each)),
    }
}

/// `the next cell waits for 1 GPU: number 2 in line on h1; all 4 GPUs lent`
fn awaited(who: &str, awaited: &Awaited) -> String {
    let place = match (&awaited.host, awaited.position, &awaited.reason) {
        (Some(host), Some(position), Some(reason)) => format!(": number {position} in line on {host}; {reason}"),
        _ => String::new(),
    };
    format!("{who} waits for {}{place}\n\n", count_gpus(awaited.gpus))
}

fn count_gpus(gpus: u32) -> String {
    match gpus {
        1 => "1 GPU".to_owned(),
        more => format!("{more} GPUs"),
    }
}

fn count(value: &Value) -> String {
    value
        .as_array()
        .map_or_else(|| plain(value), |list| list.len().to_string())
}

/// A text without its quotes; `-` for null.
fn plain(value: &Value) -> String {
    match value {
        Value::Null => "-".into(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn hosts_with_leases() {
        let answer = json!([
            {"name": "h1", "incarnation": 7, "status": "up", "replicas": 2, "warm": 1, "subscription_ratio": 0.5, "subscription_limit": 6.5,
             "waiting": 3, "memory": {"total": 68_719_476_736_u64, "available": 12_884_901_888_u64}, "gpus": [
                {"index": 0, "uuid": "u", "name": "sim", "state": "leased", "lease": {"holder": "12345678-aaaa", "epoch": 3, "since": 1, "user": "ada", "notebook": "a.ipynb"},
                 "memory_total": 85_000_000_000_u64, "memory_used": 10_000_000_000_u64, "health": "healthy"},
                {"index": 1, "uuid": "v", "name": "sim", "state": "free", "lease": null, "kept_by": "87654321-bbbb",
                 "memory_total": 85_000_000_000_u64, "memory_used": 43_000_000_000_u64, "vacated": {"times": 2, "last_ms": 14}},
                {"index": 2, "uuid": "w", "name": "sim", "state": "failed", "lease": null, "health": {"failed": {"why": "xid 79"}}, "strangers": [42]}]},
            {"name": "h2", "status": "suspected", "replicas": [], "subscription_ratio": null, "gpus": []},
        ]);
        let expected = "\
HOST  STATUS     GPUS                        WAITING  REPLICAS  WARM  SUBSCRIBED  MEMORY             MODELS       LEASES
h1    up         1 free, 1 leased, 1 failed  3        2         1     0.50        12 of 64 GiB free  sim (85 GB)  0:12345678
h2    suspected  0 free                      -        0         -     -           -

GPU   STATE   KERNEL              MEMORY       TAKEN BACK              NOTE                                        USER  NOTEBOOK
h1:0  leased  12345678            10 of 85 GB  -                                                                   ada   a.ipynb
h1:1  free    memory of 87654321  43 of 85 GB  2 times, last in 14 ms
h1:2  failed  -                   0 of 0 GB    -                       xid 79; used without a lease by process 42

SUBSCRIBED says how often the GPUs of a host are promised to kernels; it takes new ones up to 6.50
";
        let holders = Holders::of(&answer);
        assert_eq!(
            hosts(&serde_json::from_value::<Vec<Host>>(answer).unwrap(), &holders),
            expected
        );
        assert_eq!(hosts(&[], &holders), "no hosts\n");
    }

    #[test]
    fn one_kernel_and_the_list() {
        let answer = json!({
            "id": "k1", "notebook": {"path": "work/plan.ipynb", "name": "plan.ipynb"}, "state": "idle", "executor": "h1", "epoch": 2, "cells": 5,
            "resources": {"gpus": 1, "leased": 0, "awaited":
                {"gpus": 2, "since": "2026-01-01T00:00:00Z", "host": "h2", "position": 3, "waiting": 4, "reason": "all 2 GPUs lent"}},
            "replicas": [
                {"host": "h1", "replica_id": 1, "role": "executor", "pid": 10, "applied": 9},
                {"host": "h2", "replica_id": 2, "role": "standby", "pid": null, "applied": 9},
                {"host": "h3", "replica_id": 3, "role": "joining", "pid": null, "applied": 0}],
            "replicating": {"done": 1_048_577, "total": 5_242_880},
            "moves": [{"from": "h2", "to": "h3", "phase": "joining", "why": "drain", "began": "2026-01-01T00:00:00Z"}],
            "pinned": [{"name": "g", "type": "generator", "why": "cannot pickle", "home": "h1", "cell": 4}],
            "work": [{"kind": "thread", "name": "counter", "what": "count", "host": "h1", "seen": "2026-01-01T00:00:00Z"}],
        });
        let one: NamedKernel = serde_json::from_value(answer).unwrap();
        let text = kernel(&one);
        for part in [
            "epoch 2, 5 cells, 1 GPU a cell",
            "notebook work/plan.ipynb",
            "the next cell waits for 2 GPUs: number 3 in line on h2; all 2 GPUs lent",
            "2 of 5 MiB are on a majority",
            "h2    standby   2        unloaded",
            "a replica moves from h2 to h3 (drain): joining",
            "g     generator  h1    [4]   cannot pickle",
            "thread  counter  count  h1    2026-01-01T00:00:00Z",
        ] {
            assert!(text.contains(part), "`{part}` is missing in:\n{text}");
        }
        let list = kernels(&[one]);
        assert!(list.contains(" waiting "), "{list}");
        assert!(list.contains("h1* h2 h3(joining)  1       plan.ipynb"), "{list}");
    }
}
