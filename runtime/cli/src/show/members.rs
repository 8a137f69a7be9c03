//! The nodes of a cluster.

use super::table::table;
use crate::client::{ClusterMember, Members};

pub(crate) fn members(cluster: &Members) -> String {
    let is_control = |member: &ClusterMember| member.roles.iter().any(|role| role == "control");
    let row = |member: &ClusterMember| {
        let votes = match (is_control(member), member.votes) {
            (false, _) => "-",
            (true, true) => "yes",
            (true, false) => "not yet",
        };
        let status = match (member.up, member.leaving) {
            (true, false) => "up",
            (true, true) => "leaving",
            (false, false) => "down",
            (false, true) => "down, leaving",
        };
        let roles = member.roles.join(",");
        [member.name.as_str(), &member.mesh, &roles, votes, status].map(str::to_owned)
    };
    let rows: Vec<_> = cluster.members.iter().map(row).collect();
    let table = table(["NODE", "MESH", "ROLES", "VOTES", "STATUS"], &rows);
    let links = if cluster.encrypted { ", encrypted links" } else { "" };
    let advice = match cluster.members.iter().filter(|member| is_control(member)).count() {
        count if count % 2 == 0 => {
            format!("{count} control nodes survive no more failures than one fewer; add or remove one\n")
        }
        _ => String::new(),
    };
    format!("cluster {}{links}\n{table}{advice}", cluster.cluster)
}
