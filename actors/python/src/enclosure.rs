//! What the node asks of the helper for one user: limits, directories and variables.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use nbos_isolation::internal::{Grant, SharedFolders};
use nbos_isolation::{Access, Helper, Job, Level, Links, Start, Tenant, View};
use nbos_protocol::internal::{ErrorCode, Specification};

use crate::options::Options;
use crate::process::Program;
use crate::process_dir::ProcessDir;

/// Variables of the node that isolated processes inherit, besides `LC_…`. Any other may be a secret.
const INHERITED: [&str; 5] = ["PATH", "LANG", "LANGUAGE", "TZ", "LD_LIBRARY_PATH"];

/// Linux follows no more links than this: path_resolution(7).
const MAX_LINKS: usize = 40;

/// Whose kernel a process runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Owner {
    pub(crate) name: String,
    pub(crate) home: PathBuf,
    /// The home is one of many in the directory of homes. That of the admin's kernel is its working directory.
    is_among_users: bool,
    memory: Option<u64>,
    shared: Vec<Grant>,
}

/// Where isolated processes of one owner run.
pub struct Enclosure {
    helper: Helper,
    level: Level,
    tenant: Tenant,
    home: PathBuf,
    view: View,
    /// Has the [`ProcessDir`] of each.
    dir: PathBuf,
}

impl Owner {
    /// Of a kernel that works in `cwd`, or without one in the node's own directory.
    #[doc(hidden)]
    pub fn of_spec(spec: &Specification, cwd: Option<&Path>) -> Self {
        let home = spec.home().or(cwd).map(Path::to_owned);
        Self {
            name: spec.owner().to_owned(),
            home: home.or_else(|| std::env::current_dir().ok()).unwrap_or_default(),
            is_among_users: spec.home().is_some(),
            memory: spec.memory_limit,
            shared: Vec::new(),
        }
    }

    /// Adds the rights that the kernel's owner has to shared folders now.
    #[doc(hidden)]
    pub fn with_folders(mut self, folders: &SharedFolders, spec: &Specification) -> Self {
        if folders.around(&self.home).is_some() {
            (self.home, self.is_among_users) = (folders.admins_home.clone(), true);
        }
        self.shared = folders.grants(&spec.person());
        self
    }
}

impl Enclosure {
    /// `sockets` is the node's directory for them.
    pub fn new(options: &Options, owner: &Owner, sockets: &Path) -> Result<Self, String> {
        let mut view =
            view_of(options, owner).map_err(|error| not_isolated(&format!("{}: {error}", owner.home.display())))?;
        let no_dir = |error| not_isolated(&format!("its socket directory cannot be made: {error}"));
        let sockets = sockets.canonicalize().map_err(no_dir)?;
        let dir = sockets.join(&uuid::Uuid::new_v4().simple().to_string()[..8]);
        DirBuilder::new().mode(0o700).create(&dir).map_err(no_dir)?;
        view.extend([(sockets, Access::Hidden), (dir.clone(), Access::Own)]);
        Ok(Self {
            helper: Helper {
                socket: options.helper.clone(),
            },
            level: options.isolation,
            tenant: Tenant {
                host: options.host.clone(),
                user: owner.name.clone(),
                limits: options.limits(owner.memory),
            },
            home: owner.home.clone(),
            view,
            dir,
        })
    }

    /// Lets its processes read a directory as any account could, if the directories above it were open.
    pub fn show(&mut self, dir: &Path) {
        // All levels have the system's programs, and no user is to be shown the whole machine.
        let is_common = |real: PathBuf| real.starts_with("/usr") || real.parent().is_none();
        if dir.is_absolute() && !dir.canonicalize().map_or(true, is_common) {
            self.view.entry(dir.to_owned()).or_insert(Access::Read);
        }
    }

