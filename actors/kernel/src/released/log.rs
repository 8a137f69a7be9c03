//! The formats 1 to 3 of a kernel's log.
//!
//! The types here have the fields of format 3. They reach the working types through the bytes of format 4, as an older program would. So a
//! new field of a command or of the state changes nothing in this file.

use std::collections::BTreeMap;
use std::marker::PhantomData;

use bytes::Bytes;
use nbos_consensus::stored::{self, Unreadable};
use nbos_protocol::internal::Pin;
use nbos_protocol::{CellSeq, Epoch, JupyterMessage, Pinned, Version};
use nbos_python::Group;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize, Serializer};

use crate::state::{
    AbortReason, Asker, Cause, Command, Entry, Executor, Granted, HistoryAct, KernelState, Losses, NewPoint,
    NumberedOutput, Outcomes, PermitId, RunningCell, Size, stored as extensible,
};

/// This format is written below level 3.
const FIXED: u8 = 3;
/// In this format no command makes a point, so the session's history begins empty.
const WITHOUT_HISTORY: u8 = 2;
/// In this format, too, a cell's change does not name the version that it was made from, and a snapshot has no permit.
const FIRST: u8 = 1;

/// A field that is read as one type and written as another.
#[derive(Deserialize)]
#[serde(bound = "Read: Deserialize<'de>")]
struct Recoded<Read, Written>(Read, PhantomData<Written>);

type OldPin = Recoded<Pinned, Pin>;
type NewPin = Recoded<Pin, Pinned>;

/// A field that the format lacks. It is read from no bytes, and written as its default.
#[derive(Deserialize)]
#[serde(bound = "")]
struct Absent<T = Option<()>>(PhantomData<T>);

#[derive(Serialize, Deserialize)]
enum OldCommand<P, Point = Option<NewPoint>, Act = Option<HistoryAct>, Base = Option<Version>> {
    CellStarted(String, Bytes, Executor, Epoch, u32, Point),
    CellFinished(
        CellSeq,
        Epoch,
        Base,
        JupyterMessage,
        Vec<NumberedOutput>,
        OldDelta<P>,
        Act,
    ),
    CellAborted(
        CellSeq,
        Epoch,
        Executor,
        AbortReason,
        JupyterMessage,
        Vec<NumberedOutput>,
    ),
    ExecutorChanged(Epoch, Executor, Option<String>),
    Restarted(Epoch, Executor, Point),
    StateScrubbed(Epoch, Version, OldDelta<P>),
    CellSuspended(CellSeq, Epoch, Executor, String, bool),
    ResumeRefused(Epoch),
    PermitRenewed(PermitId, nbos_mesh::Permit, bool),
    PermitRevoked(PermitId),
    LossTold(CellSeq),
    HistoryTrimmed(Option<Epoch>, Version),
    Seeded(OldDelta<P>, bool),
    GapsTold(Epoch, Losses, Option<Asker>, u64),
}

#[derive(Serialize, Deserialize)]
struct OldDelta<P> {
    groups: Vec<Group>,
    deleted: Vec<String>,
    pinned: Vec<P>,
    execution_count: u64,
}

#[derive(Serialize, Deserialize)]
struct OldState<P, E = Entry> {
    head: Head,
    groups: BTreeMap<String, E>,
    history: OldHistory<P>,
    pinned: Vec<P>,
    outcomes: Outcomes,
    granted: Granted,
}

#[derive(Serialize, Deserialize)]
struct Head {
    epoch: Epoch,
    executor: Option<Executor>,
    running: Option<RunningCell>,
    cells: CellSeq,
    version: Version,
    routed: Option<String>,
    generation: u64,
    execution_count: u64,
}

#[derive(Serialize, Deserialize)]
struct OldHistory<P> {
    points: BTreeMap<Version, OldPoint<P>>,
    marks: BTreeMap<String, Version>,
    head: Option<Version>,
    redo: Vec<Version>,
    era: u64,
    eras: BTreeMap<u64, (Vec<Entry>, u64)>,
}

