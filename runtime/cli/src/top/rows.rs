//! The lists as rows of text. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::UNIX_EPOCH;

use nbos_protocol::admin::Host;
use nbos_protocol::health::{KernelRow, Overview};
use nbos_protocol::{DeviceState, GpuInfo};
use ratatui::layout::Constraint::{self, Fill, Length};
use ratatui::style::Color;

use super::screen::{Action, Data, List};
use crate::client::TreeNode;
use crate::command::logs::Filter;
use crate::show::{gpu_memory, time, tree_lines};

pub(super) struct Row {
    /// The name by which the row is found again in the next answer.
    pub(super) key: String,
    pub(super) cells: Vec<String>,
    pub(super) colour: Color,
    pub(super) actions: Vec<Action>,
    pub(super) log: Filter,
}

/// A list's title and its columns.
pub(super) fn layout(list: List) -> (&'static str, &'static [(&'static str, Constraint)]) {
    match list {
        List::Hosts => (
            "Hosts",
            &[
                ("HOST", Fill(2)),
                ("STATE", Length(9)),
                ("GPUS", Length(12)),
                ("BUSY", Length(5)),
                ("GPU MEMORY", Length(15)),
                ("WAIT", Length(4)),
                ("REPL", Length(4)),
                ("LENT TO", Fill(4)),
            ],
        ),
        List::Kernels => (
            "Kernels",
            &[
                ("ID", Length(8)),
                ("USER", Fill(1)),
                ("NOTEBOOK", Fill(3)),
                ("STATE", Length(10)),
                ("GPUS", Length(4)),
                ("REPLICAS (*RUNS)", Fill(3)),
            ],
        ),
        List::Line => (
            "Waiting cells",
            &[
                ("FOR", Length(11)),
                ("USER", Fill(1)),
                ("NOTEBOOK", Fill(2)),
                ("GPUS", Length(4)),
                ("PLACE", Fill(2)),
                ("WHY", Fill(3)),
            ],
        ),
        List::Gpus => (
            "GPUs",
            &[
                ("GPU", Fill(1)),
                ("STATE", Length(11)),
                ("BUSY", Length(4)),
                ("MEMORY", Length(13)),
                ("FOR", Length(12)),
                ("USER", Fill(1)),
                ("NOTEBOOK", Fill(3)),
            ],
        ),
        List::Tree => ("Tree", &[("ACTOR, RESTARTS, LAST ERROR", Fill(1))]),
    }
}

pub(super) fn of(list: List, data: &Data) -> Vec<Row> {
    let Data { overview, tree, .. } = data;
    let mut kernels: Vec<_> = overview.kernels.iter().collect();
    let by_id = kernels.iter().map(|kernel| (kernel.id.as_str(), *kernel)).collect();
    match list {
        List::Hosts => overview.hosts.iter().map(|it| host(it, &by_id, data)).collect(),
        List::Gpus => {
            let gpus = overview
                .hosts
                .iter()
                .flat_map(|host| host.gpus.iter().map(|it| gpu(&host.name, it, &by_id, data)));
            gpus.collect()
        }
        List::Kernels => {
            kernels.sort_by_key(|it| (it.lacking == 0, it.state == "asleep", &it.owner, &it.notebook));
            kernels.into_iter().map(kernel).collect()
        }
        List::Line => {
            kernels.sort_by_key(|it| it.awaited.as_ref().map(|awaited| &awaited.since));
            kernels.into_iter().filter_map(|it| waiting(it, overview)).collect()
        }
        List::Tree => tree.iter().flat_map(tree_lines).map(actor).collect(),
    }
}

/// The user of a GPU, and their kernel if the viewer may see it.
fn holder<'a>(
    host: &str,
    gpu: &GpuInfo,
    kernels: &BTreeMap<&str, &'a KernelRow>,
    data: &Data,
) -> (String, Option<&'a KernelRow>) {
    match gpu.lease.as_ref().and_then(|lease| kernels.get(lease.holder.as_str())) {
        Some(kernel) => (kernel.owner.clone(), Some(*kernel)),
        None => (data.holders.get(host, gpu.index).user, None),
    }
}

fn gpu(host: &str, gpu: &GpuInfo, kernels: &BTreeMap<&str, &KernelRow>, data: &Data) -> Row {
    let (key, (user, kernel)) = (format!("{host}:{}", gpu.index), holder(host, gpu, kernels, data));
    let age = gpu
        .lease
        .as_ref()
        .map(|lease| data.overview.now_ms.saturating_sub(lease.since));
    Row {
        cells: vec![
            key.clone(),
            format!("{:?}", gpu.state).to_lowercase(),
            gpu.utilisation.map(|percent| format!("{percent}%")).unwrap_or_default(),
            gpu_memory(gpu.memory_used, gpu.memory_total),
            age.map(|ms| time(ms as f64 / 1e3)).unwrap_or_default(),
            user,
            kernel.map(name).unwrap_or_default().to_owned(),
        ],
        key,
        colour: match gpu.state {
            DeviceState::Free | DeviceState::Clearing => Color::Reset,
            DeviceState::Leased => Color::Green,
            DeviceState::Quarantined | DeviceState::Failed => Color::Red,
        },
        actions: kernel.and_then(interrupt).into_iter().collect(),
        log: Filter {
            node: Some(host.to_owned()),
            containing: kernel.map(|it| it.id.clone()).unwrap_or_default(),
        },
    }
}

fn interrupt(kernel: &KernelRow) -> Option<Action> {
    let has_cell = matches!(kernel.state.as_str(), "busy" | "waiting");
    has_cell.then(|| Action::Interrupt(kernel.id.clone(), format!("{} of {}", name(kernel), kernel.owner)))
}

fn host(host: &Host<GpuInfo>, kernels: &BTreeMap<&str, &KernelRow>, data: &Data) -> Row {
    let mark = |gpu: &GpuInfo| match gpu.state {
        DeviceState::Free | DeviceState::Clearing => '·',
        DeviceState::Leased => '■',
        DeviceState::Quarantined | DeviceState::Failed => '✗',
    };
    let marks: String = host.gpus.iter().map(mark).collect();
    let users = host.gpus.iter().map(|gpu| holder(&host.name, gpu, kernels, data).0);
    let users: BTreeSet<_> = users.filter(|user| !user.is_empty()).collect();
    let busy: Vec<u32> = host.gpus.iter().filter_map(|gpu| gpu.utilisation).collect();
    let busy = busy.iter().sum::<u32>().checked_div(busy.len() as u32);
    let sum = |bytes: fn(&GpuInfo) -> u64| host.gpus.iter().map(bytes).sum::<u64>();
    let action = if host.status == "draining" {
        Action::EndDrain
    } else {
        Action::Drain
    };
    Row {
        key: host.name.clone(),
        colour: match host.status.as_str() {
            "up" if !marks.contains('✗') => Color::Reset,
            "up" | "down" | "suspected" => Color::Red,
            _ => Color::Yellow,
        },
        cells: vec![
            host.name.clone(),
            host.status.clone(),
            marks,
            busy.map(|percent| format!("{percent}%")).unwrap_or_default(),
            gpu_memory(sum(|gpu| gpu.memory_used), sum(|gpu| gpu.memory_total)),
            host.waiting.unwrap_or_default().to_string(),
            host.replicas.to_string(),
            Vec::from_iter(users).join(", "),
        ],
        actions: Vec::from_iter((!data.is_partial).then(|| action(host.name.clone()))),
        log: Filter {
            node: Some(host.name.clone()),
            ..Filter::default()
        },
    }
}

fn kernel(kernel: &KernelRow) -> Row {
    let replica = |host: &String| match kernel.moving.as_ref() {
        _ if kernel.silent.contains(host) => format!("✗{host}"),
        Some(moving) if moving.to == *host => format!("→{host}"),
        _ if kernel.executor.as_ref() == Some(host) => format!("*{host}"),
        _ => host.clone(),
    };
    let hand_over = (kernel.hosts.len() > 1).then(|| Action::HandOver(kernel.id.clone()));
    Row {
        key: kernel.id.clone(),
        cells: vec![
            kernel.id.chars().take(8).collect(),
            kernel.owner.clone(),
            kernel.notebook.clone(),
            kernel.state.clone(),
            kernel.gpus.to_string(),
            kernel.hosts.iter().map(replica).collect::<Vec<_>>().join(" "),
        ],
        colour: match kernel.state.as_str() {
            _ if kernel.lacking > 0 => Color::Red,
            "busy" => Color::Green,
            "waiting" => Color::Yellow,
            _ => Color::Reset,
        },
        actions: interrupt(kernel).into_iter().chain(hand_over).collect(),
        log: Filter {
            node: None,
            containing: kernel.id.clone(),
        },
    }
}

fn waiting(row: &KernelRow, overview: &Overview) -> Option<Row> {
    let awaited = row.awaited.as_ref()?;
    let since = humantime::parse_rfc3339(&awaited.since)
        .ok()
        .and_then(|it| it.duration_since(UNIX_EPOCH).ok());
    let place = awaited.position.zip(awaited.host.as_ref());
    let cells = vec![
        since
            .map(|since| time(overview.now_ms as f64 / 1e3 - since.as_secs_f64()))
            .unwrap_or_default(),
        row.owner.clone(),
        name(row).to_owned(),
        awaited.gpus.to_string(),
        place
            .map(|(position, host)| format!("no. {position} on {host}"))
            .unwrap_or_default(),
        awaited.reason.clone().unwrap_or_default(),
    ];
    Some(Row { cells, ..kernel(row) })
}

fn actor((node, line): (&TreeNode, String)) -> Row {
    // The top of the tree is the cluster, which has no path.
    let is_part = !node.path.is_empty();
    Row {
        key: node.path.clone(),
        cells: vec![line],
        colour: match node.status.as_str() {
            "running" | "stopped" if node.restarts == 0 => Color::Reset,
            "failed" | "unreachable" => Color::Red,
            _ => Color::Yellow,
        },
        actions: Vec::from_iter(is_part.then(|| Action::Restart(node.path.clone()))),
        log: Filter {
            node: is_part.then(|| node.node.clone()),
            ..Filter::default()
        },
    }
}

fn name(kernel: &KernelRow) -> &str {
    match kernel.notebook.is_empty() {
        true => kernel.id.get(..8).unwrap_or(&kernel.id),
        false => &kernel.notebook,
    }
}
