//! The machine and the zone of each node, and how much a group of nodes depends on one of them.

use std::collections::BTreeMap;
use std::time::Duration;

use nbos_protocol::NodeName;
use serde::{Deserialize, Serialize};

use crate::facts::Fact;
use crate::{ControlHandle, ControlState, Error};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Location {
    pub machine: String,
    /// All nodes without a zone count as one zone.
    pub zone: Option<String>,
}

/// The members of a group that would have to move before it survives the loss of any machine, and of any zone. Less is better.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Crowding {
    pub machines: usize,
    pub zones: usize,
}

/// The locations that nodes have reported.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Locations(pub(crate) BTreeMap<NodeName, Location>);

impl Location {
    /// The cluster must be at `Level::GAPS`.
    pub async fn report(&self, control: &ControlHandle, within: Duration) -> Result<(), Error> {
        let node = control.client.mesh().local().clone();
        control.record(Fact::Located(node, self.clone()), within).await
    }
}

impl Locations {
    pub fn of(state: &ControlState) -> &Self {
        &state.facts.locations
    }

    /// Whether the choice of a node can change a group's crowding at all.
    pub fn differ(&self) -> bool {
        self.0.values().any(|it| Some(it) != self.0.values().next())
    }

    pub fn has_zones(&self) -> bool {
        self.0.values().any(|it| it.zone.is_some())
    }

    /// None while a member has not reported, because a guess could move replicas in vain.
    pub fn crowding<'a>(&self, group: impl IntoIterator<Item = &'a NodeName>) -> Option<Crowding> {
        let group = self.each(group)?;
        Some(Crowding {
            machines: surplus(group.iter().map(|it| &it.machine)).values().sum(),
            zones: surplus(group.iter().map(|it| &it.zone)).values().sum(),
        })
    }

    /// A machine with several members, without which the group has no majority.
    pub fn vital_machine<'a>(&self, group: impl IntoIterator<Item = &'a NodeName>) -> Option<&str> {
        let machines = self.each(group)?.into_iter().map(|it| it.machine.as_str());
        surplus(machines).into_keys().next()
    }

    fn each<'a>(&self, group: impl IntoIterator<Item = &'a NodeName>) -> Option<Vec<&Location>> {
        group.into_iter().map(|node| self.0.get(node)).collect()
    }
}

impl FromIterator<(NodeName, Location)> for Locations {
    fn from_iter<I: IntoIterator<Item = (NodeName, Location)>>(nodes: I) -> Self {
        Self(nodes.into_iter().collect())
    }
}

/// The places that have more than a minority of the members, each with the number that is too many.
fn surplus<T: Ord>(places: impl ExactSizeIterator<Item = T>) -> BTreeMap<T, usize> {
    let minority = (places.len().saturating_sub(1) / 2).max(1);
    let mut counts: BTreeMap<T, usize> = BTreeMap::new();
    places.for_each(|place| *counts.entry(place).or_default() += 1);
    let crowded = counts.into_iter().filter(|(_, count)| *count > minority);
    crowded.map(|(place, count)| (place, count - minority)).collect()
}
