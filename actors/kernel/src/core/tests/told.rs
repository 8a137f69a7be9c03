//! What the clients of a kernel are told, message by message.

use nbos_mesh::NodeName;
use nbos_protocol::internal::{ErrorCode, KernelReply, KernelRequest};
use nbos_protocol::{Channel, JupyterMessage, Origin};
use nbos_python::internal::ProcessEvent;
use serde_json::{Value, json};

use super::solo::Solo;
use crate::core::{ChildCommand, Event};
use crate::state::Command;

fn dies(kernel: &mut Solo) {
    let why = "signal: 9 (SIGKILL)\nand much more".to_owned();
    kernel.child(ProcessEvent::Exited { why });
}

/// A front end that hears `restarting` drops the cell in which the reason stands.
#[test]
fn a_cell_whose_process_died_says_why_before_the_kernel_is_busy_with_the_next_one() {
    let mut kernel = Solo::new();
    kernel.runs("a");
    kernel.heard();
    dies(&mut kernel);
    assert_eq!(kernel.heard(), [""; 0], "the reason comes first");
    kernel.commit();
    assert_eq!(kernel.heard(), ["error a", "execute_reply a", "idle a", "busy"]);
    let error: Value = serde_json::from_slice(&kernel.messages[1].content).expect("JSON");
    let text = error["evalue"].as_str().expect("a text");
    assert!(text.contains("all variables are still there"), "{text}");
    assert!(text.contains("while it ran this cell (signal: 9 (SIGKILL));"), "{text}");
    kernel.wait(1);
    kernel.python_starts();
    assert_eq!(kernel.heard(), ["idle"]);
}

#[test]
fn a_process_that_dies_between_cells_makes_the_kernel_busy_for_a_while() {
    let mut kernel = Solo::new();
    kernel.has_run("a");
    kernel.heard();
    dies(&mut kernel);
    assert_eq!(kernel.heard(), ["busy"]);
    kernel.wait(1);
    kernel.python_starts();
    let apply = kernel.orders.iter().find_map(|order| match order {
        ChildCommand::Apply(apply) => Some(apply.id),
        _ => None,
    });
    let id = apply.expect("the session is brought to it");
    assert_eq!(kernel.heard(), [""; 0], "not yet");
    let failed = Vec::new();
    kernel.child(ProcessEvent::Applied { id, failed });
    assert_eq!(kernel.heard(), ["idle"]);
}

#[test]
fn a_kernel_without_a_process_is_dead_once_its_cells_have_said_so() {
    let mut kernel = Solo::new();
    kernel.submit("a", 0);
    kernel.commit();
    for _ in 0..4 {
        dies(&mut kernel);
        kernel.wait(1);
    }
    kernel.commit();
    let heard = kernel.heard();
    assert_eq!(
        heard,
        ["busy", "busy a", "error a", "execute_reply a", "idle a", "dead"]
    );
}

/// Front ends take a new session id for a restart, and drop what came before it.
#[test]
fn all_messages_of_a_kernel_have_one_session_until_its_user_restarts_it() {
    let mut kernel = Solo::new();
    kernel.runs("a");
    let hello = json!({"name": "stdout", "text": "hello"});
    kernel.says("first process", "a", Channel::Iopub, "stream", &hello);
    dies(&mut kernel);
    kernel.commit();
    kernel.wait(1);
    kernel.python_starts();
    kernel.runs("b");
    kernel.says("second process", "b", Channel::Iopub, "stream", &hello);
    kernel.ends("b");
    kernel.says_state("b", "idle");
    kernel.commit();
    let sessions = |kernel: &mut Solo| {
        let messages = std::mem::take(&mut kernel.messages);
        let mut sessions: Vec<String> = messages
            .iter()
            .map(|message| message.header_fields().expect("a header").session)
            .collect();
        sessions.dedup();
        sessions
    };
    let before = sessions(&mut kernel);
    assert_eq!(before.len(), 1, "{before:?}");
    kernel.ask(KernelRequest::Restart);
    kernel.commit();
    kernel.python_starts();
    kernel.submit("b", 0);
    let after = sessions(&mut kernel);
    assert_eq!(after.len(), 1, "also of what is sent again: {after:?}");
    assert_ne!(before, after);
}

