//! Kernels that one more lost host could stop.

use super::notebooks::NamedKernel;
use super::table::printable;

/// A line for each kernel with a replica that is down, damaged or behind; nothing when all are sound.
pub(crate) fn too_few_replicas(kernels: &[NamedKernel]) -> String {
    let lines = kernels.iter().map(NamedKernel::kernel).filter_map(|kernel| {
        // The target of a move is one replica more than the kernel needs.
        let is_target = |host: &str| kernel.moves.iter().any(|moving| moving.to == host);
        let needed: Vec<_> = kernel
            .replicas
            .iter()
            .filter(|replica| !is_target(&replica.host))
            .collect();
        let lacking = needed.iter().filter(|replica| replica.role == "joining");
        let hosts: Vec<&str> = lacking.map(|replica| replica.host.as_str()).collect();
        (!hosts.is_empty()).then(|| {
            let (good, all) = (needed.len() - hosts.len(), needed.len());
            let (id, hosts) = (&kernel.id, printable(&hosts.join(", ")));
            format!(
                "kernel {id} has too few good replicas, {good} of {all}; `nbos tree` says what is wrong on {hosts}\n"
            )
        })
    });
    let lines: String = lines.collect();
    if lines.is_empty() { lines } else { format!("\n{lines}") }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn shown(roles: &[&str], moves: serde_json::Value) -> String {
        let replica =
            |(role, n)| json!({"host": format!("h{n}"), "replica_id": n, "role": role, "pid": null, "applied": 0});
        let replicas: Vec<_> = roles.iter().zip(1..).map(replica).collect();
        let kernel = json!({"id": "k1", "state": "idle", "executor": null, "epoch": 1, "cells": 0, "pinned": [],
            "resources": {"gpus": 0, "leased": 0}, "replicas": replicas, "moves": moves});
        too_few_replicas(&[serde_json::from_value(kernel).unwrap()])
    }

    #[test]
    fn a_replica_that_is_not_ready_counts_unless_it_is_the_target_of_a_move() {
        assert_eq!(shown(&["executor", "standby", "standby"], json!([])), "");
        let text = shown(&["executor", "joining", "standby"], json!([]));
        assert!(
            text.contains("too few good replicas, 2 of 3") && text.ends_with("on h2\n"),
            "{text}"
        );
        let moves =
            json!([{"from": "h2", "to": "h4", "phase": "joining", "why": "drain", "began": "2026-01-01T00:00:00Z"}]);
        assert_eq!(shown(&["executor", "standby", "standby", "joining"], moves), "");
    }
}
