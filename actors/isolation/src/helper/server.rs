//! The helper's socket: who may ask, and a thread for each connection.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::ops::RangeInclusive;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt, PermissionsExt, lchown};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::prctl::set_child_subreaper;
use nix::sys::signal::{SigSet, Signal};
use nix::sys::socket::{getsockopt, sockopt};
use nix::sys::stat::{Mode, umask};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::accounts::Accounts;
use super::enter::{Ids, Plan};
use super::jobs::{Job, Jobs};
use crate::cgroup::{Cgroup, USERS, at};
use crate::protocol::{Answer, MAX_LINE, Request, line};

/// A node sends its request as soon as it has connected.
const REQUEST_WITHIN: Duration = Duration::from_secs(10);

/// Each connection is a Python process, and no host has memory for so many.
const MAX_CONNECTIONS: usize = 32_768;

/// Pause after a connection could not be accepted, as when descriptors are short.
const ACCEPT_AGAIN: Duration = Duration::from_millis(100);

/// Lower uids belong to the system, and some programs take higher ones for negative.
const USABLE_UIDS: RangeInclusive<u32> = 1_000..=i32::MAX.cast_unsigned();

/// What root decides; no request can change it.
#[derive(Clone, Debug)]
pub struct Options {
    pub socket: PathBuf,
    /// Where the helper notes which user has which uid.
    pub state_dir: PathBuf,
    /// The account of the nodes.
    pub node_uid: u32,
    pub node_gid: u32,
    /// Uids for users.
    pub uids: RangeInclusive<u32>,
    /// Groups that all users are in.
    pub groups: Vec<u32>,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the helper must run as root")]
    NotRoot,
    #[error("--uids must be a range within {USABLE_UIDS:?}")]
    Uids,
    #[error("the helper cannot use its socket or its directory")]
    Files(#[source] io::Error),
    #[error("cannot create cgroups; set `Delegate=yes` in the service of `nbos helper`")]
    Cgroups(#[source] io::Error),
}

struct Server {
    options: Options,
    accounts: Accounts,
    jobs: Jobs,
}

enum Outcome<'a> {
    Job(Box<Job<'a>>),
    Answer(Answer),
}

/// Serves until `SIGTERM` or `SIGINT`, then ends all jobs. The caller has started no thread yet.
pub fn serve(options: Options) -> Result<(), Error> {
    if !nix::unistd::geteuid().is_root() {
        return Err(Error::NotRoot);
    }
    let uids = options.uids.clone();
    if uids.is_empty() || !USABLE_UIDS.contains(uids.start()) || !USABLE_UIDS.contains(uids.end()) {
        return Err(Error::Uids);
    }
    umask(Mode::from_bits_truncate(0o022));
    // A node with GPUs checks the result, and says what to do.
    crate::uvm::provide();
    let maximum = getrlimit(Resource::Nofile).maximum;
    // Each job takes two descriptors. A refusal only means fewer jobs.
    let _ = setrlimit(
        Resource::Nofile,
        Rlimit {
            current: maximum,
            maximum,
        },
    );
    set_child_subreaper(true).expect("invariant: every process may adopt its orphans");
    let signals = SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT, Signal::SIGCHLD]);
    signals.thread_block().expect("invariant: these signals can be blocked");
    dir_of_root(&options.state_dir, 0o700).map_err(Error::Files)?;
    let (listener, _lock) = listen(&options).map_err(Error::Files)?;
    let users = cgroup_of_users(&options.socket).map_err(Error::Cgroups)?;
    let server = Arc::new(Server {
        accounts: Accounts {
            dir: options.state_dir.clone(),
            uids,
            reserved: [options.node_uid, options.node_gid],
        },
        jobs: Jobs::new(users),
        options,
    });
    let accepting = Arc::clone(&server);
    std::thread::spawn(move || accepting.accept(&listener));
    let watching = Arc::clone(&server);
    std::thread::spawn(move || super::disks::watch(&watching.jobs));
    let weighing = Arc::clone(&server);
    std::thread::spawn(move || super::processors::watch(&weighing.jobs));
    tracing::info!(socket = %server.options.socket.display(), uid = server.options.node_uid, "helper started");
    while signals.wait() == Ok(Signal::SIGCHLD) {
        reap_orphans();
    }
    let _ = fs::remove_file(&server.options.socket);
    server.jobs.close();
    Ok(())
}

/// A process counts against its user's limit until it is reaped, which the first process of a container may never do. Linux hands orphans to
/// the main thread; the children of other threads are left to their jobs.
fn reap_orphans() {
    // nix reports an end by a real-time signal as an error, after it has reaped the process.
    while !matches!(
        waitpid(None, Some(WaitPidFlag::WNOHANG | WaitPidFlag::__WNOTHREAD)),
        Ok(WaitStatus::StillAlive) | Err(Errno::ECHILD)
    ) {}
}

/// An account that could write there could stand in for the helper, or give one user the uid of another.
fn dir_of_root(dir: &Path, mode: u32) -> io::Result<()> {
    DirBuilder::new()
        .recursive(true)
        .mode(mode)
        .create(dir)
        .map_err(at(dir))?;
    let found = fs::metadata(dir)?;
    if found.uid() != 0 || found.mode() & 0o022 != 0 {
        return Err(at(dir)(io::Error::other("other accounts than root can write there")));
    }
    Ok(())
}

