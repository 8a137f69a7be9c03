use std::sync::Arc;

use nbos_consensus::{StateMachine, stored};
use nbos_mesh::codec::to_bytes;
use nbos_mesh::internal::Extensible;
use nbos_protocol::internal::Specification;
use nbos_protocol::{KernelId, Level};
use serde::Serialize;

use crate::command::ControlCommand;
use crate::facts::Fact;
use crate::internal::{Backup, ControlRequest, JoinRole, Standing, Subject};
use crate::standing::UserFact;
use crate::view::View;
use crate::{ControlMachine, ControlState, ROSTER, Roster};

const THREE_REPLICAS: &str = r#"{"replicas":3,"witnesses":null,"users":null,"prices":null}"#;

struct Replica(ControlMachine, View);

impl Replica {
    fn after(level: Level, commands: &[ControlCommand]) -> Self {
        let (machine, view) = ControlMachine::new();
        let mut replica = Self(machine, view);
        for command in [record(Fact::Level(level))].iter().chain(commands) {
            replica.commit(command);
        }
        replica
    }

    fn commit(&mut self, command: &ControlCommand) {
        let entry = command.entry(&self.state());
        self.0.try_apply(1, &entry).unwrap();
    }

    fn state(&self) -> Arc<ControlState> {
        Arc::clone(&self.1.borrow())
    }
}

fn record(fact: Fact) -> ControlCommand {
    ControlCommand::Record { at_us: 5, fact }
}

fn change_rules() -> ControlCommand {
    let (before, after) = (None, Extensible(serde_json::from_str(THREE_REPLICAS).unwrap()));
    ControlCommand::ChangeRules {
        before,
        after,
        at_us: 5,
    }
}

fn owned_by(user: &str) -> Extensible<Arc<Specification>> {
    Extensible(Arc::new(Specification {
        owner: Some(user.into()),
        ..Specification::default()
    }))
}

/// Every fact, and every command that the released enum lacks.
fn commands() -> Vec<ControlCommand> {
    let (kernel, hosts) = (KernelId::random(), vec!["h1".into(), "h2".into()]);
    let host = |host: &str| ControlCommand::RegisterHost {
        host: host.into(),
        incarnation: 7,
        gpus: 0,
    };
    let ada = |fact| record(Fact::User("ada".into(), fact));
    let subject = |name: &str| Subject {
        issuer: "issuer".into(),
        subject: name.into(),
    };
    let spec = owned_by("bob");
    vec![
        host("h1"),
        host("h2"),
        ControlCommand::CreateKernel {
            id: kernel,
            spec: owned_by("ada"),
            hosts,
            at_us: 5,
        },
        ControlCommand::Batch(vec![Extensible(ControlCommand::Respecify { kernel, spec })]),
        ControlCommand::KeepSurvivors {
            kernel,
            replicas: [1].into(),
        },
        change_rules(),
        record(Fact::Membership(Arc::new(Roster::founded([].into(), &[].into())))),
        record(Fact::Paused("h1".into(), Some(7))),
        record(Fact::Paused("h2".into(), Some(7))),
        record(Fact::Paused("h2".into(), None)),
        record(Fact::AwaitsCells("h1".into(), true)),
        record(Fact::JoinRoles("token".into(), Some(vec![JoinRole::Host]))),
        record(Fact::Restoring(Some("new".into()))),
        record(Fact::Restored(Some("old".into()))),
        record(Fact::Barrier("mark".into())),
        ada(UserFact::Blocked(true)),
        ada(UserFact::Generation("second".into())),
        ada(UserFact::Claims(subject("kept"), true)),
        ada(UserFact::Claims(subject("lost"), true)),
        ada(UserFact::Claims(subject("lost"), false)),
        ada(UserFact::Ended("login".into())),
    ]
}

