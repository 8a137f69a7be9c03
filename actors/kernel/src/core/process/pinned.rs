//! What a process says of variables that cannot leave it, completed by what it does not know.

use std::collections::BTreeMap;

use nbos_protocol::internal::Pin;
use nbos_python::internal::ReportedPin;

/// Completes the child's report of what is pinned: the replica knows its host, the session knows what was pinned before.
pub(in crate::core) fn complete_pinned(
    raw: Vec<ReportedPin>,
    before: &[Pin],
    host: &str,
    execution_count: u64,
) -> Vec<Pin> {
    let known: BTreeMap<&str, &Pin> = before.iter().map(|pinned| (pinned.name.as_str(), pinned)).collect();
    raw.into_iter()
        .map(
            |pinned| match (pinned.home, pinned.cell, known.get(pinned.name.as_str())) {
                (Some(home), Some(cell), _) => Pin {
                    name: pinned.name,
                    type_name: pinned.type_name,
                    why: pinned.why,
                    kind: pinned.kind,
                    home,
                    cell,
                },
                // Pinned here before and still here.
                (_, _, Some(same)) if same.home == host && same.type_name == pinned.type_name => (*same).clone(),
                _ => Pin {
                    name: pinned.name,
                    type_name: pinned.type_name,
                    why: pinned.why,
                    kind: pinned.kind,
                    home: host.to_owned(),
                    // The child reports the number that the next cell gets.
                    cell: execution_count.saturating_sub(1),
                },
            },
        )
        .collect()
}
