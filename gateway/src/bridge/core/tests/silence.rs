//! The silence of a cell's host, and of the way to its client.

use nbos_protocol::internal::ErrorCode;

use super::*;

fn with_a_cell() -> Core {
    let mut core = subscribed();
    let (ticket, ..) = submits(&send(&mut core, 0, "a", "execute_request")).remove(0);
    let answer = Answer::Reply(KernelReply::Accepted);
    core.step(0, Event::Submitted { ticket, answer });
    core
}

#[test]
fn each_wait_is_told_once_whatever_its_words_and_the_cell_is_not_given_up() {
    let (mut core, mut told, code) = (with_a_cell(), Vec::new(), ErrorCode::HostSilent);
    for second in (10..200).step_by(10) {
        let mut actions = core.step(second * 1_000, Event::Wake);
        let (ticket, _) = subscribe(&actions).unwrap();
        let answer = Answer::Reply(match second {
            ..100 => KernelReply::Refused(code.error(second.to_string())),
            _ => KernelReply::CellEnding(code.error(second.to_string())),
        });
        actions.extend(core.step(second * 1_000, Event::Subscribed { ticket, answer }));
        for action in actions {
            assert!(!matches!(action, Action::Fail { .. }), "after {second} s");
            if let Action::Notice { notice, .. } = action {
                told.push(notice);
            }
        }
    }
    assert_eq!(
        told,
        [20, 100].map(|second| Notice::Silence(format!("[{code}] {second}\n")))
    );
}

#[test]
fn outputs_are_asked_for_again_only_when_a_socket_broke_during_a_cell() {
    let returns_as_new = |mut core: Core| {
        let (_, actions) = core.attach(500, "s", ClientId(8), SocketId(2));
        actions.iter().find_map(|action| match action {
            Action::Subscribe { listeners, .. } => Some(listeners[0].is_new),
            _ => None,
        })
    };
    assert_eq!(returns_as_new(with_a_cell()), Some(true));
    assert_eq!(returns_as_new(subscribed()), Some(false));
    let (mut core, client, socket) = (with_a_cell(), CLIENT, SocketId(1));
    core.step(1, Event::Farewell { client, socket });
    assert_eq!(returns_as_new(core), Some(false));
}