#[test]
fn below_the_third_level_entries_and_requests_have_the_released_bytes() {
    fn check(command: ControlCommand, format: u8, variant: u8, value: impl Serialize) {
        let state = Replica::after(Level::RULES, &[]).state();
        let (entry, request) = (stored::encode(format, &value), to_bytes(&(variant, &value)));
        assert_eq!(command.entry(&state), entry);
        assert_eq!(to_bytes(&ControlRequest::Change(command).sent(&state)), request);
        let read = ControlRequest::read(&request, Level::RULES);
        assert!(matches!(read, Ok(ControlRequest::Change(it)) if it.entry(&state) == entry));
    }
    let (kernel, replicas, spec) = (KernelId::random(), [4].into(), owned_by("ada"));
    check(
        record(Fact::Level(Level::GAPS)),
        1,
        2,
        (10_u8, "operation/level-3", "", 5_u8),
    );
    check(
        record(Fact::Paused("h1".into(), Some(7))),
        1,
        2,
        (10_u8, "paused/h1", "7", 5_u8),
    );
    check(record(Fact::Paused("h1".into(), None)), 1, 2, (11_u8, "paused/h1"));
    check(change_rules(), 20, 9, (0_u8, THREE_REPLICAS, 5_u8));
    check(
        ControlCommand::KeepSurvivors { kernel, replicas },
        2,
        10,
        (kernel, vec![4_u8]),
    );
    let released = ("", vec![("NBOS_OWNER", "ada")], [0_u8; 4]);
    check(
        ControlCommand::Respecify { kernel, spec },
        21,
        11,
        (vec![(kernel, released)], 0_u8),
    );
}

#[test]
fn released_and_extensible_entries_lead_to_the_same_state() {
    let (commands, raise) = (commands(), record(Fact::Level(Level::GAPS)));
    let raised_last = Replica::after(Level::RULES, &[&commands, std::slice::from_ref(&raise)].concat()).state();
    let raised_first = Replica::after(Level::RULES, &[&[raise], &commands[..]].concat()).state();
    assert_eq!(raised_last, raised_first);
    assert_eq!(
        raised_first.version,
        2 + commands.len() as u64,
        "each change counts once"
    );
    let shown = &raised_first.documents.get(ROSTER).unwrap().text;
    assert_eq!(Roster::from_json(shown), raised_first.roster());
    assert!(raised_first.documents.all().all(|(name, _)| !name.contains("ada")));
}

#[test]
fn snapshots_and_backups_keep_the_facts_in_the_format_of_their_level() {
    for (level, format) in [(Level::RULES, 4), (Level::GAPS, 5)] {
        let replica = Replica::after(level, &commands());
        let (snapshot, state) = (replica.0.snapshot(), replica.state());
        assert_eq!(stored::split(&snapshot).0, format);
        assert_eq!(ControlState::read(&snapshot).as_ref(), Ok(&*state));
        let backup = Backup::read(&snapshot).unwrap();
        let lacking = |state: &ControlState| [backup.documents(state), backup.people(state)].concat();
        for level in [Level::FIRST, Level::GAPS] {
            let new = Replica::after(level, &lacking(&ControlState::default())).state();
            assert!(Standing::of(&new, "ada").is_blocked() && lacking(&new).is_empty());
            assert_eq!(
                (&new.facts.users, &new.facts.rules),
                (&state.facts.users, &state.facts.rules)
            );
            assert_eq!((new.level(), new.roster(), new.facts.paused.len()), (level, None, 0));
        }
    }
}

#[test]
fn a_held_node_reads_no_entry_or_request_of_a_higher_level() {
    for (held, level) in [(Level::FIRST, Level::RULES), (Level::RULES, Level::GAPS)] {
        let state = Replica::after(level, &[]).state();
        let request = to_bytes(&ControlRequest::Change(change_rules()).sent(&state));
        for (newest, reads) in [(held, false), (level, true)] {
            let (machine, view) = ControlMachine::new();
            assert_eq!(
                machine
                    .up_to(newest)
                    .try_apply(1, &change_rules().entry(&state))
                    .is_ok(),
                reads
            );
            assert_eq!(view.borrow().facts.rules.is_some(), reads);
            assert_eq!(ControlRequest::read(&request, newest).is_ok(), reads);
        }
    }
}

#[test]
fn a_later_field_of_a_command_or_of_its_specification_is_skipped() {
    let (mut replica, id) = (Replica::after(Level::GAPS, &commands()), KernelId::random());
    let create = (
        1_u8,
        id,
        Extensible((owned_by("eve").0, "later")),
        vec!["h1"],
        5_u8,
        "later",
    );
    replica.0.try_apply(1, &stored::encode(3, &Extensible(create))).unwrap();
    let state = replica.state();
    assert_eq!(state.spec_of(&state.kernels[&id]), owned_by("eve").0);
}
