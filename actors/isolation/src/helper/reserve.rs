//! Shares the last room of a disk: a user who has taken more of it than is left loses the jobs that go on writing. Pure.

use std::collections::BTreeMap;

/// Even then each job may take this part of what is left, so that its user can start a kernel and delete files.
const SMALL_PART: u64 = 16;

/// A job with its user, and the bytes that it has written to disks so far.
pub(super) struct Writer {
    pub(super) job: u32,
    pub(super) user: String,
    pub(super) written: u64,
}

/// Lasts while a disk has less room than its reserve.
#[derive(Default)]
pub(super) struct Shortage {
    pub(super) room: u64,
    /// What each user has taken, also with jobs that have ended.
    users: BTreeMap<String, u64>,
    jobs: BTreeMap<u32, Counted>,
}

#[derive(Clone, Copy, Default)]
struct Counted {
    written: u64,
    taken: u64,
}

impl Shortage {
    /// Takes the room that is left now, and gives the jobs to end. Linux does not say whose writes took room, so the loss is charged to
    /// the writers in proportion; overwriting a file costs nothing.
    pub(super) fn step(&mut self, room: u64, writers: &[Writer]) -> Vec<u32> {
        let (lost, gained) = (self.room.saturating_sub(room), room.saturating_sub(self.room));
        self.room = room;
        self.users
            .values_mut()
            .for_each(|taken| *taken = taken.saturating_sub(gained));
        let jobs = std::mem::take(&mut self.jobs);
        let before = |writer: &Writer| jobs.get(&writer.job).copied().unwrap_or_default();
        let more = |writer: &Writer| u128::from(writer.written.saturating_sub(before(writer).written));
        let all = writers.iter().map(more).sum::<u128>().max(lost.into()).max(1);
        let mut ended = Vec::new();
        for writer in writers {
            let share = (more(writer) * u128::from(lost) / all) as u64;
            let taken = before(writer).taken.saturating_sub(gained) + share;
            let of_user = self.users.entry(writer.user.clone()).or_default();
            *of_user += share;
            // On a full disk writes fail by themselves, and ending a job would free nothing.
            if share > 0 && room > 0 && *of_user > room && taken > room / SMALL_PART {
                ended.push(writer.job);
            }
            self.jobs.insert(
                writer.job,
                Counted {
                    written: writer.written,
                    taken,
                },
            );
        }
        ended
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Jobs with odd numbers are ada's.
    fn step(shortage: &mut Shortage, room: u64, written: &[(u32, u64)]) -> Vec<u32> {
        let writer = |&(job, written): &(u32, u64)| Writer {
            job,
            user: ["bob", "ada"][job as usize % 2].to_owned(),
            written,
        };
        shortage.step(room, &written.iter().map(writer).collect::<Vec<_>>())
    }

    #[test]
    fn a_user_gets_half_of_what_is_left_and_can_still_tidy_up() {
        let disk = &mut Shortage::default();
        assert!(
            step(disk, 1_000, &[(1, 5_000), (2, 9_000)]).is_empty(),
            "earlier writes do not count"
        );
        assert!(step(disk, 550, &[(1, 5_400), (2, 9_050)]).is_empty());
        assert_eq!(step(disk, 400, &[(1, 5_500), (2, 9_100)]), [1]);
        assert!(
            step(disk, 390, &[(2, 9_100), (3, 10)]).is_empty(),
            "her next kernel starts"
        );
        assert_eq!(step(disk, 350, &[(2, 9_100), (3, 50)]), [3], "it gets no new half");
        assert!(step(disk, 950, &[(2, 9_100), (5, 0)]).is_empty());
        assert!(
            step(disk, 650, &[(2, 9_100), (5, 300)]).is_empty(),
            "she has deleted files"
        );
    }

    #[test]
    fn overwriting_and_the_files_of_other_programs_end_no_job() {
        let disk = &mut Shortage::default();
        step(disk, 1_000, &[(1, 0)]);
        assert!(step(disk, 999, &[(1, 1 << 40)]).is_empty());
        assert!(step(disk, 100, &[(1, (1 << 40) + 5)]).is_empty());
    }
}
