//! Which cluster `up` and `run` start where there is no `cluster.toml`.

use std::collections::BTreeMap;

use crate::config::{ONE_MACHINE, Source};
use crate::state_dir::{self, StateDir, write_private};

/// One node with the machine's NVIDIA GPUs if it has some, else the three nodes with simulated ones. A state directory keeps the layout that
/// it was made with, because its logs name the nodes. Tells the user on standard error. Blocks while the driver starts.
pub(super) fn choose(state: &StateDir) -> Result<Source, state_dir::Error> {
    let (file, models) = (state.layout_file(), nbos_gpu::models_of_machine());
    let has_state = state.has_log_of("h1");
    let is_one_machine = if has_state { file.exists() } else { !models.is_empty() };
    if !is_one_machine {
        // A first start that failed may have left it.
        let _ = std::fs::remove_file(file);
        if !models.is_empty() {
            eprintln!(
                "This machine has {}, but {} was made for another layout. A new --state-dir uses them.",
                listed(&models),
                state.root().display()
            );
        }
        return Ok(Source::BuiltIn);
    }
    write_private(&file, ONE_MACHINE.as_bytes())?;
    if !models.is_empty() {
        eprintln!(
            "Found {}. Without a cluster.toml, one node lends them and keeps each session once; {} has this layout.",
            listed(&models),
            file.display()
        );
    }
    Ok(Source::File(file))
}

/// `2 × NVIDIA A100, 1 × Tesla T4`
fn listed(models: &[String]) -> String {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    models.iter().for_each(|model| *counts.entry(model).or_default() += 1);
    let each: Vec<String> = counts
        .iter()
        .map(|(model, count)| format!("{count} × {model}"))
        .collect();
    each.join(", ")
}
