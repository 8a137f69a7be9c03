//! A link to the executor that fails again and again, each time too briefly for a suspicion.

use super::*;

/// Sends a request while the executor cannot be reached for `away`, and lets the executor answer it. Gives the time of the reply.
fn answered_at(core: &mut Core, began: Millis, away: Millis, msg_type: &str, number: u64) -> Millis {
    let id = number.to_string();
    let (mut now, mut actions) = (began, send(core, began, &id, &format!("{msg_type}_request")));
    while !(now >= began + away && submits(&actions).iter().any(|(_, to, _)| *to == host(0))) {
        assert!(
            now < began + limits().patience,
            "request {id} is never sent to the executor"
        );
        let answer = |asked: &NodeName| match (*asked == host(0), now < began + away) {
            (true, true) => Answer::Lost,
            (true, false) => hello(1),
            (false, _) => Answer::Reply(KernelReply::Redirect { executor: host(0) }),
        };
        let event = match actions.pop() {
            Some(Action::Submit { ticket, host, .. }) => Event::Submitted {
                ticket,
                answer: answer(&host),
            },
            Some(Action::Subscribe { ticket, host, .. }) => Event::Subscribed {
                ticket,
                answer: answer(&host),
            },
            Some(other) => panic!("unexpected {other:?}"),
            None => {
                now = core.next_wake(now).unwrap();
                Event::Wake
            }
        };
        actions.extend(core.step(now, event));
    }
    if let Some((ticket, _)) = subscribe(&actions) {
        let answer = hello(1);
        core.step(now, Event::Subscribed { ticket, answer });
    }
    let (ticket, answer) = (submits(&actions)[0].0, Answer::Reply(KernelReply::Accepted));
    core.step(now, Event::Submitted { ticket, answer });
    let body = EventBody::Reply {
        origin: Origin {
            gateway: NodeName::from("gateway"),
            connection: CLIENT.0,
        },
        channel: Channel::Shell,
        message: child_of(&request(&id, msg_type).message, &format!("{msg_type}_reply")),
    };
    let event = KernelEvent {
        kernel: KernelId::random(),
        host: host(0),
        cursor: Cursor {
            epoch: Epoch(1),
            number,
        },
        body,
    };
    core.step(now, Event::FromKernel(event));
    now
}

#[test]
fn earlier_cuts_do_not_make_the_wait_after_a_cut_longer() {
    for (away, steady, msg_type) in [
        (300, 700, "execute"),
        (50, 10, "execute"),
        (700, 8_000, "execute"),
        (300, 700, "complete"),
    ] {
        let (mut core, mut now) = (subscribed(), 0);
        for cut in 1..=60 {
            let began = now + steady;
            now = answered_at(&mut core, began, away, msg_type, cut);
            let late = now - began - away;
            // One pause may come before the subscription, and one before the request.
            assert!(
                late <= 2 * FIRST.1,
                "{late} ms after cut {cut} of {away} ms, {msg_type}"
            );
        }
    }
}