fn listen(options: &Options) -> io::Result<(UnixListener, File)> {
    let socket = &std::path::absolute(&options.socket)?;
    dir_of_root(socket.parent().unwrap_or(socket), 0o755)?;
    let lock = File::create(socket.with_added_extension("lock"))?;
    lock.set_permissions(Permissions::from_mode(0o600))?;
    lock.try_lock()
        .map_err(|_| at(socket)(io::Error::other("another helper serves it")))?;
    if fs::symlink_metadata(socket).is_ok_and(|found| found.file_type().is_socket()) {
        fs::remove_file(socket)?;
    }
    let listener = UnixListener::bind(socket).map_err(at(socket))?;
    fs::set_permissions(socket, Permissions::from_mode(0o600))?;
    lchown(socket, Some(options.node_uid), None)?;
    Ok((listener, lock))
}

/// It is named after the socket, so that the next helper finds and ends what a killed one has left.
fn cgroup_of_users(socket: &Path) -> io::Result<Cgroup> {
    let own = Cgroup::own()?;
    let hash = blake3::hash(socket.canonicalize()?.as_os_str().as_encoded_bytes()).to_hex();
    if own.is_unified() {
        // In v2 only a cgroup without processes hands controllers on.
        let leaf = own.child("nbos-helper");
        leaf.make()?;
        leaf.add(std::process::id())?;
        own.delegate()?;
    }
    let users = own.child(&format!("{USERS}{}", &hash[..12]));
    users.destroy();
    users.make()?;
    users.delegate()?;
    // A process that could not be ended has kept the old cgroup, in which forking is forbidden.
    users.limit_processes(4_194_304)?;
    Ok(users)
}

impl Server {
    fn accept(self: Arc<Self>, listener: &UnixListener) {
        for stream in listener.incoming() {
            let served = stream.and_then(|stream| {
                if let Err(why) = self.admit(&stream) {
                    refuse(&stream, &why);
                    return Ok(());
                }
                let server = Arc::clone(&self);
                std::thread::Builder::new()
                    .spawn(move || server.converse(&stream))
                    .map(drop)
            });
            if let Err(error) = served {
                tracing::warn!(%error, "connection not served");
                std::thread::sleep(ACCEPT_AGAIN);
            }
        }
    }

    fn admit(self: &Arc<Self>, stream: &UnixStream) -> io::Result<()> {
        let (peer, node) = (
            getsockopt(stream, sockopt::PeerCredentials)?.uid(),
            self.options.node_uid,
        );
        if peer != node {
            return Err(io::Error::other(format!(
                "the helper serves uid {node}, not uid {peer}"
            )));
        }
        if Arc::strong_count(self) > MAX_CONNECTIONS {
            return Err(io::Error::other("the helper has too many jobs"));
        }
        stream.set_read_timeout(Some(REQUEST_WITHIN))?;
        stream.set_write_timeout(Some(REQUEST_WITHIN))
    }

    fn converse(&self, stream: &UnixStream) {
        match self.obey(stream) {
            Ok(Outcome::Job(job)) => {
                answer(stream, &Answer::Running { pid: job.pid() });
                answer(stream, &Answer::Ended(job.attend(stream)));
            }
            Ok(Outcome::Answer(said)) => answer(stream, &said),
            Err(why) => refuse(stream, &why),
        }
    }

    fn obey(&self, stream: &UnixStream) -> io::Result<Outcome<'_>> {
        let mut request = Vec::new();
        BufReader::new(stream.take(MAX_LINE)).read_until(b'\n', &mut request)?;
        // The parser's own message may quote a variable of the kernel, and refusals are logged.
        let unknown = |_| io::Error::other("the helper does not understand the request; it may be of another version");
        let done = |()| Outcome::Answer(Answer::Done);
        match serde_json::from_slice(&request).map_err(unknown)? {
            Request::Hello => Ok(done(())),
            Request::Listener { pid, port } => Ok(Outcome::Answer(Answer::Listener(self.jobs.listener(pid, port)))),
            Request::Kill { pid } => self.jobs.kill(pid).map(done),
            Request::Pause { pid } => self.jobs.signal(pid, rustix::process::Signal::STOP).map(done),
            Request::Resume { pid } => self.jobs.signal(pid, rustix::process::Signal::CONT).map(done),
            Request::SetPace { job, pid, pace } => self.jobs.signal_member(job, pid, pace.signal()).map(done),
            Request::Evict { pid, gpu } => self.jobs.evict(pid, gpu).map(done),
            Request::Adopt { parent, pid } => self.jobs.adopt(parent, pid).map(|job| Outcome::Job(Box::new(job))),
            Request::Start(start) => {
                start.check().map_err(io::Error::other)?;
                let uid = self.accounts.of(&start.tenant.user)?;
                let plan = Plan {
                    start: *start,
                    node: Ids {
                        uid: self.options.node_uid,
                        gid: self.options.node_gid,
                    },
                    user: Ids { uid, gid: uid },
                    groups: self.options.groups.clone(),
                };
                self.jobs.start(&plan).map(|job| Outcome::Job(Box::new(job)))
            }
        }
    }
}

fn refuse(stream: &UnixStream, why: &io::Error) {
    tracing::warn!(%why, "request refused");
    answer(stream, &Answer::Refused(why.to_string()));
}

fn answer(mut stream: &UnixStream, answer: &Answer) {
    // The node may be gone, which ends its job.
    let _ = line(answer).and_then(|line| stream.write_all(&line));
}
