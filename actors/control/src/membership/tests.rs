use std::collections::BTreeSet;

use nbos_protocol::{KernelId, KernelSpec};
use proptest::prelude::*;

use super::change::Circumstances;
use super::*;
use crate::Command;

const SESSION: &[u8] = b"session";

fn address(name: &str) -> Address {
    format!("{name}.example.org:7601").parse().unwrap()
}

fn names(names: &[&str]) -> BTreeSet<NodeName> {
    names.iter().map(|name| NodeName::from(*name)).collect()
}

/// Nodes with all roles, and a token for one machine that expires at 100.
fn founded(nodes: &[&str]) -> Roster {
    let member = |name| Member {
        is_host: true,
        is_gateway: true,
        ..Member::at(address(name))
    };
    let members = nodes.iter().map(|name| (NodeName::from(*name), member(name)));
    let roster = Roster::founded(members.collect(), &(1..).map(ReplicaId).zip(names(nodes)).collect());
    let token = MemberChange::AddToken {
        key: JoinKey::of("right"),
        expires_us: 100,
        uses: 1,
    };
    roster.changed(token, &at(0, nodes)).unwrap()
}

fn at(now_us: u64, up: &[&str]) -> Circumstances {
    Circumstances {
        now_us,
        up: names(up),
        hosts: names(up),
        replicas: 1,
    }
}

fn join(name: &str, attempt: &str, token: &str) -> MemberChange {
    MemberChange::Admit {
        applicant: Applicant::new(name.into(), address(name), attempt.into()),
        proof: JoinKey::of(token).applicants_proof(SESSION),
        session: SESSION.into(),
    }
}

fn add_control(name: &str) -> MemberChange {
    MemberChange::Add {
        name: name.into(),
        mesh: Some(address(name)),
        is_control: true,
    }
}

fn remove(name: &str) -> MemberChange {
    MemberChange::Remove { name: name.into() }
}

fn refusal(roster: &Roster, change: MemberChange, now: &Circumstances) -> String {
    roster.changed(change, now).unwrap_err().to_string()
}

#[test]
fn a_token_admits_one_machine_until_it_expires() {
    let (roster, now) = (founded(&["h1"]), at(50, &["h1"]));
    assert!(refusal(&roster, join("h2", "a", "wrong"), &now).starts_with("NB0221"));
    assert!(refusal(&roster, join("h2", "a", "right"), &at(100, &[])).starts_with("NB0222"));
    assert!(refusal(&roster, join("h1", "a", "right"), &now).starts_with("NB0224"));
    let joined = roster.changed(join("h2", "a", "right"), &now).unwrap();
    assert!(joined.is_encrypted && !joined.has_new_seats);
    assert_eq!(joined.changed(join("h2", "a", "right"), &now).unwrap(), joined);
    for (name, attempt) in [("h3", "a"), ("h2", "b")] {
        assert!(refusal(&joined, join(name, attempt, "right"), &now).starts_with("NB0223"));
    }
}

#[test]
fn a_proof_counts_for_one_session_and_one_side() {
    let (roster, key) = (founded(&["h1"]), JoinKey::of("right"));
    assert_eq!(roster.key_for(&key.applicants_proof(SESSION), SESSION), Ok(key.clone()));
    assert!(roster.key_for(&key.applicants_proof(b"another"), SESSION).is_err());
    assert!(roster.key_for(&key.clusters_proof(SESSION), SESSION).is_err());
}

#[test]
fn a_node_that_is_needed_stays() {
    let all = ["h1", "h2", "h3"];
    assert!(refusal(&founded(&["h1"]), remove("h1"), &at(0, &["h1"])).contains("last control node"));
    assert!(refusal(&founded(&all), remove("h1"), &at(0, &["h1", "h2"])).contains("only 1 of the other 2"));
    let three = Circumstances {
        replicas: 3,
        ..at(0, &all)
    };
    assert!(refusal(&founded(&all), remove("h1"), &three).contains("need 3 hosts, and 2 would"));
    assert!(refusal(&founded(&all), remove("h9"), &three).starts_with("NB0229"));
}

