//! The people of a cluster: their roles, what they share, and the limits that hold for them. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::internal::ADMIN;
pub use crate::released::role::{METRICS_READER, UserRole};

/// Longest name of a user; it becomes the name of a directory.
const NAME_MAX: usize = 64;

/// What [`is_user_name`] takes, for messages.
pub const NAME_RULE: &str = "use at most 64 letters, digits and `._@+-`, beginning with a letter or digit";

/// Whether a user may be called so. Mail addresses pass, since many logins are those.
pub fn is_user_name(name: &str) -> bool {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "._@+-".contains(letter);
    name.len() <= NAME_MAX
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.chars().all(is_allowed)
}

/// What a user may do with a kernel; each includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Access {
    /// See it, and what its cells show.
    Read,
    /// Run and interrupt cells.
    Run,
    /// Restart, move, share and delete it.
    Own,
}

/// The `[users]` table of `cluster.toml`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Users {
    /// The users of JupyterHub or of a proxy who have the role `admin`.
    pub admins: Vec<String>,
    /// The address of JupyterHub's API, ending in `/hub/api`. The gateway asks it about tokens that nbos did not issue.
    pub hub: Option<String>,
    /// The addresses, besides loopback, from which a token with the role `proxy` is accepted.
    pub proxies: Vec<IpAddr>,
    /// The directory that holds the users' home directories. Default: `users` below `[gateway] notebooks`.
    pub homes: Option<PathBuf>,
    /// The members of each group. JupyterHub's groups count too.
    pub groups: BTreeMap<String, Vec<String>>,
    /// Limits for one `user`, or for one `group` together. A table with neither key applies to each user who has no
    /// limit of their own, except `admin`. A resource that no table names is unlimited.
    pub limits: Vec<LimitTable>,
}

/// One `[[users.limits]]`: for one user, for a group's members together, or else for each user.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LimitTable {
    /// The user to whom this table applies.
    pub user: Option<String>,
    /// The group whose members share these limits.
    pub group: Option<String>,
    /// The most kernels at once.
    pub kernels: Option<u64>,
    /// The most bytes of memory that a user's processes may take on one host.
    pub memory: Option<u64>,
    /// The most bytes of stored session data. Replicas of the same data count once.
    pub stored_bytes: Option<u64>,
    /// The most GPUs at once.
    pub gpus: Option<u64>,
    /// The most GPU-hours within seven days.
    pub gpu_hours: Option<f64>,
}

/// What a limit counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Resource {
    Kernels,
    /// Bytes of one user's processes on one host.
    Memory,
    /// Bytes of sessions' chunks, each copy counted once.
    StoredBytes,
    /// At once.
    Gpus,
    /// Within the last seven days.
    GpuSeconds,
}

impl Resource {
    pub const ALL: [Self; 5] = [
        Self::Kernels,
        Self::Memory,
        Self::StoredBytes,
        Self::Gpus,
        Self::GpuSeconds,
    ];

    /// An amount as people read it, without its unit.
    pub fn amount(self, amount: u64) -> String {
        match self {
            Self::Kernels | Self::Gpus => amount.to_string(),
            Self::Memory | Self::StoredBytes => format!("{:.1}", amount as f64 / f64::from(1 << 20)),
            Self::GpuSeconds => format!("{}:{:02}:{:02}", amount / 3_600, amount / 60 % 60, amount % 60),
        }
    }

    pub fn unit(self) -> &'static str {
        match self {
            Self::Kernels => "kernels",
            Self::Memory => "MiB of memory on a host",
            Self::StoredBytes => "MiB of stored variables",
            Self::Gpus => "GPUs at once",
            Self::GpuSeconds => "GPU-hours in seven days",
        }
    }
}

/// A proven name, with the groups that the Hub gave with it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Person {
    pub name: String,
    pub groups: Vec<String>,
}

/// The most that a user, or a group's members together, may have. Commands carry it, so that a log is applied alike whatever the
/// configuration says later.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limit {
    pub resource: Resource,
    pub most: u64,
    /// The one user, or the group's members in the configuration.
    pub users: Vec<String>,
    pub group: Option<String>,
}

