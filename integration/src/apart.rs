//! `nbos up` on a machine whose nodes have disks of their own for what sessions write.
//!
//! `NBOS_DISKS=1` runs every scenario with a [`crate::Cluster`] so. A test of the same program stands for `nbos up` then, because only it can
//! start nodes through a script that mounts their disks first.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use nbos::config::{Ports, Source, load};
use nbos::python::PythonEnv;
use nbos::secrets::Secrets;
use nbos::state_dir::StateDir;
use nbos::stop::Stop;
use nbos::up::{Cluster, Plan};

use crate::cluster::program;
use crate::disk::small_disks_work;

/// Asks for it.
const WANTED: &str = "NBOS_DISKS";

/// Set for the process that stands for `nbos up`: the directory of its cluster.
const SERVES: &str = "NBTEST_SERVES";

/// The test that does.
const TEST: &str = "files::replication::nodes_have_disks_of_their_own";

/// What sessions write, below the state directory.
const DISKS: &str = "projects environments";

/// A cluster with this file in its directory has its nodes started by it, and no disks of their own.
pub(crate) const OWN_SCRIPT: &str = "own-node.sh";

/// MiB of each disk.
const SIZE: u32 = 400;

/// Whether clusters are to have such nodes, and can.
pub(crate) fn are_wanted() -> bool {
    std::env::var_os(WANTED).is_some() && small_disks_work()
}

/// Stands for `nbos up` with the cluster in this directory.
pub(crate) fn command(dir: &Path) -> Command {
    let mut command = Command::new(std::env::current_exe().expect("the path of this program"));
    command
        .args([TEST, "--exact", "--nocapture", "--test-threads=1"])
        .env(SERVES, dir);
    if !dir.join(OWN_SCRIPT).exists() {
        command.env("NBOS_KERNEL__TAKE_FILES", "true");
    }
    command
}

/// Does what `nbos up` does until it is told to end, when this process stands for that. False when it does not.
pub async fn serves_as_up() -> bool {
    let Some(dir) = std::env::var_os(SERVES).map(PathBuf::from) else {
        return false;
    };
    let state = StateDir::open(&dir.join("state")).expect("a state directory");
    let lock = state.lock_up().expect("no other cluster runs there");
    let environment = std::env::vars().collect();
    let source = Source::File(dir.join("cluster.toml"));
    let loaded = load(&source, &environment, Ports::AsWritten).expect("a valid configuration");
    let table = &loaded.config.python;
    let python = PythonEnv::prepare(&state, table.interpreter.as_deref(), &table.packages, &mut |_| {});
    let plan = Plan {
        program: node_program(&dir),
        python: python.expect("a Python environment"),
        secrets: Secrets::open(&state, None).expect("secrets"),
        state,
        lock,
        loaded,
    };
    let (_handle, stop) = Stop::on_signals().expect("signals can be heard");
    let cluster = Cluster::start(plan).expect("the nodes start");
    cluster.ready().await.expect("a kernel can start");
    println!("\nready {}", cluster.connection().urls[0]);
    stop.wait().await;
    cluster.stop().await;
    true
}

/// A script that mounts a node's disks, and becomes the node.
fn node_program(dir: &Path) -> PathBuf {
    if dir.join(OWN_SCRIPT).exists() {
        return dir.join(OWN_SCRIPT);
    }
    let (script, program, state) = (dir.join("node.sh"), program(), dir.join("state"));
    let (program, state) = (program.display(), state.display());
    let text = format!(
        "exec unshare --mount sh -c 'for disk in {DISKS}; do mkdir -p \"$0/$disk\" && \
         mount -t tmpfs -o size={SIZE}m,mode=700 none \"$0/$disk\" || exit 1; done; exec \"$@\"' \
         \"{state}\" \"{program}\" \"$@\"\n"
    );
    write_script(&script, &text);
    script
}

pub(crate) fn write_script(path: &Path, lines: &str) {
    fs::write(path, format!("#!/bin/sh\n{lines}")).expect("a script");
    fs::set_permissions(path, fs::Permissions::from_mode(0o700)).expect("it can be run");
}
