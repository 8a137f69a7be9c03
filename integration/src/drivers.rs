//! A machine with GPUs that exist in files, for nodes that look for real ones: `integration/drivers` has the libraries.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::cluster::{Cluster, Shape};
use crate::process::is_alive;

/// Says to a test that it runs in the process that can load the libraries, and where they are.
const HERE: &str = "NBOS_TEST_DRIVERS";

/// Return codes of `nvml.h`.
const NOT_SUPPORTED: &str = "3";
const NO_PERMISSION: &str = "4";

/// The libraries and the GPUs that they show.
#[derive(Debug)]
pub struct Drivers {
    dir: PathBuf,
}

impl Drivers {
    /// Runs a test on a machine with so many GPUs. A process finds the driver's libraries where it was told to look when it
    /// started: so the test is run again in a process of its own, which gets the machine here; the first one gets none and has
    /// nothing more to do.
    ///
    /// # Panics
    /// When the test fails there, or there is none of this name.
    pub fn with_gpus(gpus: u32, test: &str) -> Option<Self> {
        if let Some(drivers) = Self::of_this_process() {
            return Some(drivers);
        }
        let dir = TempDir::with_prefix("nbos-drivers-").expect("a temporary directory");
        let make = Path::new(env!("CARGO_MANIFEST_DIR")).join("drivers/make");
        let made = Command::new(make).arg(dir.path()).arg(gpus.to_string()).status();
        assert!(made.expect("bash is here").success(), "the drivers are not built");
        let again = Command::new(std::env::current_exe().expect("the path of this program"))
            .args(["--exact", test, "--nocapture"])
            .env("LD_LIBRARY_PATH", dir.path())
            .env(HERE, dir.path())
            .output()
            .expect("this program starts");
        let (said, complained) = (
            String::from_utf8_lossy(&again.stdout),
            String::from_utf8_lossy(&again.stderr),
        );
        println!("{said}");
        eprintln!("{complained}");
        assert!(
            again.status.success() && said.contains(" 1 passed"),
            "{test} failed in a process of its own"
        );
        None
    }

    pub(crate) fn of_this_process() -> Option<Self> {
        std::env::var_os(HERE).map(|dir| Self { dir: dir.into() })
    }

    /// The times at which a process has worked on any GPU.
    pub(crate) fn work_of(&self, pid: u32) -> Vec<f64> {
        let gpus = (0..).take_while(|gpu| self.dir.join(format!("gpus/{gpu}")).exists());
        let work = gpus.flat_map(|gpu| self.work(gpu));
        work.filter(|(worker, _)| *worker == pid).map(|(_, at)| at).collect()
    }

    /// A cluster of one node that has these GPUs, for cells that say how many they need; not started yet.
    pub fn cluster(&self, extra: &str) -> Cluster {
        let cluster = Cluster::prepared(&Shape {
            nodes: 1,
            gpus: 1,
            extra: format!("[cluster]\nreplicas = 1\n[kernel]\ngpus = 0\n{extra}\n"),
            ..Shape::default()
        });
        let path = cluster.path("cluster.toml");
        let simulated = fs::read_to_string(&path).expect("cluster.toml is readable");
        let real = simulated.replace("{ simulated = 1 }", "{ nvml = true }");
        assert_ne!(simulated, real, "the node has no GPUs to replace");
        fs::write(path, real).expect("cluster.toml is written");
        cluster
    }