    /// Shows the installation of a program, and of each program that it is a link to: a virtual environment and its Python.
    pub fn show_program(&mut self, program: &Path) {
        let next = |link: &PathBuf| {
            let target = link.parent()?.join(fs::read_link(link).ok()?);
            let climbs = target.iter().any(|step| step == "..");
            if climbs {
                target.canonicalize().ok()
            } else {
                Some(target)
            }
        };
        let chain = std::iter::successors(Some(program.to_owned()), next).take(MAX_LINKS);
        for file in chain.chain(program.canonicalize()) {
            let prefix = file.ancestors().nth(2).filter(|prefix| prefix.join("lib").is_dir());
            if let Some(dir) = prefix.or_else(|| file.parent()) {
                self.show(dir);
            }
        }
    }

    /// The node keeps the shim closed to other accounts.
    #[doc(hidden)]
    pub fn show_shim(&mut self, dir: &Path) {
        self.view.insert(dir.to_owned(), Access::ReadAsNode);
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn home(&self) -> &Path {
        &self.home
    }

    pub(crate) fn helper(&self) -> &Helper {
        &self.helper
    }

    pub(crate) async fn start(&self, program: Program, dir: &ProcessDir) -> Result<Job, String> {
        let is_inherited = |name: &str| INHERITED.contains(&name) || name.starts_with("LC_");
        let inherited = std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_inherited));
        let user = OsString::from(&self.tenant.user);
        let own = [
            ("HOME", self.home.clone().into()),
            ("USER", user.clone()),
            ("LOGNAME", user),
        ];
        let start = Start {
            tenant: self.tenant.clone(),
            level: self.level,
            view: self.view.clone(),
            home: self.home.clone(),
            argv: program.argv,
            env: inherited
                .chain(own.map(|(name, value)| (name.into(), value)))
                .chain(program.env)
                .collect(),
            cwd: program.cwd.unwrap_or_else(|| self.home.clone()),
            log: dir.log_path(),
        };
        self.helper.start(start).await.map_err(|why| not_isolated(&why))
    }
}

impl Drop for Enclosure {
    fn drop(&mut self) {
        // What stays goes with the node.
        let _ = fs::remove_dir(&self.dir);
    }
}

/// Makes the home where it is missing.
fn view_of(options: &Options, owner: &Owner) -> io::Result<View> {
    let home = &owner.home;
    let mut view = View::new();
    if let Some(users) = home.parent().filter(|_| owner.is_among_users) {
        Links::Refused.make_dir(home)?;
        close(users)?;
        let notebooks = options
            .notebooks
            .canonicalize()
            .ok()
            .filter(|notebooks| notebooks.parent().is_some());
        view.extend(notebooks.map(|notebooks| (notebooks, Access::Hidden)));
    } else if home.starts_with(&options.state)
        && !options.projects.as_ref().is_some_and(|below| home.starts_with(below))
    {
        return Err(io::Error::other("a kernel cannot work in the state directory"));
    }
    view.extend(options.visible.iter().map(|dir| (dir.clone(), Access::Read)));
    view.extend(owner.shared.iter().map(|grant| (grant.path.clone(), grant.access())));
    view.extend([(options.state.clone(), Access::Hidden), (home.clone(), Access::Own)]);
    Ok(view)
}

/// Users choose the modes of files that belong to the node's account, set-user-id included, so no other account may reach the homes.
fn close(homes: &Path) -> io::Result<()> {
    let found = fs::metadata(homes)?;
    if found.mode() & 0o077 == 0 {
        return Ok(());
    }
    // Closing a directory such as `/home` would lock the machine's own accounts out.
    if fs::read_dir(homes)?
        .flatten()
        .any(|entry| entry.metadata().is_ok_and(|it| it.uid() != found.uid()))
    {
        return Err(io::Error::other(
            "the directory above it also holds files of other accounts",
        ));
    }
    fs::set_permissions(homes, Permissions::from_mode(0o700))
}

fn not_isolated(why: &str) -> String {
    format!("{}: it cannot be isolated: {why}", ErrorCode::NotIsolated)
}
