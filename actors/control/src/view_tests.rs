use nbos_mesh::codec::{decode, to_bytes};
use nbos_protocol::users::{Access, UserRole};
use nbos_protocol::{KernelId, Level};
use proptest::prelude::*;

use super::*;
use crate::people::TokenRecord;
use crate::standing::UserFact;
use crate::state::SessionRecord;

/// Only people's data has this word in it.
const PERSONAL: &str = "personal";

fn leader() -> Arc<ControlState> {
    let history = History::new(1);
    Arc::new(ControlState {
        history,
        ..ControlState::default()
    })
}

/// Brings a follower up to date, and gives the bytes that travelled.
fn follow(leader: &Arc<ControlState>, follower: &mut Arc<ControlState>, extent: Extent) -> Vec<u8> {
    let sent = to_bytes(&Update::new(leader, follower.position(extent)).sent(leader));
    assert!(decode::<Received>(&sent).unwrap().0.apply(follower));
    sent.to_vec()
}

fn document(name: String, text: &str) -> ControlCommand {
    let text = text.into();
    ControlCommand::PutDocument { name, text, at_us: 1 }
}

/// One of a few commands of each kind, so that they meet each other's records.
fn command(kind: u8, n: u8, kernels: [KernelId; 2]) -> ControlCommand {
    let (kernel, id, user) = (kernels[usize::from(n % 2)], format!("s{}", n % 3), PERSONAL.to_owned());
    let (path, name, hosts) = (n.to_string(), String::new(), vec!["h1".into()]);
    let session = SessionRecord {
        id: id.clone(),
        path,
        name,
        kind: String::new(),
        kernel,
    };
    let create = ControlCommand::CreateKernel {
        id: kernel,
        spec: Extensible::default(),
        hosts,
        at_us: 1,
    };
    let (hash, role, access) = ([n % 2; 32], UserRole::Admin, (n < 128).then_some(Access::Read));
    let record = TokenRecord {
        user: user.clone(),
        role,
        created_us: 1,
    };
    // The third host finds no port.
    let first = ([127, 0, 0, 1], u16::MAX - 1).into();
    let fact = |fact| ControlCommand::Record { at_us: 1, fact };
    match kind {
        0 => ControlCommand::RegisterHost {
            host: "h1".into(),
            incarnation: n.into(),
            gpus: 1,
        },
        1 => ControlCommand::CreateWithin {
            id: kernel,
            limits: Vec::new(),
            create: Box::new(Extensible(create)),
        },
        2 => ControlCommand::DeleteKernel { id: kernel },
        3 => ControlCommand::People(PeopleCommand::PutSession { owner: user, session }),
        4 => ControlCommand::DeleteSession { id },
        5 => ControlCommand::People(PeopleCommand::Share { kernel, user, access }),
        6 => ControlCommand::People(PeopleCommand::AddToken { hash, record }),
        7 => ControlCommand::People(PeopleCommand::RemoveTokens(vec![hash])),
        8 => document(format!("~{user}:settings/{id}"), PERSONAL),
        9 => ControlCommand::DeleteDocument {
            name: format!("~{user}:settings/{id}"),
        },
        10 => document(format!("settings/{id}"), "for all"),
        11 => fact(Fact::Level(Level::new((n % 4).into()))),
        12 => fact(Fact::User(user, UserFact::Blocked(n < 128))),
        13 => ControlCommand::Batch([8, 14].map(|kind| Extensible(command(kind, n, kernels))).into()),
        14 => {
            let mut spec = Extensible::<Arc<nbos_protocol::internal::Specification>>::default();
            Arc::make_mut(&mut spec.0).project = Some(id);
            ControlCommand::Respecify { kernel, spec }
        }
        _ => ControlCommand::Scale(ScaleCommand::Order {
            count: u32::from(n % 4),
            max: 9,
            first,
        }),
    }
}

proptest! {
    #[test]
    fn a_follower_of_changes_sees_the_same_and_a_host_gets_nothing_of_people(
        steps in proptest::collection::vec((0..16_u8, any::<u8>(), proptest::bool::weighted(0.3)), 1..120),
    ) {
        let (mut leader, kernels) = (leader(), [KernelId::random(), KernelId::random()]);
        let mut followers = [Extent::Whole, Extent::WithoutPeople].map(|extent| (extent, Arc::<ControlState>::default()));
        for (kind, n, asks) in steps {
            Arc::make_mut(&mut leader).apply_and_keep(command(kind, n, kernels));
            for (extent, follower) in followers.iter_mut().filter(|(_, it)| asks && it.version < leader.version) {
                let sent = follow(&leader, follower, *extent);
                prop_assert_eq!(&**follower, &extent.of(&leader));
                prop_assert!(*extent == Extent::Whole || !String::from_utf8_lossy(&sent).contains(PERSONAL));
            }
        }
    }
}

#[test]
fn one_changed_document_travels_alone_unless_the_follower_knows_another_history() {
    let (mut leader, mut follower) = (leader(), Arc::default());
    for user in 0..100 {
        Arc::make_mut(&mut leader).apply_and_keep(document(format!("~{user}:layouts/a"), &"x".repeat(10_000)));
    }
    assert!(follow(&leader, &mut follower, Extent::Whole).len() > 1_000_000);
    Arc::make_mut(&mut leader).apply_and_keep(document("~7:layouts/a".to_owned(), "new"));
    assert!(follow(&leader, &mut follower, Extent::Whole).len() < 64);
    assert_eq!(follower, leader);

    Arc::make_mut(&mut leader).history = History::new(2);
    Arc::make_mut(&mut leader).apply_and_keep(document("~7:layouts/a".to_owned(), "newer"));
    assert!(follow(&leader, &mut follower, Extent::Whole).len() > 900_000);
}