    /// A running cluster with no setting for GPUs but `nvml = true`. Each host has the GPUs of its list. With a Python, its torch computes on them.
    pub async fn hosts(&self, gpus: &[&[u32]], python: Option<&Path>) -> Cluster {
        let mut cluster = Cluster::prepared(&Shape {
            nodes: gpus.len(),
            gpus: 1,
            extra: format!("[cluster]\nreplicas = {}\n", gpus.len().min(3)),
            interpreter: python.map(Path::to_owned),
            ..Shape::default()
        });
        let path = cluster.path("cluster.toml");
        let mut configuration = fs::read_to_string(&path).expect("cluster.toml is readable");
        let variables = python.into_iter().flat_map(|python| self.with_torch(python));
        let mut script: String = variables
            .map(|(name, value)| format!("export {name}={value:?}\n"))
            .collect();
        for (number, own) in (1..).zip(gpus) {
            let key = if own.is_empty() { "" } else { "gpus = { nvml = true }" };
            configuration = configuration.replacen("gpus = { simulated = 1 }", key, 1);
            let own: Vec<String> = own.iter().map(u32::to_string).collect();
            script += &format!(
                "[ \"$2\" = h{number} ] && export CUDA_VISIBLE_DEVICES={}\n",
                own.join(",")
            );
        }
        fs::write(path, configuration).expect("cluster.toml is written");
        cluster.start_nodes_after(&script);
        cluster.up().await;
        cluster
    }