/// A process that writes faster than its replica reads loses messages, the last one as well as any other.
#[test]
fn a_cell_whose_last_message_was_lost_ends_all_the_same() {
    let mut kernel = Solo::new();
    kernel.runs("a");
    kernel.ends("a");
    kernel.wait(2);
    let more = json!({"name": "stdout", "text": "late"});
    kernel.says("python", "a", Channel::Iopub, "stream", &more);
    kernel.wait(2);
    assert!(kernel.proposed.is_empty(), "output still arrives");
    kernel.wait(2);
    kernel.commit();
    assert_eq!(
        kernel.heard(),
        ["busy a", "stream a", "stream a", "execute_reply a", "idle a"]
    );
    kernel.says_state("a", "idle");
    assert_eq!(kernel.heard(), [""; 0], "it was on its way after all");
    kernel.runs("b");
}

#[test]
fn a_cell_that_waits_for_gpus_is_busy_once_and_idle_once() {
    let mut kernel = Solo::new();
    kernel.submit("a", 1);
    assert_eq!((kernel.leases, kernel.heard().len()), (1, 0));
    kernel.leased("a", Err(ErrorCode::NoRoomForGpus));
    assert_eq!(kernel.heard(), ["busy a"]);
    kernel.leased("a", Ok(()));
    kernel.commit();
    kernel.python_starts();
    assert_eq!(kernel.ran(), ["a"]);
    kernel.says_state("a", "busy");
    kernel.ends("a");
    kernel.says_state("a", "idle");
    kernel.commit();
    assert_eq!(kernel.heard(), ["execute_reply a", "idle a"]);

    kernel.submit("b", 1);
    kernel.leased("b", Err(ErrorCode::NoRoomForGpus));
    kernel.ask(KernelRequest::Interrupt);
    assert_eq!(kernel.heard(), ["busy b", "error b", "execute_reply b", "idle b"]);
    kernel.submit("c", 1);
    kernel.leased("c", Ok(()));
    kernel.commit();
    kernel.says_state("c", "busy");
    assert_eq!(kernel.heard(), ["busy c"], "it did not wait");
}

/// The cell may run on another host, which numbers its outputs from the first.
#[test]
fn what_a_waiting_cell_is_told_is_none_of_its_outputs() {
    let mut kernel = Solo::new();
    kernel.submit("a", 1);
    kernel.leased("a", Err(ErrorCode::NoRoomForGpus));
    kernel.wait(20);
    assert!(
        kernel.heard().contains(&"display_data a".to_owned()),
        "it is told that it waits"
    );
    assert_eq!(kernel.numbered, [0; 0]);
    kernel.leased("a", Ok(()));
    kernel.commit();
    kernel.python_starts();
    kernel.says_state("a", "busy");
    let hello = json!({"name": "stdout", "text": "hello"});
    kernel.says("python", "a", Channel::Iopub, "stream", &hello);
    assert_eq!(kernel.numbered, [2], "its `busy` is the first, which clients have had");
}

#[test]
fn a_refused_cell_is_busy_before_it_is_idle() {
    let mut kernel = Solo::new();
    kernel.submit("a", 9);
    kernel.ask(KernelRequest::Interrupt);
    assert_eq!(kernel.heard(), ["busy a", "error a", "execute_reply a", "idle a"]);
}

/// A widget's callback or a completion may hang as well as a cell.
#[test]
fn an_interrupt_reaches_the_process_when_no_cell_runs() {
    let interrupts = |kernel: &mut Solo| {
        let orders = std::mem::take(&mut kernel.orders);
        let is_interrupt = |order: &&ChildCommand| matches!(order, ChildCommand::Interrupt);
        orders.iter().filter(is_interrupt).count()
    };
    let mut kernel = Solo::new();
    kernel.runs("a");
    kernel.ask(KernelRequest::Interrupt);
    assert_eq!(interrupts(&mut kernel), 1);
    kernel.ends("a");
    kernel.says_state("a", "idle");
    kernel.ask(KernelRequest::Interrupt);
    assert_eq!(interrupts(&mut kernel), 1, "while the log takes its result");
    kernel.commit();
    kernel.ask(KernelRequest::Interrupt);
    assert_eq!(interrupts(&mut kernel), 1, "between cells");
}

