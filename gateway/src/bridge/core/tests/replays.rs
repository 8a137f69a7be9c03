//! Which client gets a cell's outputs when the executor tells them again.

use super::*;

const OUTPUTS: [(u64, &str); 4] = [(1, "status"), (2, "execute_input"), (3, "stream"), (4, "status")];
const ALL_AGAIN: &str = "clear_output status execute_input stream status execute_reply";

fn origin() -> Origin {
    Origin {
        gateway: "gateway".into(),
        connection: CLIENT.0,
    }
}

fn place(number: u64) -> Option<CellOutput> {
    let msg_id = "a".to_owned();
    Some(CellOutput { msg_id, number })
}

fn message(kind: &str) -> JupyterMessage {
    child_of(&request("a", "execute_request").message, kind)
}

fn live((number, kind): (u64, &str)) -> EventBody {
    let (cell, message) = (place(number), message(kind));
    EventBody::Iopub { cell, message }
}

fn reply() -> EventBody {
    EventBody::Reply {
        origin: origin(),
        channel: Channel::Shell,
        message: message("execute_reply"),
    }
}

fn replay() -> Vec<EventBody> {
    let missed = |cell, kind| EventBody::Missed {
        origin: origin(),
        cell,
        message: message(kind),
    };
    let mut again = vec![missed(None, "clear_output")];
    again.extend(OUTPUTS.map(|(number, kind)| missed(place(number), kind)));
    again.push(reply());
    again
}

/// The types of the messages that the core sends when these are the next events of an epoch.
fn hears(core: &mut Core, epoch: u64, bodies: impl IntoIterator<Item = EventBody>) -> String {
    let actions = bodies.into_iter().flat_map(|body| {
        let (kernel, host, epoch) = (KernelId::random(), host(0), Epoch(epoch));
        let last = core.stream.cursor().filter(|last| last.epoch == epoch);
        let number = last.map_or(1, |last| last.number + 1);
        let cursor = Cursor { epoch, number };
        let event = KernelEvent {
            kernel,
            host,
            cursor,
            body,
        };
        core.step(2, Event::FromKernel(event))
    });
    let kinds = actions.filter_map(|action| match action {
        Action::Deliver { message, .. } => Some(message.header_fields()?.msg_type),
        Action::Submit { fields, .. } => Some(fields.msg_type),
        _ => None,
    });
    kinds.collect::<Vec<_>>().join(" ")
}

/// A core whose client has sent the cell, and has these of its outputs.
fn having(outputs: &[(u64, &str)]) -> Core {
    let mut core = subscribed();
    send(&mut core, 1, "a", "execute_request");
    hears(&mut core, 1, outputs.iter().copied().map(live));
    core
}

#[test]
fn a_client_that_sends_a_cell_again_after_its_last_output_gets_all_outputs_before_the_reply() {
    let mut core = subscribed();
    assert_eq!(hears(&mut core, 1, [live(OUTPUTS[3])]), "status");
    send(&mut core, 2, "a", "execute_request");
    assert_eq!(hears(&mut core, 1, OUTPUTS.map(live)), "");
    assert_eq!(hears(&mut core, 1, [reply()]), "nbos_follow_request");
    assert_eq!(hears(&mut core, 1, replay()), ALL_AGAIN);
    assert!(core.pending.is_empty());
}

#[test]
fn a_client_that_has_missed_nothing_gets_nothing_twice() {
    // A cell that waits sends its `busy` without a number.
    for first in [0, 1] {
        let mut core = having(&OUTPUTS[first..]);
        assert_eq!(hears(&mut core, 1, [reply()]), "execute_reply");
        assert_eq!(hears(&mut core, 1, replay()), "");
    }
    assert_eq!(hears(&mut having(&OUTPUTS[..3]), 1, replay()), "status execute_reply");
}

#[test]
fn a_client_that_may_have_missed_an_output_gets_all_again() {
    assert_eq!(hears(&mut having(&[OUTPUTS[0], OUTPUTS[2]]), 1, replay()), ALL_AGAIN);
    assert_eq!(hears(&mut having(&OUTPUTS[..3]), 2, replay()), ALL_AGAIN);
    let reasons: [fn(&mut Core); 3] = [
        |core| drop(core.attach(2, "s", ClientId(8), SocketId(2))),
        |core| drop(send(core, 2, "a", "nbos_follow_request")),
        |core| drop(hears(core, 1, [EventBody::Gap { upto: 9 }])),
    ];
    for reason in reasons {
        let mut core = having(&OUTPUTS[..3]);
        reason(&mut core);
        assert_eq!(hears(&mut core, 1, replay()), ALL_AGAIN);
    }
}
