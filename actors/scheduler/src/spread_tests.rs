use std::collections::{BTreeMap, BTreeSet};

use nbos_control::internal::{Location, Locations};
use nbos_control::{Command, ControlState};
use nbos_protocol::{KernelId, KernelSpec};
use proptest::prelude::*;

use super::*;
use crate::choice::{Wish, choose};

fn host(number: usize) -> NodeName {
    format!("h{number}").into()
}

/// Host N is on the Nth machine of the list, and ten machines make a zone. One kernel is on the first three hosts.
fn on_machines(machines: &[u8], look: impl FnOnce(Cluster<'_>, &KernelRecord)) {
    let (mut state, id) = (ControlState::default(), KernelId::random());
    let hosts = Vec::from_iter((0..machines.len()).map(host));
    for host in hosts.clone() {
        state.apply(Command::RegisterHost {
            host,
            incarnation: 1,
            gpus: 1,
        });
    }
    state.apply(Command::CreateKernel {
        id,
        spec: KernelSpec::default(),
        hosts: hosts[..3].to_vec(),
        at_us: 0,
    });
    let located = machines.iter().map(|it| Location {
        machine: it.to_string(),
        zone: Some((it / 10).to_string()),
    });
    let cluster = Cluster {
        state: &state,
        loads: &hosts.iter().map(|it| (it.clone(), HostLoad::default())).collect(),
        models: &BTreeMap::new(),
        locations: &Locations::from_iter(hosts.iter().cloned().zip(located)),
        up: &hosts.iter().cloned().collect(),
    };
    look(cluster, &state.kernels[&id]);
}

proptest! {
    #[test]
    fn a_majority_survives_any_machine_where_that_is_possible(
        machines in prop::collection::vec(prop::sample::select(vec![0, 0, 0, 1, 10, 11, 20]), 5..10),
        minority in 1..3_usize,
    ) {
        on_machines(&machines, |cluster, _| {
            let chosen = Vec::from_iter((0..=2 * minority).map(host));
            let mut hosts = chosen.clone();
            cluster.spread(&mut hosts, Need::default());
            let used = Vec::from_iter((0..machines.len()).filter(|it| hosts.contains(&host(*it))).map(|it| machines[it]));
            assert_eq!((&hosts[0], used.len()), (&chosen[0], chosen.len()));
            let safe_places = |list: &[u8]| -> usize {
                let on = |machine| list.iter().filter(|it| *it == machine).count().min(minority);
                BTreeSet::from_iter(list).into_iter().map(on).sum()
            };
            assert_eq!(safe_places(&used), safe_places(&machines).min(chosen.len()));
        });
    }
}

#[test]
fn nothing_moves_on_one_machine_or_to_a_host_without_memory() {
    on_machines(&[0; 5], |cluster, kernel| assert_eq!(cluster.relief(kernel, &[]), None));
    on_machines(&[0, 0, 1, 2], |cluster, kernel| {
        assert_eq!(cluster.relief(kernel, &[host(1)]), Some((host(0), host(3))));
        assert_eq!(cluster.relief(kernel, &[host(0), host(1)]), None);
        let full = HostLoad {
            memory: 100,
            memory_available: 10,
            ..HostLoad::default()
        };
        let loads = &[(host(3), full)].into();
        assert_eq!(Cluster { loads, ..cluster }.relief(kernel, &[]), None);
    });
}

#[test]
fn replicas_on_three_machines_still_part_for_a_zone() {
    on_machines(&[0, 1, 10, 11, 20], |cluster, kernel| {
        assert_eq!(cluster.relief(kernel, &[]), Some((host(1), host(4))));
    });
}

#[test]
fn only_a_waiting_cell_brings_two_replicas_together() {
    on_machines(&[0, 1, 2, 1, 3], |cluster, kernel| {
        let steered = [Why::Room, Why::Foresight, Why::Repair, Why::Drain]
            .map(|why| cluster.steer(kernel, &host(0), host(3), why));
        assert_eq!(steered, [Some(host(3)), None, Some(host(4)), Some(host(4))]);
        let asked = |from, to| {
            choose(
                &cluster,
                kernel,
                &Wish {
                    from,
                    to,
                    ..Wish::default()
                },
            )
            .unwrap()
        };
        assert_eq!(asked(Some(host(0)), None).1, host(4));
        assert_eq!(asked(None, Some(host(3))).0, kernel.replicas[1].replica);
    });
}