#[test]
fn a_second_control_node_votes_only_with_a_third_or_in_place_of_the_first() {
    let (nobody, now) = (BTreeSet::new(), at(0, &[]));
    let two = founded(&["h1"]).changed(add_control("h2"), &now).unwrap();
    let three = two.changed(add_control("h3"), &now).unwrap();
    let voters = |roster: &Roster, going, up| {
        let shape = roster.shape(going, &names(up))?;
        Some(shape.voters.into_values().collect::<BTreeSet<_>>())
    };
    assert_eq!(voters(&two, &nobody, &["h1", "h2"]), Some(names(&["h1"])));
    assert_eq!(voters(&three, &nobody, &["h1", "h2"]), Some(names(&["h1"])));
    assert_eq!(voters(&three, &nobody, &["h1", "h2", "h3"]).unwrap().len(), 3);
    let first = names(&["h1"]);
    assert_eq!(voters(&two, &first, &["h1", "h2"]), Some(names(&["h2"])));
    assert_eq!(voters(&two, &first, &["h1"]), None);
}

#[test]
fn the_log_takes_a_roster_only_after_the_one_that_it_was_made_from() {
    let (mut state, first) = (ControlState::default(), founded(&["h1", "h2"]));
    let register = || Command::RegisterHost {
        host: "h2".into(),
        incarnation: 1,
        gpus: 0,
    };
    let id = KernelId::random();
    state.apply(register());
    state.apply(Command::CreateKernel {
        id,
        spec: KernelSpec::default(),
        hosts: vec!["h2".into()],
        at_us: 0,
    });
    let mut takes = |command| state.apply(command) == Outcome::Done;
    assert!(takes(first.command()) && takes(first.command()));
    assert!(!takes(founded(&["h1"]).command()), "a second founder");
    let mut second = first.clone();
    second.forget(&"h2".into());
    assert!(!takes(second.command()), "the revision is not the next one");
    second.revision += 1;
    assert!(!takes(second.command()), "the host has a replica");
    assert!(takes(Command::DeleteKernel { id }) && takes(second.command()));
    assert!(!takes(first.command()) && !takes(register()));
    assert!(state.hosts.is_empty());
}

proptest! {
    /// Admins add and remove nodes, and nodes come and go, between the steps of the leader.
    #[test]
    fn there_is_always_a_voter_and_no_replica_id_serves_twice(steps in prop::collection::vec((0..3_u8, 0..6_usize, any::<u8>()), 0..60)) {
        let all = ["h1", "h2", "h3", "h4", "h5", "h6"];
        let (mut roster, mut retired) = (founded(&all[..3]), BTreeSet::new());
        for (kind, node, alive) in steps {
            let up: Vec<&str> = (0..6).filter(|bit| alive >> bit & 1 == 1).map(|bit| all[bit]).collect();
            let (now, before) = (at(0, &up), roster.clone());
            if kind == 2 {
                let going = roster.members.iter().filter(|(_, it)| it.is_leaving).map(|(name, _)| name.clone()).collect();
                if let Some(shape) = roster.shape(&going, &now.up) {
                    roster = roster.settled(&shape, &going);
                    prop_assert_eq!(roster.voters(), shape.voters);
                }
            } else {
                let change = if kind == 0 { add_control(all[node]) } else { remove(all[node]) };
                if let Ok(changed) = roster.changed(change.clone(), &now) {
                    prop_assert_eq!(changed.changed(change, &now), Ok(changed.clone()));
                    roster = changed;
                }
            }
            let gone = before.voter_ids().filter(|(name, _)| !roster.members.contains_key(*name));
            retired.extend(gone.map(|(_, seat)| seat.replica));
            prop_assert!(!roster.voters().is_empty());
            prop_assert!(roster.voter_ids().all(|(_, seat)| !retired.contains(&seat.replica)));
        }
    }
}
