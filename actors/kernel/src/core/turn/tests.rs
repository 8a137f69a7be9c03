//! The queue and the cell at hand, without a log or a process.

use bytes::Bytes;
use nbos_mesh::NodeName;
use nbos_protocol::{CellSeq, JupyterMessage, Origin};
use nbos_python::Captured;
use nbos_python::internal::Capture;
use serde_json::json;

use super::{Cell, MAX_QUEUED_CELLS, Missing, Phase, Turn};
use crate::core::Micros;
use crate::core::event::Arrival;
use crate::core::gpus::Needs;
use crate::core::tests::step_at;

const SEQ: CellSeq = CellSeq(1);

const MINUTE: Micros = 60_000_000;

fn origin(connection: u64) -> Origin {
    Origin {
        gateway: NodeName::from("g"),
        connection,
    }
}

fn message() -> JupyterMessage {
    JupyterMessage::build(&json!({}), Bytes::new(), &json!({}))
}

fn submit(turn: &mut Turn, id: &str, connection: u64) -> bool {
    turn.submit(id.to_owned(), message(), Default::default(), origin(connection), 0)
}

/// A cell that runs since the beginning of time.
fn running() -> Cell {
    let mut turn = Turn::default();
    submit(&mut turn, "a", 1);
    let queued = turn.take_next().expect("it was just submitted");
    let mut cell = Cell::new(queued, Needs::asked(0), 0);
    cell.run(SEQ, 1, 0);
    cell
}

fn change() -> Capture {
    Capture {
        of: Captured::Cell { msg_id: "a".to_owned() },
        groups: Vec::new(),
        deleted: Vec::new(),
        pinned: Vec::new(),
        execution_count: 2,
    }
}

#[test]
fn a_cell_that_is_sent_twice_waits_once_and_answers_each_client_once() {
    let mut turn = Turn::default();
    assert!(submit(&mut turn, "a", 1) && submit(&mut turn, "a", 2) && submit(&mut turn, "a", 1));
    let queued = turn.take_next().expect("it waits");
    assert_eq!(queued.origins, [origin(1), origin(2)]);
    assert!(turn.take_next().is_none());
    turn.begin(Cell::new(queued, Needs::asked(0), 0));
    assert!(submit(&mut turn, "a", 3));
    assert!(!turn.has_queue(), "it is the cell at hand");
    assert_eq!(turn.cell().expect("it was begun").origins().len(), 3);
}

#[test]
fn a_cell_that_is_tried_again_comes_before_the_others() {
    let mut turn = Turn::default();
    submit(&mut turn, "a", 1);
    submit(&mut turn, "b", 1);
    let first = turn.take_next().expect("two wait");
    turn.requeue(Cell::new(first, Needs::asked(0), 0), 5);
    assert!(
        turn.take_next_after(0, &mut step_at(4)).is_none(),
        "its wait begins anew"
    );
    assert_eq!(turn.take_next().expect("two wait").msg_id, "a");
}

#[test]
fn only_so_many_cells_wait() {
    let mut turn = Turn::default();
    let taken = (0..=MAX_QUEUED_CELLS).filter(|id| submit(&mut turn, &id.to_string(), 1));
    assert_eq!(taken.count(), MAX_QUEUED_CELLS);
    assert_eq!(turn.take_queue().len(), MAX_QUEUED_CELLS);
    assert!(submit(&mut turn, "a", 1));
}

#[test]
fn a_cell_is_complete_when_its_process_has_said_all_three_things() {
    let mut cell = running();
    assert!(cell.finish(SEQ, 0).is_none());
    cell.hear_idle(message());
    cell.hear_reply(message(), 0);
    assert_eq!(cell.complete(), None);
    cell.hear_change(Arrival(7), change(), 0);
    assert_eq!(cell.complete(), Some(Arrival(7)));
    let shown = cell.add_output(&message(), &mut Default::default());
    let finished = cell.finish(SEQ, 0).expect("it is complete");
    let numbers: Vec<u64> = finished.outputs.iter().map(|output| output.number).collect();
    assert_eq!(numbers, [shown.number, shown.number + 1], "the last one is its `idle`");
    assert_eq!(*cell.phase(), Phase::Committing { seq: SEQ });
}

#[test]
fn a_process_that_falls_silent_at_the_end_of_a_cell_is_not_waited_for() {
    let mut cell = running();
    assert_eq!(cell.lacks(&mut step_at(MINUTE)), None, "its code may run for days");
    cell.hear_idle(message());
    cell.stall();
    assert_eq!(cell.lacks(&mut step_at(MINUTE)), None, "a disk is full");
    cell.hear_chunk(MINUTE);
    assert_eq!(cell.lacks(&mut step_at(MINUTE)), None);
    assert_eq!(cell.lacks(&mut step_at(2 * MINUTE)), Some(Missing::Change));

    let mut cell = running();
    cell.hear_change(Arrival(1), change(), 0);
    cell.hear_reply(message(), 0);
    assert_eq!(cell.lacks(&mut step_at(MINUTE)), Some(Missing::Idle));
}
