//! The file system as a user's process sees it, in a mount namespace of its own.
//!
//! On the disk all files of users belong to the node's account, so the node reads and writes them whatever their modes are, and hosts need
//! not agree on uids. An idmapped mount shows the files of one directory as the user's.
//!
//! No path of a request is opened with the rights of root: sources are opened as the node, and targets are made as the user.

use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::Stdio;

use nix::libc::{MOUNT_ATTR_NODEV, MOUNT_ATTR_NOSUID, MOUNT_ATTR_RDONLY};
use nix::unistd::{setfsgid, setfsuid};
use rustix::fs::{Mode, OFlags, fstat};

use super::enter::{Ids, Plan, entrance};
use crate::cgroup::at;
use crate::protocol::Access;
use crate::sys;

/// Directories that every account can write to. `/tmp` comes last, because the others are prepared below it.
pub(super) const TEMPORARY: [&str; 3] = ["/dev/shm", "/var/tmp", "/tmp"];

pub(super) fn arrange(plan: &Plan) -> io::Result<()> {
    let owners = owners(plan.node, plan.user)
        .map_err(|error| io::Error::other(format!("no process with a user namespace can be made: {error}")))?;
    sys::unshare_mounts()?;
    open_files_as(plan.node)?;
    let mut trees = Vec::new();
    for (path, access) in &plan.start.view {
        trees.push((path, tree(path, *access, plan.node, &owners).map_err(at(path))?));
    }
    open_files_as(plan.user)?;
    let proc = Path::new("/proc");
    sys::mount(c"proc", proc, "hidepid=invisible").map_err(at(proc))?;
    temporary(plan)?;
    for (path, tree) in trees {
        match tree {
            Some(tree) => make_way(path).and_then(|()| sys::attach(&tree, &open(path)?)),
            None if path.is_dir() && !TEMPORARY.iter().any(|own| path == Path::new(own)) => cover(path),
            None => Ok(()),
        }
        .map_err(at(path))?;
    }
    Ok(())
}

/// A user namespace that maps the node's account to the user's, and no other. A process has to live in it until it is opened.
fn owners(node: Ids, user: Ids) -> io::Result<OwnedFd> {
    let mut holder = sys::in_new_user_namespace(&mut entrance())
        .stdin(Stdio::piped())
        .spawn()?;
    let file = |name: &str| format!("/proc/{}/{name}", holder.id());
    fs::write(file("uid_map"), format!("{} {} 1", node.uid, user.uid))?;
    fs::write(file("gid_map"), format!("{} {} 1", node.gid, user.gid))?;
    let namespace = File::open(file("ns/user"))?;
    holder.kill()?;
    holder.wait()?;
    Ok(namespace.into())
}

/// The process loses root's rights to files and keeps the right to mount: capabilities(7).
fn open_files_as(ids: Ids) -> io::Result<()> {
    let set = || (setfsgid(ids.gid.into()).as_raw(), setfsuid(ids.uid.into()).as_raw());
    set();
    // These calls report no error; they return the id that the process had before.
    if set() == (ids.gid, ids.uid) {
        Ok(())
    } else {
        Err(io::ErrorKind::PermissionDenied.into())
    }
}

fn tree(path: &Path, access: Access, node: Ids, owners: &OwnedFd) -> io::Result<Option<OwnedFd>> {
    let (read_only, owners) = match access {
        Access::Hidden => return Ok(None),
        Access::Read => (MOUNT_ATTR_RDONLY, None),
        Access::ReadAsNode => (MOUNT_ATTR_RDONLY, Some(owners)),
        Access::Own => (0, Some(owners)),
    };
    let source = open(&path.join("."))?;
    if owners.is_some() && fstat(&source)?.st_uid != node.uid {
        return Err(io::Error::other("it does not belong to the node's account"));
    }
    let tree = sys::clone_tree(&source)?;
    sys::restrict(&tree, MOUNT_ATTR_NOSUID | MOUNT_ATTR_NODEV | read_only, owners)
        .map_err(|error| io::Error::other(format!("its file system allows no idmapped mount: {error}")))?;
    Ok(Some(tree))
}

/// One file system in memory has all temporary directories, and lists of accounts that name the user. It takes half of the user's memory at
/// most, so that a kernel can still start when it is full.
fn temporary(plan: &Plan) -> io::Result<()> {
    let (tenant, Ids { uid, gid }) = (&plan.start.tenant, plan.user);
    let size = tenant
        .limits
        .memory
        .map_or_else(|| "25%".to_owned(), |bytes| (bytes / 2).max(1).to_string());
    let below = Path::new("/tmp");
    sys::mount(c"tmpfs", below, &format!("mode=700,size={size}")).map_err(at(below))?;
    let bind = |source: &Path, target: &Path| {
        sys::attach(&sys::clone_tree(&open(source)?)?, &open(target)?).map_err(at(target))
    };
    let (user, home) = (&tenant.user, plan.start.home.display());
    for (list, line) in [
        ("passwd", format!("{user}:x:{uid}:{gid}::{home}:/bin/bash")),
        ("group", format!("{user}:x:{gid}:")),
    ] {
        let (source, target) = (below.join(list), Path::new("/etc").join(list));
        if let Ok(others) = fs::read_to_string(&target) {
            fs::write(&source, format!("{line}\n{others}"))?;
            bind(&source, &target)?;
        }
    }
    for (number, target) in TEMPORARY.iter().map(Path::new).filter(|dir| dir.is_dir()).enumerate() {
        let source = below.join(number.to_string());
        fs::create_dir(&source)?;
        bind(&source, target)?;
    }
    Ok(())
}

/// Lets the user reach a path: an empty directory takes the place of each closed one on the way.
fn make_way(path: &Path) -> io::Result<()> {
    let steps: Vec<&Path> = path.ancestors().collect();
    for step in steps.into_iter().rev() {
        match open(&step.join(".")) {
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => fs::create_dir(step)?,
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => cover(step)?,
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn cover(dir: &Path) -> io::Result<()> {
    sys::mount(c"tmpfs", dir, "mode=755,size=4k")
}

fn open(path: &Path) -> io::Result<OwnedFd> {
    Ok(rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?)
}