#[test]
fn the_first_cell_after_a_restart_has_number_one() {
    let mut kernel = Solo::new();
    kernel.has_run("a");
    kernel.ask(KernelRequest::Restart);
    assert!(matches!(*kernel.proposed[0], Command::Restarted(_)));
    kernel.commit();
    kernel.orders.clear();
    kernel.python_starts();
    let applied: Vec<u64> = kernel
        .orders
        .iter()
        .filter_map(|order| match order {
            ChildCommand::Apply(apply) => Some(apply.execution_count),
            _ => None,
        })
        .collect();
    assert_eq!(applied, [1]);
}

#[test]
fn a_client_that_comes_back_to_a_new_gateway_is_told_what_it_may_have_missed() {
    let mut kernel = Solo::new();
    kernel.listens("g", true);
    kernel.has_run("long ago");
    kernel.wait(10);
    kernel.listens("g", false);
    kernel.wait(1);
    kernel.has_run("a");
    kernel.runs("b");
    let output = json!({"name": "stdout", "text": "x"});
    kernel.says("python", "b", Channel::Iopub, "stream", &output);
    kernel.says("python", "b", Channel::Iopub, "comm_open", &json!({}));
    kernel.heard();
    kernel.listens("other", true);
    let missed = [
        "clear_output a",
        "busy a",
        "idle a",
        "execute_reply a",
        "clear_output b",
        "busy b",
        "stream b",
    ];
    assert_eq!(kernel.heard(), missed);
    kernel.ends("b");
    kernel.says_state("b", "idle");
    kernel.commit();
    assert_eq!(kernel.heard(), ["execute_reply b", "idle b"]);
    assert_eq!(kernel.replies_at("other"), 2, "its replies follow it");
}

#[test]
fn a_client_of_a_lost_cell_is_told_of_its_end_also_when_its_gateway_knows_nothing_of_the_cell() {
    let mut kernel = Solo::new();
    kernel.runs("a");
    let started = kernel.core.state().clone();
    let mut successor = Solo::new();
    successor.step(crate::core::Event::Restored(Box::new(started)));
    successor.listens("g", true);
    successor.commit();
    successor.heard();
    let mut told = || {
        successor.listens("g", false);
        let mut heard = successor.heard();
        heard.retain(|message| message.ends_with(" a"));
        heard
    };
    assert_eq!(told(), ["error a", "idle a", "execute_reply a"]);
    assert_eq!(told(), [""; 0], "once");
}

#[test]
fn an_answer_to_a_question_of_the_code_is_passed_on_once() {
    let mut kernel = Solo::new();
    kernel.runs("a");
    let answer = |id: &str| {
        let header = json!({"msg_id": id, "msg_type": "input_reply", "session": "client"});
        let message = JupyterMessage::build(&header, "{}".into(), &json!({"value": "x"}));
        KernelRequest::Submit {
            origin: Origin {
                gateway: NodeName::from("g"),
                connection: 1,
            },
            channel: Channel::Stdin,
            fields: message.header_fields().expect("a header"),
            message,
        }
    };
    for id in ["x", "x", "y"] {
        assert!(matches!(kernel.ask(answer(id)), Some(KernelReply::Accepted)));
    }
    let is_answer = |order: &&ChildCommand| {
        matches!(
            order,
            ChildCommand::Send {
                channel: Channel::Stdin,
                ..
            }
        )
    };
    assert_eq!(kernel.orders.iter().filter(is_answer).count(), 2);
}

#[test]
fn a_cell_without_gpus_keeps_others_from_them_for_six_minutes_at_most() {
    let mut kernel = Solo::new();
    kernel.runs("a");
    kernel.heard();
    let mut seen = Vec::new();
    for second in 0..400 {
        kernel.step(Event::GpusWanted);
        seen.extend(kernel.heard().iter().map(|what| format!("{second} {what}")));
        seen.extend(kernel.orders.drain(..).filter_map(|order| match order {
            ChildCommand::Interrupt => Some(format!("{second} interrupt")),
            ChildCommand::Kill => Some(format!("{second} kill")),
            _ => None,
        }));
        kernel.wait(1);
    }
    assert_eq!(seen, ["60 stream a", "300 interrupt", "360 kill"]);
    kernel.commit();
    let reply = kernel.messages.iter().map(|it| String::from_utf8_lossy(&it.content));
    assert_eq!(
        reply.filter(|it| it.contains("NB0420")).count(),
        3,
        "warning, error and reply"
    );
}

