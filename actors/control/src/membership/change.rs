//! The changes that admins and nodes ask of the roster. Pure. Each can be repeated, and then changes nothing more.

use std::collections::BTreeSet;

use nbos_mesh::{Address, NodeName};
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{Refusal, is_name};
use serde::{Deserialize, Serialize};

use super::{JoinKey, JoinProof, JoinToken, Member, Roster, Seat};
use crate::scaled::NAME_PREFIX;

/// Five control nodes, and two that replace others. Every further one slows all writes down.
const MAX_SEATS: usize = 7;

/// A request to change the roster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MemberChange {
    /// `expires_us` is Unix time.
    AddToken { key: JoinKey, expires_us: u64, uses: u32 },
    /// A machine joins with a token.
    Admit {
        applicant: Applicant,
        proof: JoinProof,
        session: Vec<u8>,
    },
    /// A node has started with this address and these roles.
    Announce {
        name: NodeName,
        mesh: Address,
        is_host: bool,
        is_gateway: bool,
    },
    /// An admin adds a node that has the secrets, gives a member a new address or a seat, or stops its removal.
    Add {
        name: NodeName,
        mesh: Option<Address>,
        is_control: bool,
    },
    /// Begins a removal. The leader ends it when the node is not needed any more.
    Remove { name: NodeName },
    /// As `Remove` without its checks, for nodes that the control groups have given up already.
    Lost { names: Vec<NodeName> },
}

/// A machine that wants to join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Applicant {
    pub name: NodeName,
    pub mesh: Address,
    /// A random text that the machine keeps until it has joined. A machine that missed the answer is known by it, and uses no token twice.
    pub attempt: String,
    pub is_control: bool,
    pub is_host: bool,
    pub is_gateway: bool,
}

impl Applicant {
    /// An applicant without any role.
    pub fn new(name: NodeName, mesh: Address, attempt: String) -> Self {
        Self {
            name,
            mesh,
            attempt,
            is_control: false,
            is_host: false,
            is_gateway: false,
        }
    }
}

/// The facts outside the roster on which a change depends.
pub(super) struct Circumstances {
    pub(super) now_us: u64,
    /// Nodes that answer.
    pub(super) up: BTreeSet<NodeName>,
    /// Registered hosts, those of scaling included.
    pub(super) hosts: BTreeSet<NodeName>,
    /// The most replicas that a kernel has, or that a new one gets.
    pub(super) replicas: usize,
}

impl Roster {
    /// The roster after a change, with the same revision.
    pub(super) fn changed(&self, change: MemberChange, now: &Circumstances) -> Result<Self, Refusal> {
        let mut roster = self.clone();
        match change {
            MemberChange::AddToken { key, expires_us, uses } => {
                let token = JoinToken {
                    key,
                    expires_us,
                    uses_left: uses,
                };
                roster.add_token(token, now.now_us)?;
            }
            MemberChange::Admit {
                applicant,
                proof,
                session,
            } => roster.admit(applicant, self.place_of(&proof, &session)?, now)?,
            MemberChange::Announce {
                name,
                mesh,
                is_host,
                is_gateway,
            } => {
                self.check_not_removed(&name)?;
                let member = roster.members.entry(name).or_insert_with(|| Member::at(mesh.clone()));
                (member.mesh, member.is_host, member.is_gateway) = (mesh, is_host, is_gateway);
            }
            MemberChange::Add { name, mesh, is_control } => {
                match mesh {
                    Some(mesh) => roster.place(&name, mesh)?,
                    None => roster.member(&name)?.is_leaving = false,
                }
                if is_control {
                    roster.seat(&name)?;
                }
            }
            MemberChange::Remove { name } if self.removed.contains(&name) => {}
            MemberChange::Remove { name } => {
                if !std::mem::replace(&mut roster.member(&name)?.is_leaving, true) {
                    roster.check_spare(&name, now)?;
                }
            }
            MemberChange::Lost { names } => {
                for name in names.iter().filter(|name| !self.removed.contains(name)) {
                    let member = roster.member(name)?;
                    member.is_leaving = true;
                    let had_seat = member.seat.take().is_some();
                    roster.has_new_seats |= had_seat;
                }
            }
        }
        Ok(roster)
    }

