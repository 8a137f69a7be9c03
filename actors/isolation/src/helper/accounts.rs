//! The uid of each user. The machine's own list of accounts is not changed.

use std::fs;
use std::io;
use std::ops::RangeInclusive;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::unistd::{Group, User};

use crate::cgroup::at;

pub(super) struct Accounts {
    /// Has a link for each uid in use, whose target is the user's name: making one is atomic.
    pub(super) dir: PathBuf,
    pub(super) uids: RangeInclusive<u32>,
    /// The uid and the gid of the nodes, which the machine need not list.
    pub(super) reserved: [u32; 2],
}

impl Accounts {
    /// The uid, which is also the gid. The search begins at the hash of the name, so that hosts agree unless two names collide.
    pub(super) fn of(&self, user: &str) -> io::Result<u32> {
        let (first, last) = (*self.uids.start(), *self.uids.end());
        let [a, b, c, d, ..] = *blake3::hash(user.as_bytes()).as_bytes();
        let wanted = first + u32::from_le_bytes([a, b, c, d]) % (last - first + 1);
        for uid in (wanted..=last).chain(first..wanted) {
            if self.reserved.contains(&uid)
                || is_listed(User::from_uid(uid.into()))?
                || is_listed(Group::from_gid(uid.into()))?
            {
                continue;
            }
            let link = self.dir.join(uid.to_string());
            if let Err(error) = symlink(user, &link)
                && !link.is_symlink()
            {
                return Err(at(&link)(error));
            }
            if fs::read_link(&link)? == Path::new(user) {
                return Ok(uid);
            }
        }
        Err(io::Error::other("every uid of the helper's --uids is taken"))
    }
}

/// Some name services tell a missing entry as an error: getpwuid(3).
fn is_listed<T>(found: nix::Result<Option<T>>) -> io::Result<bool> {
    match found {
        Ok(entry) => Ok(entry.is_some()),
        Err(Errno::ENOENT | Errno::ESRCH) => Ok(false),
        Err(error) => Err(io::Error::other(format!(
            "the machine's accounts cannot be read: {error}"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_keeps_a_uid_that_no_other_account_has() {
        let dir = tempfile::tempdir().unwrap();
        let accounts = |uids| Accounts {
            dir: dir.path().to_owned(),
            uids,
            reserved: [1_900_000_001; 2],
        };
        let of = |user| accounts(1_900_000_000..=1_900_000_003).of(user);
        let mut uids = ["ada", "bob", "root"].map(|user| of(user).unwrap());
        assert_eq!(of("bob").unwrap(), uids[1]);
        uids.sort_unstable();
        assert_eq!(uids, [1_900_000_000, 1_900_000_002, 1_900_000_003]);
        assert!(of("dora").is_err());
        assert!(accounts(0..=0).of("root").is_err(), "the machine has this account");
    }
}