#[derive(Serialize, Deserialize)]
struct OldPoint<P> {
    cause: Cause,
    at: u64,
    parent: Option<Version>,
    pinned: Vec<P>,
    size: Size,
    era: u64,
    old: Vec<Entry>,
}

/// The version that brought a group, its position there, the group, and whether a checkout has restored it.
type FirstEntry = (Version, u64, Group, Absent<bool>);

impl Command {
    pub(crate) fn downgrade(new: Bytes) -> Bytes {
        downgrade::<OldCommand<NewPin>>(new)
    }

    pub(crate) fn decode_old(bytes: &[u8]) -> Result<Self, Unreadable> {
        match stored::split(bytes).0 {
            FIRST => {
                let mut command =
                    upgrade::<OldCommand<OldPin, Absent, Absent, Absent>, _>(stored::decode(FIRST, bytes)?)?;
                match &mut command {
                    Self::CellFinished(finished) => finished.delta.is_released = true,
                    Self::StateScrubbed(scrubbed) => scrubbed.delta.is_released = true,
                    _ => {}
                }
                Ok(command)
            }
            WITHOUT_HISTORY => {
                upgrade::<OldCommand<OldPin, Absent, Absent>, _>(stored::decode(WITHOUT_HISTORY, bytes)?)
            }
            _ => upgrade::<OldCommand<OldPin>, _>(stored::decode(FIXED, bytes)?),
        }
    }
}

impl KernelState {
    pub(crate) fn downgrade(new: Bytes) -> Bytes {
        downgrade::<OldState<NewPin>>(new)
    }

    pub(crate) fn decode_old(bytes: &[u8]) -> Result<Self, Unreadable> {
        let ((head, groups, pinned, outcomes), granted): ((Head, _, _, _), _) = match stored::split(bytes).0 {
            FIRST => (stored::decode(FIRST, bytes)?, Granted::default()),
            WITHOUT_HISTORY => stored::decode(WITHOUT_HISTORY, bytes)?,
            _ => return upgrade::<OldState<OldPin>, _>(stored::decode(FIXED, bytes)?),
        };
        let history = OldHistory {
            points: BTreeMap::new(),
            marks: BTreeMap::new(),
            head: None,
            redo: Vec::new(),
            // A replica that replays the old log counts the eras so.
            era: head.generation,
            eras: BTreeMap::new(),
        };
        upgrade(OldState::<OldPin, FirstEntry> {
            head,
            groups,
            history,
            pinned,
            outcomes,
            granted,
        })
    }
}

fn upgrade<Old: Serialize, New: DeserializeOwned>(old: Old) -> Result<New, Unreadable> {
    let bytes = extensible::encode(&old);
    // A snapshot can be large.
    drop(old);
    extensible::decode(&bytes)
}

/// A command that format 3 does not have stays as it is. Its proposer has to check the level.
fn downgrade<Old: Serialize + DeserializeOwned>(new: Bytes) -> Bytes {
    let Ok(old) = extensible::decode::<Old>(&new) else {
        return new;
    };
    drop(new);
    stored::encode(FIXED, &old)
}

impl<Read: Clone, Written: From<Read> + Serialize> Serialize for Recoded<Read, Written> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Written::from(self.0.clone()).serialize(serializer)
    }
}

