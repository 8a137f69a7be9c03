//! The four lists as rows of text. Pure.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use nbos_protocol::admin::Host;
use nbos_protocol::health::{KernelRow, Overview};
use nbos_protocol::{DeviceState, GpuInfo};
use ratatui::layout::Constraint::{self, Fill, Length};
use ratatui::style::Color;

use super::screen::{Action, Data, List};
use crate::client::TreeNode;
use crate::command::logs::Filter;
use crate::show::{time, tree_lines};

pub(super) struct Row {
    /// The name by which the row is found again in the next answer.
    pub(super) key: String,
    pub(super) cells: Vec<String>,
    pub(super) colour: Color,
    pub(super) action: Option<Action>,
    pub(super) log: Filter,
}

/// A list's title, the key of its action, and its columns.
pub(super) fn layout(list: List) -> (&'static str, &'static str, &'static [(&'static str, Constraint)]) {
    match list {
        List::Hosts => (
            "Hosts",
            "d drain",
            &[
                ("HOST", Fill(2)),
                ("STATE", Length(9)),
                ("GPUS", Length(12)),
                ("BUSY", Length(5)),
                ("GPU MEMORY", Length(12)),
                ("WAIT", Length(4)),
                ("REPL", Length(4)),
                ("LENT TO", Fill(4)),
            ],
        ),
        List::Kernels => (
            "Kernels",
            "h hand over",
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
            "h hand over",
            &[
                ("FOR", Length(11)),
                ("USER", Fill(1)),
                ("NOTEBOOK", Fill(2)),
                ("GPUS", Length(4)),
                ("PLACE", Fill(1)),
                ("WHY", Fill(3)),
            ],
        ),
        List::Tree => ("Tree", "r restart", &[("ACTOR, RESTARTS, LAST ERROR", Fill(1))]),
    }
}

pub(super) fn of(list: List, Data { overview, tree, .. }: &Data) -> Vec<Row> {
    let mut kernels: Vec<_> = overview.kernels.iter().collect();
    match list {
        List::Hosts => {
            let kernels = kernels.into_iter().map(|kernel| (kernel.id.as_str(), kernel)).collect();
            overview.hosts.iter().map(|it| host(it, &kernels)).collect()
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

fn host(host: &Host<GpuInfo>, kernels: &BTreeMap<&str, &KernelRow>) -> Row {
    let mark = |gpu: &GpuInfo| match gpu.state {
        DeviceState::Free | DeviceState::Clearing => '·',
        DeviceState::Leased => '■',
        DeviceState::Quarantined | DeviceState::Failed => '✗',
    };
    let marks: String = host.gpus.iter().map(mark).collect();
    let holders = host
        .gpus
        .iter()
        .filter_map(|gpu| kernels.get(gpu.lease.as_ref()?.holder.as_str()));
    let mut holders: Vec<_> = holders.map(|it| format!("{} {}", it.owner, name(it))).collect();
    holders.dedup();
    let busy: Vec<u32> = host.gpus.iter().filter_map(|gpu| gpu.utilisation).collect();
    let busy = busy.iter().sum::<u32>().checked_div(busy.len() as u32);
    let gib = |bytes: fn(&GpuInfo) -> u64| host.gpus.iter().map(bytes).sum::<u64>() >> 30;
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
            format!("{}/{} GiB", gib(|gpu| gpu.memory_used), gib(|gpu| gpu.memory_total)),
            host.waiting.unwrap_or_default().to_string(),
            host.replicas.to_string(),
            holders.join(", "),
        ],
        action: Some(action(host.name.clone())),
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
        action: Some(Action::HandOver(kernel.id.clone())),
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
            .map(|(position, host)| format!("{position}. on {host}"))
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
        action: is_part.then(|| Action::Restart(node.path.clone())),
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
