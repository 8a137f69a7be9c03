//! The settings that belong to the whole cluster, and their changes by command. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::internal::{ErrorCode, GROUP_RULE, is_group_name};
use crate::users::{LimitTable, NAME_RULE, Users, is_user_name};
use crate::{NodeName, Refusal};

/// The `[prices]` table of `cluster.toml`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Prices {
    /// The price of one GPU for one hour.
    pub gpu_hour: f64,
    /// The price of a GPU-hour on hosts where it differs, by the host's name.
    pub hosts: BTreeMap<String, f64>,
    /// The currency that is shown beside costs.
    pub currency: String,
}

/// The settings that count on every node. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Rules {
    /// The number of replicas of a kernel.
    pub replicas: usize,
    /// Hosts that store sessions, and run them only when no other host can.
    pub witnesses: Arc<[NodeName]>,
    /// Only the groups and the limits.
    pub users: Arc<Users>,
    pub prices: Arc<Prices>,
}

/// The parts of the [`Rules`] that commands have set. A part that is missing follows `cluster.toml`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Overrides {
    pub replicas: Option<usize>,
    pub witnesses: Option<Arc<[NodeName]>>,
    pub users: Option<Arc<Users>>,
    pub prices: Option<Arc<Prices>>,
}

/// One command of `nbos settings`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[non_exhaustive]
pub enum Change {
    /// Keys of one `[[users.limits]]`. Null removes a limit.
    Limits(Map<String, Value>),
    /// A group without members is removed.
    Group {
        name: String,
        members: Vec<String>,
    },
    /// With a host, a missing price means the common one.
    Price {
        host: Option<String>,
        gpu_hour: Option<f64>,
        currency: Option<String>,
    },
    Replicas(usize),
    Witnesses(Vec<NodeName>),
    /// Everything follows `cluster.toml` again.
    Reset,
}

/// The answer of `GET /api/cluster/settings`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ShownRules {
    #[serde(flatten)]
    pub rules: Rules,
    /// The names of the parts that commands have set.
    pub set_by_command: Vec<String>,
}

impl Prices {
    /// The cost of so much GPU time on a host.
    pub fn cost(&self, host: &str, gpu_seconds: f64) -> f64 {
        self.hosts.get(host).unwrap_or(&self.gpu_hour) * gpu_seconds / 3_600.0
    }
}

impl Rules {
    /// The rules of a configuration without witnesses.
    pub fn new(replicas: usize, users: &Users, prices: Prices) -> Self {
        let users = Users {
            groups: users.groups.clone(),
            limits: users.limits.clone(),
            ..Users::default()
        };
        Self {
            replicas,
            witnesses: Arc::default(),
            users: Arc::new(users),
            prices: Arc::new(prices),
        }
    }

    /// A setting that works, but that an admin is unlikely to want.
    pub fn warning(&self) -> Option<Refusal> {
        let why = "with 2 replicas a kernel stops when either of its hosts is down; use 1, or 3 with a witness";
        (self.replicas == 2).then(|| ErrorCode::TwoReplicas.refusal(why))
    }
}

impl Overrides {
    /// The rules that count where `cluster.toml` says `file`.
    pub fn over(&self, file: &Rules) -> Rules {
        Rules {
            replicas: self.replicas.unwrap_or(file.replicas),
            witnesses: Arc::clone(self.witnesses.as_ref().unwrap_or(&file.witnesses)),
            users: Arc::clone(self.users.as_ref().unwrap_or(&file.users)),
            prices: Arc::clone(self.prices.as_ref().unwrap_or(&file.prices)),
        }
    }

    /// The names of the parts that are set.
    pub fn parts(&self) -> Vec<&'static str> {
        let parts = [
            self.replicas.map(|_| "replicas"),
            self.witnesses.as_ref().map(|_| "witnesses"),
            self.users.as_ref().map(|_| "limits"),
            self.prices.as_ref().map(|_| "prices"),
        ];
        parts.into_iter().flatten().collect()
    }

    /// The overrides after a change. The first change of a part begins with the file's values of it.
    ///
    /// # Errors
    /// Why the change is not valid.
    pub fn after(&self, change: Change, file: &Rules) -> Result<Self, String> {
        let (mut next, mut now) = (self.clone(), self.over(file));
        match change {
            Change::Limits(keys) => {
                set_limits(&mut Arc::make_mut(&mut now.users).limits, keys)?;
                next.users = Some(now.users);
            }
            Change::Group { name, members } => {
                check_names(members.iter(), Some(&name))?;
                let groups = &mut Arc::make_mut(&mut now.users).groups;
                groups.insert(name, members);
                groups.retain(|_, members| !members.is_empty());
                next.users = Some(now.users);
            }
            Change::Price {
                host,
                gpu_hour,
                currency,
            } => {
                check_amount("a price", gpu_hour)?;
                let prices = Arc::make_mut(&mut now.prices);
                match (host, gpu_hour) {
                    (Some(host), Some(price)) => drop(prices.hosts.insert(host, price)),
                    (Some(host), None) => drop(prices.hosts.remove(&host)),
                    (None, price) => prices.gpu_hour = price.unwrap_or(prices.gpu_hour),
                }
                if let Some(currency) = currency {
                    prices.currency = currency;
                }
                next.prices = Some(now.prices);
            }
            Change::Replicas(replicas) => next.replicas = Some(replicas),
            Change::Witnesses(hosts) => next.witnesses = Some(hosts.into()),
            Change::Reset => next = Self::default(),
        }
        Ok(next)
    }

    /// The rules for people and programs.
    pub fn shown(&self, file: &Rules) -> ShownRules {
        ShownRules {
            rules: self.over(file),
            set_by_command: self.parts().into_iter().map(str::to_owned).collect(),
        }
    }
}

