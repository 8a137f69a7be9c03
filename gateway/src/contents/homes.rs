//! The directory that each user sees. The user `admin` sees all notebooks; every other user sees a directory of their own and nothing else.

use std::collections::HashMap;
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use nbos_protocol::KernelSpec;
use nbos_protocol::users::Users;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::Contents;
use super::place::real;
use super::reserve::Reserve;
use super::trust::Signer;
use crate::error::Error;
use crate::options::Options;

/// Works of one user at once. A pipe in the place of a file holds a thread for ever, and the threads are all users'.
const AT_ONCE: usize = 48;

pub(crate) struct Homes {
    /// The homes in which work goes on.
    entered: Mutex<HashMap<String, Weak<Contents>>>,
    all: Arc<Contents>,
    below: PathBuf,
    token: String,
    reserve: Option<Arc<Reserve>>,
}

impl Homes {
    pub(crate) fn new(options: &Options, users: &Users, token: &str, closed: &[PathBuf], reserve: u64) -> Self {
        let all = Arc::new(Contents::new(options, token, closed));
        let below = real(
            &all.root
                .join(users.homes.as_deref().unwrap_or_else(|| Path::new("users"))),
        );
        Self {
            entered: Mutex::default(),
            all,
            below,
            token: token.to_owned(),
            reserve: (reserve > 0).then(|| Arc::new(Reserve::new(reserve))),
        }
    }

    pub(crate) fn of(&self, user: &str) -> Arc<Contents> {
        if user == KernelSpec::ADMIN {
            return Arc::clone(&self.all);
        }
        let mut entered = self.entered.lock();
        if let Some(home) = entered.get(user).and_then(Weak::upgrade) {
            return home;
        }
        let home = Arc::new(Contents {
            root: self.below.join(user),
            home: Some(Semaphore::new(AT_ONCE)),
            reserve: self.reserve.clone(),
            closed: self.all.closed.clone(),
            // Scripts in a notebook that one user trusts must not run in another user's page.
            signer: Signer::new(&format!("{user}/{}", self.token)),
            ..*self.all
        });
        entered.retain(|_, home| home.strong_count() > 0);
        entered.insert(user.to_owned(), Arc::downgrade(&home));
        home
    }
}

impl Contents {
    /// Does work on these files; it waits for the disk.
    ///
    /// A user's cell can replace a directory by a link between the look at a path and its use. So work in a home has a thread of its own,
    /// which the system keeps inside that home.
    pub(crate) fn enter<T: Send>(&self, work: impl FnOnce(&Self) -> Result<T, Error> + Send) -> Result<T, Error> {
        let Some(turns) = &self.home else { return work(self) };
        let _turn = turns.try_acquire().map_err(|_| Error::NoRoom)?;
        let unusable = |error: io::Error| Error::NoNotebooks(format!("{}: {error}", self.root.display()));
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.root)
            .map_err(unusable)?;
        std::thread::scope(|scope| {
            let confined = || confine(&self.root).map_err(unusable).and_then(|()| work(self));
            let thread = std::thread::Builder::new()
                .spawn_scoped(scope, confined)
                .map_err(unusable)?;
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }
}

/// Landlock, from Linux 5.19 on; its first version would forbid moving files between directories. Without it the look at each path remains.
#[cfg(target_os = "linux")]
fn confine(home: &Path) -> io::Result<()> {
    use landlock::{
        ABI, Access, AccessFs, CompatLevel, Compatible, PathBeneath, Ruleset, RulesetAttr, RulesetCreatedAttr,
    };

    let all = AccessFs::from_all(ABI::V2);
    let Ok(rules) = Ruleset::default()
        .set_compatibility(CompatLevel::HardRequirement)
        .handle_access(all)
    else {
        return Ok(());
    };
    let home = PathBeneath::new(std::fs::File::open(home)?, all);
    let confined = rules.create().and_then(|rules| rules.add_rule(home)?.restrict_self());
    confined.map(drop).map_err(io::Error::other)
}

#[cfg(not(target_os = "linux"))]
fn confine(_: &Path) -> io::Result<()> {
    Ok(())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::fs;

    use landlock::{AccessFs, CompatLevel, Compatible, Ruleset, RulesetAttr};

    use super::*;

    #[test]
    fn a_link_that_appears_after_the_look_at_a_path_leads_nowhere() {
        if Ruleset::default()
            .set_compatibility(CompatLevel::HardRequirement)
            .handle_access(AccessFs::Refer)
            .is_err()
        {
            return eprintln!("skipped: this system has no Landlock");
        }
        let dir = tempfile::tempdir().unwrap();
        let secret = dir.path().join("secret");
        fs::write(&secret, "x").unwrap();
        let options = Options {
            notebooks: Some(dir.path().to_owned()),
            ..Options::default()
        };
        let home = Homes::new(&options, &Users::default(), "t", &[], 0).of("ada");
        let read = home.enter(|home| {
            let place = home.place(&crate::contents::ApiPath::parse("a")?)?;
            std::os::unix::fs::symlink(&secret, &place).unwrap();
            Ok(fs::read(place).map_err(|error| error.kind()))
        });
        assert_eq!(read.unwrap(), Err(io::ErrorKind::PermissionDenied));
        assert!(fs::read(secret).is_ok(), "the caller's thread is as before");
    }
}