#[test]
fn a_warned_cell_goes_on_when_the_gpus_have_come_clear() {
    let mut kernel = Solo::new();
    kernel.runs("a");
    for _ in 0..100 {
        kernel.step(Event::GpusWanted);
        kernel.wait(1);
    }
    kernel.orders.clear();
    kernel.wait(600);
    assert!(kernel.orders.is_empty() && kernel.core.runs_cell());
}

#[test]
fn the_late_farewell_of_a_gateway_does_not_cost_the_outputs_of_its_next_cell() {
    let leaves = |kernel: &mut Solo| {
        kernel.ask(KernelRequest::Unsubscribe { gateway: "g".into() });
        kernel
            .others
            .drain(..)
            .any(|it| matches!(it, crate::core::Action::Unsubscribe { .. }))
    };
    let mut kernel = Solo::new();
    kernel.has_run("a");
    assert!(leaves(&mut kernel));
    kernel.runs("b");
    assert!(!leaves(&mut kernel));
}

#[test]
fn a_new_client_that_sends_a_cell_again_as_it_runs_or_ends_is_told_all_outputs() {
    let sends = |kernel: &mut Solo, id: &str| {
        let header = json!({"msg_id": id, "msg_type": "execute_request", "session": "new"});
        let message = JupyterMessage::build(&header, "{}".into(), &json!({"code": id}));
        kernel.heard();
        kernel.ask(KernelRequest::Submit {
            origin: Origin {
                gateway: "other".into(),
                connection: 99,
            },
            channel: Channel::Shell,
            fields: message.header_fields().unwrap(),
            message,
        });
        kernel.heard()
    };
    let mut kernel = Solo::new();
    kernel.has_run("a");
    assert_eq!(sends(&mut kernel, "a")[..3], ["clear_output a", "busy a", "idle a"]);
    kernel.commit();
    kernel.runs("b");
    assert_eq!(sends(&mut kernel, "b"), ["clear_output b", "busy b"]);
    assert_eq!(sends(&mut kernel, "b"), [""; 0]);
}

/// A gateway drops an output whose number is not above all earlier ones, and a cell without its `idle` never ends.
#[test]
fn a_notice_while_the_end_of_a_cell_is_committed_hides_nothing_of_that_end() {
    fn finishes(kernel: &mut Solo) {
        kernel.ends("a");
        kernel.says_state("a", "idle");
    }
    for end in [finishes, dies] {
        let mut kernel = Solo::new();
        kernel.runs("a");
        end(&mut kernel);
        kernel.step(Event::Warning("the disk is nearly full".to_owned()));
        kernel.commit();
        assert_eq!(kernel.said("the disk is nearly full"), 1);
        assert!(kernel.heard().contains(&"idle a".to_owned()));
        assert!(kernel.numbered.is_sorted_by(|a, b| a < b), "{:?}", kernel.numbered);
    }
}

/// A gateway takes a high first number for a sign of lost outputs: it holds the reply back, and warns its client.
#[test]
fn a_cell_whose_process_died_before_its_first_message_lacks_no_output() {
    let mut kernel = Solo::new();
    kernel.submit("a", 0);
    kernel.commit();
    kernel.python_starts();
    assert_eq!(kernel.ran(), ["a"]);
    dies(&mut kernel);
    kernel.commit();
    let mut heard = kernel.heard();
    heard.retain(|it| it.ends_with(" a"));
    assert_eq!(heard, ["busy a", "error a", "execute_reply a", "idle a"]);
    assert_eq!(kernel.numbered, [1, 2]);
}

#[test]
fn a_waiting_script_gets_no_advice_about_cells() {
    for is_script in [false, true] {
        let mut kernel = Solo::new();
        kernel.submit_with("a", &json!({"gpus": 1, "script": is_script}));
        kernel.leased("a", Err(ErrorCode::NoRoomForGpus));
        kernel.wait(20);
        assert!(kernel.said("it waits for") > 0);
        assert_eq!(kernel.said("%%gpu 0") == 0, is_script);
    }
}