impl Limit {
    /// Whether this person's use counts against it.
    pub fn covers(&self, person: &Person) -> bool {
        self.users.contains(&person.name) || self.group.as_ref().is_some_and(|group| person.groups.contains(group))
    }

    /// `user ada` or `group vision`.
    pub fn whose(&self) -> String {
        match &self.group {
            Some(group) => format!("group {group}"),
            None => format!("user {}", self.users.concat()),
        }
    }

    /// `3 of the 4 kernels of user ada`.
    pub fn share(&self, used: u64) -> String {
        let (used, most) = (self.resource.amount(used), self.resource.amount(self.most));
        format!("{used} of the {most} {} of {}", self.resource.unit(), self.whose())
    }

    /// Users are warned from four fifths on.
    pub fn is_near(&self, used: u64) -> bool {
        used >= self.most - self.most / 5
    }
}

impl LimitTable {
    fn most(&self, resource: Resource) -> Option<u64> {
        match resource {
            Resource::Kernels => self.kernels,
            Resource::Memory => self.memory,
            Resource::StoredBytes => self.stored_bytes,
            Resource::Gpus => self.gpus,
            Resource::GpuSeconds => self.gpu_hours.map(|hours| (hours * 3_600.0).round() as u64),
        }
    }
}

impl Users {
    /// The limits that hold for a person: their own, else that for each user, and those of their groups. The user `admin` has only limits
    /// that name them.
    pub fn limits_of(&self, person: &Person, resource: Resource) -> Vec<Limit> {
        let of = |user: Option<&str>| {
            let tables = self.limits.iter();
            let mut tables = tables.filter(|table| table.group.is_none() && table.user.as_deref() == user);
            tables.find_map(|table| table.most(resource))
        };
        let own = of(Some(&person.name)).or_else(|| of(None).filter(|_| person.name != ADMIN));
        let own = own.map(|most| Limit {
            resource,
            most,
            users: vec![person.name.clone()],
            group: None,
        });
        let shared = self.limits.iter().filter_map(|table| {
            Some(Limit {
                resource,
                most: table.most(resource)?,
                users: self.groups.get(table.group.as_ref()?).cloned().unwrap_or_default(),
                group: table.group.clone(),
            })
        });
        own.into_iter()
            .chain(shared.filter(|limit| limit.covers(person)))
            .collect()
    }

    /// The lowest of these limits.
    pub fn tightest(&self, person: &Person, resource: Resource) -> Option<Limit> {
        self.limits_of(person, resource)
            .into_iter()
            .min_by_key(|limit| limit.most)
    }

    /// All groups of a person, by name.
    pub fn groups_of(&self, person: &Person) -> Vec<String> {
        let listed = self.groups.iter().filter(|(_, members)| members.contains(&person.name));
        let mut groups: Vec<String> = listed.map(|(group, _)| group).chain(&person.groups).cloned().collect();
        groups.sort();
        groups.dedup();
        groups
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_users_own_limit_replaces_the_common_one_and_groups_count_besides() {
        let users: Users = serde_json::from_value(json!({
            "groups": {"vision": ["ada"]},
            "limits": [{"kernels": 2, "gpus": 1}, {"user": "ada", "kernels": 5}, {"group": "vision", "kernels": 4}],
        }))
        .unwrap();
        let most = |name: &str, group: &str, resource| {
            let person = Person {
                name: name.to_owned(),
                groups: vec![group.to_owned()],
            };
            users
                .limits_of(&person, resource)
                .iter()
                .map(|limit| limit.most)
                .collect::<Vec<_>>()
        };
        assert_eq!(most("ada", "x", Resource::Kernels), [5, 4]);
        assert_eq!(most("ada", "x", Resource::Gpus), [1]);
        assert_eq!(most("bob", "x", Resource::Kernels), [2]);
        assert_eq!(most("bob", "vision", Resource::Kernels), [2, 4]);
        assert!(most("admin", "x", Resource::Kernels).is_empty());
    }

    #[test]
    fn a_name_is_one_part_of_a_path() {
        for name in ["ada", "ada.l@example.org", "4711"] {
            assert!(is_user_name(name), "{name}");
        }
        for name in ["", ".", "..", "a/b", "-a", "a b", "a,b", "a:b", "a\n", &"a".repeat(65)] {
            assert!(!is_user_name(name), "{name}");
        }
    }
}