/// Changes the named keys of the table for these users, and keeps its other keys.
fn set_limits(tables: &mut Vec<LimitTable>, keys: Map<String, Value>) -> Result<(), String> {
    let read = |table| serde_json::from_value::<LimitTable>(table).map_err(|error| format!("not a limit: {error}"));
    let asked = read(keys.clone().into())?;
    check_names(asked.user.iter(), asked.group.as_deref())?;
    check_amount("`gpu_hours`", asked.gpu_hours)?;
    if asked.user.is_some() && asked.group.is_some() {
        return Err("a limit is for a user or for a group, not for both".to_owned());
    }
    let empty = LimitTable {
        user: asked.user,
        group: asked.group,
        ..LimitTable::default()
    };
    let is_theirs = |table: &LimitTable| table.user == empty.user && table.group == empty.group;
    if !tables.iter().any(is_theirs) {
        tables.push(empty.clone());
    }
    for table in tables.iter_mut().filter(|table| is_theirs(table)) {
        let mut merged = json!(table);
        keys.iter().for_each(|(key, value)| merged[key] = value.clone());
        *table = read(merged)?;
    }
    tables.retain(|table| *table != empty);
    Ok(())
}

fn check_names<'a>(mut names: impl Iterator<Item = &'a String>, group: Option<&str>) -> Result<(), String> {
    if let Some(group) = group.filter(|group| !is_group_name(group)) {
        return Err(format!("{group:?} is not a name: {GROUP_RULE}"));
    }
    let bad = names.find(|name| !is_user_name(name));
    bad.map_or(Ok(()), |name| Err(format!("{name:?} is not a name: {NAME_RULE}")))
}

fn check_amount(what: &str, amount: Option<f64>) -> Result<(), String> {
    match amount.is_none_or(|amount| amount.is_finite() && amount >= 0.0) {
        true => Ok(()),
        false => Err(format!("{what} must be a number of at least 0")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(kernels: u64) -> Rules {
        let users = serde_json::from_value(json!({"limits": [{"kernels": kernels, "gpus": 1}]})).unwrap();
        Rules::new(3, &users, Prices::default())
    }

    fn after(before: &Overrides, change: Value) -> Result<Overrides, String> {
        before.after(serde_json::from_value(change).unwrap(), &file(2))
    }

    #[test]
    fn a_part_begins_with_the_file_and_is_then_the_same_under_every_file() {
        let set = after(&Overrides::default(), json!({"limits": {"gpus": 4}})).unwrap();
        let limits = set.over(&file(9)).users.limits.clone();
        assert_eq!((limits.len(), limits[0].kernels, limits[0].gpus), (1, Some(2), Some(4)));
        assert_eq!(set.parts(), ["limits"]);
        let none = after(&set, json!({"limits": {"gpus": null, "kernels": null}})).unwrap();
        assert!(none.over(&file(9)).users.limits.is_empty());
        assert_eq!(after(&set, json!("reset")).unwrap().over(&file(9)), file(9));
    }

    #[test]
    fn changes_that_are_not_valid_are_refused() {
        for change in [
            json!({"limits": {"gpu": 1}}),
            json!({"limits": {"gpus": -1}}),
            json!({"limits": {"gpu_hours": -1}}),
            json!({"limits": {"user": "a", "group": "b", "gpus": 1}}),
            json!({"limits": {"user": "a/b", "gpus": 1}}),
            json!({"group": {"name": "vision", "members": ["a b"]}}),
            json!({"price": {"gpu_hour": -2}}),
        ] {
            assert!(after(&Overrides::default(), change.clone()).is_err(), "{change}");
        }
    }
}