    /// The variables with which the torch of this Python computes on these GPUs.
    pub fn with_torch(&self, python: &Path) -> [(&'static str, String); 3] {
        let runtime = self.dir.join("libruntime.so");
        if !runtime.exists() {
            let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("drivers/torch");
            let built = Command::new(script).arg(&self.dir).arg(python).status();
            assert!(
                built.expect("bash is here").success(),
                "torch's stand-ins are not built"
            );
        }
        [
            ("LD_PRELOAD", runtime.display().to_string()),
            ("USE_HUB_KERNELS", "NO".to_owned()),
            ("OMP_NUM_THREADS", "1".to_owned()),
        ]
    }

    /// Which process has worked on a GPU, and when, in Unix seconds.
    pub fn work(&self, gpu: u32) -> Vec<(u32, f64)> {
        let lines = fs::read_to_string(self.dir.join(format!("gpus/{gpu}/work"))).unwrap_or_default();
        let read = |line: &str| {
            let (pid, micros) = line.split_once(' ')?;
            Some((pid.parse().ok()?, micros.parse::<f64>().ok()? / 1e6))
        };
        lines
            .lines()
            .map(|line| read(line).expect("a process and a time"))
            .collect()
    }

    /// Forgets the work on the first GPU.
    pub(crate) fn forget_work(&self) {
        self.set("gpus/0/work", "");
    }

    /// A GPU is of another product, with so many MiB.
    pub fn model(&self, gpu: u32, name: &str, mib: u64) {
        self.set(&format!("gpus/{gpu}/name"), name);
        self.set(&format!("gpus/{gpu}/memory"), &(mib << 20).to_string());
    }

    /// A GPU is in the compute mode `EXCLUSIVE_PROCESS`.
    pub fn make_exclusive(&self, gpu: u32) {
        self.set(&format!("gpus/{gpu}/compute_mode"), "3");
    }

    /// The uuid of a GPU.
    pub fn uuid(&self, gpu: u32) -> String {
        self.uuid_of(&gpu.to_string())
    }

    /// The uuid of a slice of a GPU that is divided.
    pub fn slice_uuid(&self, gpu: u32, slice: u32) -> String {
        self.uuid_of(&format!("{gpu}.{slice}"))
    }

    fn uuid_of(&self, device: &str) -> String {
        let uuid = fs::read_to_string(self.dir.join(format!("gpus/{device}/uuid")));
        uuid.expect("the machine has this device").trim().to_owned()
    }

    /// The calls that suspended or resumed a process.
    pub fn suspensions(&self) -> Vec<String> {
        let calls = fs::read_to_string(self.dir.join("calls")).unwrap_or_default();
        calls.lines().map(str::to_owned).collect()
    }

    /// Living processes that have something on a GPU, a context at least.
    pub fn used_by(&self) -> Vec<u32> {
        let processes = fs::read_dir(self.dir.join("processes")).expect("the machine has processes");
        let uses = |process: &fs::DirEntry| {
            let files = fs::read_dir(process.path()).into_iter().flatten().flatten();
            files
                .filter_map(|file| file.file_name().into_string().ok())
                .any(|name| name.starts_with(|it: char| it.is_ascii_digit()))
        };
        let pid = |process: fs::DirEntry| process.file_name().to_str()?.split_once('-')?.0.parse().ok();
        let pids = processes.flatten().filter(uses).filter_map(pid);
        pids.filter(|pid| is_alive(*pid)).collect()
    }

    /// The node's account may not use this GPU.
    pub fn forbid(&self, gpu: u32) {
        self.answer(gpu, "nvmlDeviceGetHandleByIndex_v2", NO_PERMISSION);
    }

    /// This GPU has no memory of its own, as that of a DGX Spark.
    pub fn unify_memory(&self, gpu: u32) {
        self.answer(gpu, "nvmlDeviceGetMemoryInfo_v2", NOT_SUPPORTED);
    }

    /// This GPU is not measured, as some products and virtual ones.
    pub fn measure_nothing(&self, gpu: u32) {
        self.answer(gpu, "nvmlDeviceGetUtilizationRates", NOT_SUPPORTED);
        self.answer(gpu, "nvmlDeviceGetComputeRunningProcesses_v3", NOT_SUPPORTED);
        self.answer(gpu, "nvmlDeviceGetSupportedEventTypes", NOT_SUPPORTED);
    }

    /// This GPU is in MIG mode, divided into slices of these profiles: `3g.40gb` is one of 40 GiB.
    pub fn divide(&self, gpu: u32, profiles: &[&str]) {
        let divide = Path::new(env!("CARGO_MANIFEST_DIR")).join("drivers/divide");
        let mut divide = Command::new(divide);
        let divided = divide.arg(&self.dir).arg(gpu.to_string()).args(profiles).status();
        assert!(divided.expect("bash is here").success(), "gpu {gpu} is not divided");
    }

    /// The driver does not answer questions about what is on this GPU.
    pub fn hang(&self, gpu: u32) {
        self.answer(gpu, "nvmlDeviceGetMemoryInfo_v2", "hang");
    }

    /// A process has something on its GPUs with which the driver cannot suspend it: a switch that `integration/drivers/README.md` names.
    pub fn burden(&self, pid: u32, switch: &str) {
        let processes = fs::read_dir(self.dir.join("processes")).expect("the machine has processes");
        let names = processes.flatten().filter_map(|it| it.file_name().into_string().ok());
        let found = names.filter(|name| name.starts_with(&format!("{pid}-"))).last();
        let name = found.expect("the process uses CUDA");
        self.set(&format!("processes/{name}/{switch}"), "");
    }

    /// This GPU falls off the bus.
    pub fn lose(&self, gpu: u32) {
        self.set(&format!("gpus/{gpu}/lost"), "");
    }

    /// This GPU reports an error.
    pub fn report_xid(&self, gpu: u32, xid: u32) {
        let name = format!("gpus/{gpu}/xids");
        let before = fs::read_to_string(self.dir.join(&name)).unwrap_or_default();
        self.set(&name, &format!("{before}{xid}\n"));
    }

    /// The driver is of this version of CUDA: 12080 for 12.8, the first that can suspend processes.
    pub fn set_cuda_version(&self, version: u32) {
        self.set("cuda_version", &version.to_string());
    }

    fn answer(&self, gpu: u32, function: &str, code: &str) {
        self.set(&format!("gpus/{gpu}/faults/{function}"), code);
    }

    /// Removes a file of the machine.
    pub fn unset(&self, name: &str) {
        fs::remove_file(self.dir.join(name)).expect("the machine has this file");
    }

    /// Writes a file that `integration/drivers/README.md` names. The libraries may be reading: they see the old file or the new one.
    pub fn set(&self, name: &str, text: &str) {
        let path = self.dir.join(name);
        let next = path.with_extension("writing");
        fs::write(&next, text).expect("the machine's files are writable");
        fs::rename(next, path).expect("the machine's files are writable");
    }
}
