//! Environments, and how far the hosts are with them.

use super::table::table;
use crate::client::{Environment, EnvironmentHost};

/// Characters of a list of packages that a line shows.
const SHOWN: usize = 60;

pub(crate) fn environments(environments: &[Environment]) -> String {
    if environments.is_empty() {
        return "no environments: `nbos environment add` makes one\n".into();
    }
    let rows = environments.iter().map(|environment| {
        [
            environment.name.clone(),
            environment.display_name.clone(),
            made_of(environment),
            environment.kernels.len().to_string(),
            states(&environment.hosts),
        ]
    });
    let header = ["ENVIRONMENT", "SHOWN AS", "MADE OF", "KERNELS", "HOSTS"];
    let mut text = table(header, &rows.collect::<Vec<_>>());
    for environment in environments {
        for (host, why) in failures(&environment.hosts) {
            text.push_str(&format!("\n{} cannot be used on {host}: {why}\n", environment.name));
        }
    }
    text
}

/// Hosts on which an environment cannot be made, and why.
pub(crate) fn failures(hosts: &[EnvironmentHost]) -> impl Iterator<Item = (&str, &str)> {
    let failed = hosts.iter().filter(|host| host.state == "failed");
    failed.map(|host| {
        (
            host.host.as_str(),
            host.detail.as_deref().unwrap_or("the reason is not known"),
        )
    })
}

/// `h1 ready, h2 gets numpy`
pub(crate) fn states(hosts: &[EnvironmentHost]) -> String {
    let each = hosts.iter().map(|host| match (host.state.as_str(), &host.detail) {
        ("making", Some(detail)) => format!("{} {detail}", host.host),
        (state, _) => format!("{} {state}", host.host),
    });
    each.collect::<Vec<_>>().join(", ")
}

fn made_of(environment: &Environment) -> String {
    let Some(spec) = &environment.spec else {
        return "see cluster.toml".to_owned();
    };
    let python = spec.python.iter().map(|version| format!("Python {version}"));
    let parts = spec.interpreter.iter().chain(&spec.packages).cloned();
    let text = python.chain(parts).collect::<Vec<_>>().join(" ");
    match text.char_indices().nth(SHOWN) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use nbos_protocol::EnvironmentSpec;

    use super::*;

    #[test]
    fn what_failed_is_told_below() {
        let host = |name: &str, state: &str, detail: Option<&str>| EnvironmentHost {
            host: name.to_owned(),
            state: state.to_owned(),
            detail: detail.map(str::to_owned),
        };
        let shown = environments(&[Environment {
            name: "ml".to_owned(),
            display_name: "ML".to_owned(),
            origin: "added".to_owned(),
            spec: Some(EnvironmentSpec {
                packages: vec!["a".repeat(70)],
                ..EnvironmentSpec::default()
            }),
            kernels: vec!["1".to_owned()],
            hosts: vec![
                host("h1", "ready", None),
                host("h2", "making", Some("gets a")),
                host("h3", "failed", Some("no room")),
            ],
        }]);
        let lines: Vec<&str> = shown.lines().collect();
        assert!(lines[1].ends_with("1        h1 ready, h2 gets a, h3 failed"), "{shown}");
        assert_eq!(lines[3], "ml cannot be used on h3: no room");
    }
}
