//! Who holds the GPUs that a cell waits for, in words for the cell's user. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use nbos_protocol::{KernelId, LeaseInfo};

/// More holders than so many are counted, not named.
const MOST_NAMED: usize = 4;

/// Letters of a user's or a notebook's name that are shown.
const MAX_NAME: usize = 64;

/// Looks up whose a kernel is. The host asks the control state.
pub type Holders = Arc<dyn Fn(KernelId) -> Option<Holder> + Send + Sync>;

/// What people know a kernel by.
#[derive(Clone, Debug, Default)]
pub struct Holder {
    /// Empty where the kernel has no user in particular.
    pub user: String,
    /// The notebook's path.
    pub notebook: Option<String>,
}

/// `bob (2 GPUs for 12 min), a.ipynb (1 GPU for 5 s)` of one lease a device, the oldest first. `reader` sees the names of their own notebooks
/// only.
pub(super) fn describe(leases: &[LeaseInfo], holders: &Holders, reader: &str, now_ms: u64) -> String {
    let mut counts: BTreeMap<(u64, &str), u32> = BTreeMap::new();
    for lease in leases {
        let same = leases.iter().filter(|other| other.holder == lease.holder);
        let since = same.map(|other| other.since).min().unwrap_or(lease.since);
        *counts.entry((since, &lease.holder)).or_default() += 1;
    }
    let mut named = Vec::new();
    for ((since, kernel), gpus) in counts.iter().take(MOST_NAMED) {
        let name = name_of(kernel, holders, reader);
        let noun = if *gpus == 1 { "GPU" } else { "GPUs" };
        let time = crate::core::span(now_ms.saturating_sub(*since) / 1_000);
        named.push(format!("{name} ({gpus} {noun} for {time})"));
    }
    if counts.len() > MOST_NAMED {
        named.push(format!("{} more", counts.len() - MOST_NAMED));
    }
    named.join(", ")
}

pub(super) fn name_of(kernel: &str, holders: &Holders, reader: &str) -> String {
    let holder = KernelId::parse(kernel).and_then(|id| holders(id)).unwrap_or_default();
    let name = match holder.notebook {
        Some(path) if holder.user == reader => path.rsplit('/').next().unwrap_or_default().to_owned(),
        _ if holder.user != reader && !holder.user.is_empty() => holder.user,
        _ => format!("kernel {kernel:.8}"),
    };
    name.chars()
        .filter(|letter| !letter.is_control())
        .take(MAX_NAME)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_read_the_names_of_their_own_notebooks_and_of_other_users() {
        let lease = |digit: u32, since| LeaseInfo {
            holder: format!("{digit}0000000-0000-4000-8000-000000000000"),
            epoch: 1,
            since,
        };
        let holders: Holders = Arc::new(|kernel| {
            let (user, notebook) = match kernel.to_string().chars().next()? {
                '1' => ("bob", "secret/plan.ipynb"),
                '2' => ("ada", "work/a.ipynb"),
                _ => return None,
            };
            Some(Holder {
                user: user.to_owned(),
                notebook: Some(notebook.to_owned()),
            })
        });
        let leases = [lease(2, 715_000), lease(1, 0), lease(1, 1), lease(3, 720_000)];
        assert_eq!(
            describe(&leases, &holders, "ada", 720_000),
            "bob (2 GPUs for 12 min), a.ipynb (1 GPU for 5 s), kernel 30000000 (1 GPU for 0 s)"
        );
        let many: Vec<_> = (1..=6).map(|digit| lease(digit, 0)).collect();
        assert!(describe(&many, &holders, "", 7_200_000).ends_with("(1 GPU for 2 h), 2 more"));
    }
}
