//! The working days of a lab and of a course. No recording of either is published, so every number here is an assumption.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io::{self, BufWriter, Write};
use std::time::Duration;

use crate::event::{Event, What};
use crate::random::Random;
use crate::session::Cell;
use crate::usage::Usage;

const SECOND_MS: u64 = 1_000;
const MINUTE_MS: u64 = 60 * SECOND_MS;
const DAY_MS: u64 = 1_440 * MINUTE_MS;

/// A course begins a new exercise this often.
const EXERCISE_MS: u64 = 15 * MINUTE_MS;

/// People who work at the same hours. Each opens one session a day, whose cells want one GPU.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Group {
    /// Eight hours with models of 16 GB. Four cells in five take 2 s, and the others 30 s. Pauses last a minute on average.
    Lab,
    /// Six exercises with models of 1 GB. Each has three trials of 2 s, and then a training of a minute.
    Course,
}

impl Group {
    pub const ALL: [Self; 2] = [Self::Lab, Self::Course];

    pub fn name(self) -> &'static str {
        match self {
            Self::Lab => "lab",
            Self::Course => "course",
        }
    }

    /// Writes the days of so many people as lines of JSON, which [`read`](crate::read) reads.
    ///
    /// # Errors
    /// Those of `out`.
    pub fn write(self, people: u32, days: u32, seed: u64, out: impl Write) -> io::Result<()> {
        let (mut out, name, mut random) = (BufWriter::new(out), self.name(), Random::new(seed));
        writeln!(
            out,
            r#"{{"trace":"nbos","version":1,"group":"{name}","sessions":{people},"days":{days},"seed":{seed}}}"#
        )?;
        for day in 0..days {
            let firsts = (0..people as usize).map(|user| Reverse((pause_ms(&mut random), user, 0)));
            let mut due: BinaryHeap<_> = firsts.collect();
            while let Some(Reverse((now_ms, user, done))) = due.pop() {
                let at = Duration::from_millis(u64::from(day) * DAY_MS + now_ms);
                let session = day as usize * people as usize + user;
                let mut write = |what| {
                    Event {
                        at,
                        session,
                        user,
                        what,
                    }
                    .write(&mut out)
                };
                if done == 0 {
                    write(What::Open { gpus: 1 })?;
                }
                let (lasts_ms, bytes, free_ms) = match self {
                    Self::Lab if now_ms < 480 * MINUTE_MS => {
                        let seconds = if random.below(5) == 0 { 30 } else { 2 };
                        (seconds * SECOND_MS, 16_000_000_000, 0)
                    }
                    Self::Course if done < 24 => {
                        let seconds = if done % 4 == 3 { 60 } else { 2 };
                        (seconds * SECOND_MS, 1_000_000_000, (done + 1) / 4 * EXERCISE_MS)
                    }
                    Self::Lab | Self::Course => {
                        write(What::Close)?;
                        continue;
                    }
                };
                write(What::Submit(Cell {
                    gpus: 1,
                    submit: at,
                    duration: Duration::from_millis(lasts_ms),
                    usage: Usage {
                        gpu_memory: Some(bytes),
                        ..Usage::default()
                    },
                }))?;
                due.push(Reverse((
                    free_ms.max(now_ms + lasts_ms) + pause_ms(&mut random),
                    user,
                    done + 1,
                )));
            }
        }
        out.flush()
    }
}

/// A pause of a minute on average, which is as likely to end in one second as in any other. Whole numbers keep it the same in every build.
fn pause_ms(random: &mut Random) -> u64 {
    let seconds = std::iter::repeat_with(|| random.below(60))
        .take_while(|draw| *draw > 0)
        .count();
    seconds as u64 * SECOND_MS + random.below(2 * SECOND_MS)
}
