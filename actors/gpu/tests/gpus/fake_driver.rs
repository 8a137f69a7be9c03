//! A driver without devices, that of `integration/drivers`, and processes that use it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use nbos_gpu::checkpoint::Step;
use tempfile::TempDir;

/// Says to a test that it runs in the process that can load the libraries, and where they are.
const HERE: &str = "NBOS_TEST_DRIVERS";

/// The libraries and the machine that they show, of three GPUs.
pub(crate) struct FakeDriver {
    dir: PathBuf,
    /// Removes it.
    _made: Option<TempDir>,
}

/// A process that uses CUDA, until this is dropped.
pub(crate) struct Process {
    child: Child,
    /// What the machine knows of it.
    dir: PathBuf,
}

impl FakeDriver {
    pub(crate) fn build() -> Self {
        Self::built_with("")
    }

    /// Like a driver that has not got this function.
    pub(crate) fn build_without(function: &str) -> Self {
        Self::built_with(&format!("-D{function}=absent_from_this_driver"))
    }

    fn built_with(flags: &str) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let built = script("make").arg(dir.path()).arg("3").env("CFLAGS", flags).status();
        assert!(built.expect("bash is here").success(), "the driver is not built");
        Self {
            dir: dir.path().to_owned(),
            _made: Some(dir),
        }
    }

    /// Runs a test where these are the system's libraries, which a process finds where it was told to look when it started: so the
    /// test is run again in a process of its own, with this `CUDA_VISIBLE_DEVICES`, in which `{uuid}` stands for that of GPU 0.
    /// The first process gets none and has nothing more to do.
    pub(crate) fn installed(test: &str, visible: Option<&str>) -> Option<Self> {
        if let Some(dir) = std::env::var_os(HERE) {
            return Some(Self {
                dir: dir.into(),
                _made: None,
            });
        }
        let driver = Self::build();
        let mut again = Command::new(std::env::current_exe().expect("the path of this program"));
        again.args(["--exact", test, "--nocapture"]);
        again.env("LD_LIBRARY_PATH", driver.dir()).env(HERE, driver.dir());
        let first = std::fs::read_to_string(driver.dir().join("gpus/0/uuid")).expect("the machine has a GPU");
        match visible {
            Some(visible) => again.env("CUDA_VISIBLE_DEVICES", visible.replace("{uuid}", first.trim())),
            None => again.env_remove("CUDA_VISIBLE_DEVICES"),
        };
        let ran = again.output().expect("this program starts");
        let said = String::from_utf8_lossy(&ran.stdout);
        let complained = String::from_utf8_lossy(&ran.stderr);
        assert!(
            ran.status.success() && said.contains(" 1 passed"),
            "{test} failed in a process of its own: {said}{complained}"
        );
        None
    }

    /// Puts a GPU into MIG mode, with slices of these profiles.
    pub(crate) fn divide(&self, gpu: u32, profiles: &[&str]) {
        let divided = script("divide")
            .arg(self.dir())
            .arg(gpu.to_string())
            .args(profiles)
            .status();
        assert!(divided.expect("bash is here").success(), "gpu {gpu} is not divided");
    }

    /// A GPU reports an error.
    pub(crate) fn report_xid(&self, gpu: u32, xid: u32) {
        let path = self.dir().join(format!("gpus/{gpu}/xids"));
        let before = fs::read_to_string(&path).unwrap_or_default();
        write(&path, &format!("{before}{xid}\n"));
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn library(&self) -> PathBuf {
        self.dir().join("libcuda.so.1")
    }

    /// A process with a context on each of these GPUs.
    pub(crate) fn start(&self, gpus: &[u32]) -> Process {
        let process = self.start_without();
        gpus.iter().for_each(|gpu| process.write(&gpu.to_string(), "1048576"));
        process
    }

    /// A process that has started CUDA, and made nothing with it yet.
    pub(crate) fn start_without(&self) -> Process {
        let child = Command::new("sleep").arg("60").spawn().expect("starts");
        let stat = fs::read_to_string(format!("/proc/{}/stat", child.id())).expect("lives");
        let began = stat.split(' ').nth(21).expect("field 22, its start");
        let dir = self.dir().join(format!("processes/{}-{began}", child.id()));
        fs::create_dir(&dir).expect("a new process");
        let process = Process { child, dir };
        process.write("state", "0");
        process
    }

    /// The uuid of a GPU.
    pub(crate) fn uuid(&self, gpu: u32) -> String {
        let uuid = fs::read_to_string(self.dir().join(format!("gpus/{gpu}/uuid")));
        uuid.expect("has it").trim().to_owned()
    }

    pub(crate) fn set_version(&self, version: i32) {
        write(&self.dir().join("cuda_version"), &version.to_string());
    }

    /// From now on a function returns this code, or hangs.
    pub(crate) fn fail(&self, function: &str, how: &str) {
        write(&self.dir().join("faults").join(function), how);
    }

    pub(crate) fn heal(&self, function: &str) {
        fs::remove_file(self.dir().join("faults").join(function)).expect("was failing");
    }

    pub(crate) fn calls(&self) -> Vec<String> {
        let calls = fs::read_to_string(self.dir().join("calls")).expect("was called");
        calls.lines().map(str::to_owned).collect()
    }
}

impl Process {
    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Its `CUprocessState`.
    pub(crate) fn state(&self) -> i32 {
        let state = fs::read_to_string(self.dir.join("state")).expect("has one");
        state.trim().parse().expect("a number")
    }

    /// Whether it has something on a GPU, or had when it was suspended.
    pub(crate) fn is_on(&self, gpu: u32) -> bool {
        self.dir.join(gpu.to_string()).exists()
    }

    /// The driver will lose it instead of suspending it.
    pub(crate) fn doom(&self) {
        self.write("doomed", "");
    }

    /// Changes what the machine knows of it: the bytes that it has on a GPU or a slice, or a switch.
    pub(crate) fn write(&self, name: &str, text: &str) {
        write(&self.dir.join(name), text);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A script of the stand-ins.
fn script(name: &str) -> Command {
    Command::new(
        Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../../integration/drivers")
            .join(name),
    )
}

/// The driver's function that takes a step.
pub(crate) fn function_of(step: Step) -> &'static str {
    match step {
        Step::State => "cuCheckpointProcessGetState",
        Step::Lock => "cuCheckpointProcessLock",
        Step::Checkpoint => "cuCheckpointProcessCheckpoint",
        Step::Restore => "cuCheckpointProcessRestore",
        Step::Unlock => "cuCheckpointProcessUnlock",
    }
}

/// The library may be reading: it sees the old file or the new one.
fn write(path: &Path, text: &str) {
    let next = path.with_extension("writing");
    fs::write(&next, text).expect("writes");
    fs::rename(next, path).expect("renames");
}