    fn admit(&mut self, applicant: Applicant, token: usize, now: &Circumstances) -> Result<(), Refusal> {
        let name = &applicant.name;
        let known = self.members.get(name);
        if known.is_some_and(|known| known.attempt.as_ref() == Some(&applicant.attempt)) {
            self.tokens[token].check_time(now.now_us)?;
        } else {
            self.tokens[token].use_once(now.now_us)?;
            if known.is_some() {
                let why =
                    format!("the cluster has a node {name} already; choose another name, or remove that node first");
                return Err(ErrorCode::MemberNotAdded.refusal(why));
            }
        }
        self.place(name, applicant.mesh)?;
        let member = self.member(name)?;
        (member.is_host, member.is_gateway) = (applicant.is_host, applicant.is_gateway);
        member.attempt = Some(applicant.attempt);
        self.is_encrypted = true;
        if applicant.is_control {
            self.seat(name)?;
        }
        Ok(())
    }

    /// Makes a node a member that stays, at this address.
    fn place(&mut self, name: &NodeName, mesh: Address) -> Result<(), Refusal> {
        let refuse = |why: String| Err(ErrorCode::MemberNotAdded.refusal(why));
        if !is_name(name.as_str()) || name.as_str().starts_with(NAME_PREFIX) {
            return refuse(format!(
                "a node's name has letters, digits, `-` and `_`, and does not begin with `{NAME_PREFIX}`"
            ));
        }
        if mesh
            .numeric()
            .is_some_and(|it| it.ip().is_unspecified() || it.port() == 0)
        {
            return refuse(format!("other nodes cannot connect to {mesh}"));
        }
        let mut others = self.members.iter().filter(|(other, _)| *other != name);
        if let Some((other, _)) = others.find(|(_, member)| member.mesh == mesh) {
            return refuse(format!("node {other} has the address {mesh} already"));
        }
        let was_removed = self.removed.contains(name);
        self.removed.retain(|removed| removed != name);
        let member = self.members.entry(name.clone());
        let member = member.or_insert_with(|| Member::at(mesh.clone()));
        member.overrides_file |= was_removed || member.mesh != mesh;
        (member.mesh, member.is_leaving) = (mesh, false);
        Ok(())
    }

    fn seat(&mut self, name: &NodeName) -> Result<(), Refusal> {
        if self.seat_of(name).is_some() {
            return Ok(());
        }
        if self.voter_ids().count() >= MAX_SEATS {
            let why = format!("a cluster has at most {MAX_SEATS} control nodes; remove one first");
            return Err(ErrorCode::MemberNotAdded.refusal(why));
        }
        self.last_replica += 1;
        self.has_new_seats = true;
        let replica = self.last_replica;
        self.member(name)?.seat = Some(Seat { replica, votes: false });
        Ok(())
    }

    /// Checks that the members that stay can do the jobs of one that leaves.
    fn check_spare(&self, name: &NodeName, now: &Circumstances) -> Result<(), Refusal> {
        let refuse =
            |why: String| Err(ErrorCode::MemberNeeded.refusal(format!("node {name} cannot be removed: {why}")));
        let leaves = |name: &NodeName| self.members.get(name).is_some_and(|member| member.is_leaving);
        let seats: Vec<_> = self
            .voter_ids()
            .map(|(name, _)| name)
            .filter(|name| !leaves(name))
            .collect();
        let up = seats.iter().filter(|name| now.up.contains(**name)).count();
        if self.seat_of(name).is_some_and(|seat| seat.votes) && up <= seats.len() / 2 {
            return refuse(match seats.len() {
                0 => "it is the last control node; add another one first".to_owned(),
                all => format!("only {up} of the other {all} control nodes are up; remove those that are down first"),
            });
        }
        let hosts = now.hosts.iter().filter(|host| !leaves(host)).count();
        if now.hosts.contains(name) && hosts < now.replicas {
            let needed = now.replicas;
            return refuse(format!(
                "kernels need {needed} hosts, and {hosts} would be left; add another host first"
            ));
        }
        let serves = |member: &Member| member.is_gateway && !member.is_leaving;
        if self.members[name].is_gateway && !self.members.values().any(serves) {
            return refuse("it is the last gateway; add another one first".to_owned());
        }
        Ok(())
    }

    fn member(&mut self, name: &NodeName) -> Result<&mut Member, Refusal> {
        let unknown = || ErrorCode::MemberUnknown.refusal(format!("the cluster has no member {:?}", name.as_str()));
        self.members.get_mut(name).ok_or_else(unknown)
    }
}