impl<T: Default + Serialize> Serialize for Absent<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        T::default().serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use nbos_mesh::codec::to_bytes;
    use nbos_protocol::Level;
    use nbos_protocol::internal::PinKind;

    use super::*;
    use crate::state::{CellFinished, Delta, Seeded};

    #[test]
    fn a_cell_of_a_released_version_is_read_without_a_base() {
        let finished = |base: Option<Version>| {
            Command::CellFinished(Box::new(CellFinished {
                seq: CellSeq(7),
                epoch: Epoch(3),
                base,
                reply: JupyterMessage::default(),
                outputs: Vec::new(),
                delta: Delta {
                    deleted: vec!["x".to_owned()],
                    is_released: base.is_none(),
                    ..Delta::default()
                },
                history: None,
            }))
        };
        let Command::CellFinished(cell) = finished(None) else {
            unreachable!("invariant: made above");
        };
        // The variant's position and its fields, as those versions wrote them.
        let old = (1_u32, cell.seq, cell.epoch, cell.reply, cell.outputs, cell.delta);
        assert_eq!(Command::decode(&to_bytes(&old)), Ok(finished(None)));
        assert_eq!(Command::decode(&stored::encode(FIRST, &old)), Ok(finished(None)));
        let new = finished(Some(Version(5)));
        let with_base = (old.0, old.1, old.2, Some(Version(5)), old.3, old.4, old.5);
        assert_eq!(
            Command::decode(&stored::encode(WITHOUT_HISTORY, &with_base)),
            Ok(new.clone())
        );
        assert_eq!(
            new.encode_at(Level::RULES),
            stored::encode(FIXED, &(with_base, None::<()>))
        );
        assert_eq!(Command::decode(&new.encode_at(Level::GAPS)), Ok(new));
    }

    #[test]
    fn a_state_without_history_is_read_with_its_groups_and_pins() {
        let group = crate::state::checkout_marker();
        let groups = BTreeMap::from([("k", (Version(2), 0_u64, &group))]);
        let head = (1_u64, None::<()>, None::<()>, 2_u64, 2_u64, None::<()>, 1_u64, 3_u64);
        let old = (
            head,
            groups,
            vec![("./a", "file", "why", "h1", 0_u64)],
            Outcomes::default(),
        );
        for bytes in [
            to_bytes(&old),
            stored::encode(WITHOUT_HISTORY, &(&old, Granted::default())),
        ] {
            let state = KernelState::decode(&bytes).unwrap();
            assert_eq!(
                (state.manifest().in_order(), state.execution_count()),
                (vec![&group], 3)
            );
            assert!(state.pinned()[0].is_file());
        }
    }

    #[test]
    fn the_log_has_the_kind_of_a_pin_from_level_3_on() {
        let pin = Pin {
            name: "a".into(),
            type_name: "b".into(),
            why: "c".into(),
            home: "h".into(),
            cell: 1,
            kind: PinKind::Autograd,
        };
        let delta = Delta {
            pinned: vec![pin],
            ..Delta::default()
        };
        let command = Command::Seeded(Box::new(Seeded {
            delta,
            is_asleep: false,
        }));
        assert_eq!(
            command.encode_at(Level::RULES),
            b"\xff\x03\x0c\0\0\x01\x01a\x01b\x01c\x01h\x01\0\0"[..]
        );
        for (level, kind) in [(Level::RULES, PinKind::Object), (Level::GAPS, PinKind::Autograd)] {
            let (read, mut state) = (
                Command::decode(&command.encode_at(level)).unwrap(),
                KernelState::default(),
            );
            assert_eq!(read, command, "the proposer recognises its command");
            state.apply(&read);
            assert_eq!(
                KernelState::decode(&state.encode_at(level)).unwrap().pinned()[0].kind,
                kind
            );
        }
    }

    #[test]
    fn a_new_field_is_skipped_by_this_version_and_left_out_below_level_3() {
        let (command, state) = (Command::LossTold(CellSeq(7)), KernelState::default());
        let newer = extensible::encode(&(&command, "new"));
        assert_eq!(Command::decode(&newer), Ok(command));
        assert_eq!(Command::downgrade(newer), [0xff, 3, 10, 7][..]);
        let newer = extensible::encode(&(&state, "new"));
        assert_eq!(KernelState::downgrade(newer.clone()), state.encode_at(Level::RULES));
        assert_eq!(KernelState::decode(&newer), Ok(state));
    }
}
