//! `nbos doctor` on the stand-in GPUs, with each fault that it looks for.

use std::fs;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use nbos::client::Framing;
use nbos_integration::{Cluster, Drivers, MARK, Shape, program, python_with_torch, this_test, within};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

const SECRET: &str = "hf_not-for-a-report";
/// The doctor's own limit for a check is shorter.
const LINE_WITHIN: Duration = Duration::from_secs(240);

struct Doctor {
    /// Never started: it gives a directory, and finds the processes that are left.
    place: Cluster,
    command: Command,
}

struct Visit {
    code: Option<i32>,
    printed: String,
    report: String,
}

impl Doctor {
    fn new(arguments: &[&str]) -> Self {
        let place = Cluster::prepared(&Shape::default());
        let mut command = Command::new(program());
        command
            .args(["doctor", "--size", "64"])
            .args(arguments)
            .current_dir(place.path(""));
        command.env(MARK, place.mark()).env("TMPDIR", place.path("tmp"));
        // The temporary node could not start with this setting of another cluster.
        command.envs([("HF_TOKEN", SECRET), ("NBOS_CLUSTER__REPLICAS", "3")]);
        Self { place, command }
    }

    fn with_torch((drivers, python): &(Drivers, PathBuf), arguments: &[&str]) -> Self {
        let mut doctor = Self::new(arguments);
        doctor
            .command
            .arg("--python")
            .arg(python)
            .envs(drivers.with_torch(python));
        doctor
    }

    async fn run(self) -> Visit {
        self.run_and(|_, _| {}).await
    }

    /// Calls back with each line, and checks that the doctor leaves nothing but its report.
    async fn run_and(mut self, react: impl Fn(&str, Pid)) -> Visit {
        let mut child = self.command.stdout(Stdio::piped()).spawn().expect("nbos starts");
        let pid = Pid::from_raw(child.id().expect("it runs").cast_signed());
        let mut lines = BufReader::new(child.stdout.take().expect("a pipe")).lines();
        let mut printed = String::new();
        while let Some(line) = within("a check", LINE_WITHIN, lines.next_line()).await.expect("text") {
            println!("{line}");
            react(&line, pid);
            printed += &format!("{line}\n");
        }
        let code = child.wait().await.expect("it ends").code();
        self.place.all_gone().await;
        let left = fs::read_dir(self.place.path("tmp")).expect("a directory").flatten();
        let left: Vec<_> = left
            .filter(|it| it.file_name().to_string_lossy().starts_with("nbos-"))
            .collect();
        assert!(left.is_empty(), "{left:?}");
        let report = fs::read_to_string(self.place.path("nbos-doctor.md")).expect("a report");
        assert!(!report.contains(SECRET), "{report}");
        Visit { code, printed, report }
    }
}

impl Visit {
    /// Each line is a verdict, a check, and a part of its text.
    #[track_caller]
    fn ends(&self, code: i32, lines: &[(&str, &str, &str)]) {
        for (verdict, check, text) in lines {
            let fits = |line: &str| line.starts_with(&format!("{verdict:<8} {check} ")) && line.contains(text);
            let is_told = self.printed.lines().any(fits) && self.report.lines().any(fits);
            assert!(is_told, "no `{verdict} {check} {text}` in:\n{}", self.report);
        }
        assert_eq!(self.code, Some(code), "{}", self.report);
    }
}

fn machine(gpus: u32) -> Option<(Drivers, PathBuf)> {
    let python = python_with_torch("python-tests")?;
    Some((Drivers::with_gpus(gpus, &this_test())?, python))
}

#[tokio::test]
async fn heavy_a_sound_machine_passes_beside_a_cluster_that_notices_nothing() {
    let Some(machine) = machine(3) else { return };
    let cluster = machine.0.hosts(&[&[0]], None).await;
    let mut cells = cluster.kernel().await.open(Framing::V1).await;
    let pid = cells.ok("import os; print(os.getpid())").await;
    let visit = Doctor::with_torch(&machine, &["--suspend"]).run().await;
    let checks = [
        "plain Python",
        "lending",
        "giving back",
        "equal losses",
        "a thread",
        "another GPU",
        "suspension",
    ];
    visit.ends(0, &checks.map(|check| ("passed", check, "")));
    visit.ends(0, &[("passed", "GPUs", "a running node lends GPU 0")]);
    assert!(visit.report.contains("GB/s"));
    assert_eq!(
        [0, 1, 2].map(|gpu| machine.0.work(gpu).is_empty()),
        [true, false, false]
    );
    assert!(machine.0.suspensions().iter().any(|call| call.starts_with("restore")));
    assert_eq!(cells.ok("print(os.getpid())").await, pid);
}

#[tokio::test]
async fn heavy_wrong_bytes_and_a_slow_bus_are_found() {
    let Some(machine) = machine(1) else { return };
    machine.0.set("gpus/0/garbles", "");
    machine.0.set("copy_rate", "400000000");
    Doctor::with_torch(&machine, &[]).run().await.ends(
        1,
        &[
            ("passed", "lending", ""),
            ("FAILED", "giving back", "other values"),
            ("FAILED", "equal losses", "differ"),
            ("slow", "rates", "the bus is slow"),
            ("FAILED", "a thread", "other values"),
            ("skipped", "another GPU", "needs two idle GPUs"),
        ],
    );
}

#[tokio::test]
async fn heavy_a_bad_second_gpu_and_a_driver_that_cannot_suspend_are_found() {
    let Some(machine) = machine(2) else { return };
    machine.0.set("gpus/1/garbles", "");
    machine.0.set("faults/cuCheckpointProcessCheckpoint", "801");
    Doctor::with_torch(&machine, &["--suspend"]).run().await.ends(
        1,
        &[
            ("passed", "equal losses", ""),
            ("FAILED", "another GPU", "other values"),
            ("FAILED", "suspension", "was replaced"),
        ],
    );
}

#[tokio::test]
async fn heavy_memory_that_stays_is_found_and_an_interrupt_leaves_a_report() {
    let Some(machine) = machine(1) else { return };
    machine.0.set("gpus/0/leaks", "");
    let interrupt = |line: &str, doctor| {
        if line.contains("giving back") {
            kill(doctor, Signal::SIGINT).expect("it runs");
        }
    };
    let visit = Doctor::with_torch(&machine, &["--timeout", "60"])
        .run_and(interrupt)
        .await;
    visit.ends(
        1,
        &[
            ("FAILED", "giving back", "stays on the GPU"),
            ("FAILED", "doctor", "interrupted"),
            ("skipped", "a thread", "not tried"),
        ],
    );
    assert!(visit.report.contains("node's log"));
}

#[tokio::test]
async fn heavy_a_cell_that_sees_other_gpus_ends_the_checks() {
    let Some(machine) = machine(2) else { return };
    machine.0.set("unmasked", "");
    Doctor::with_torch(&machine, &[]).run().await.ends(
        1,
        &[
            ("FAILED", "lending", "shows 2 GPUs"),
            ("skipped", "giving back", "not tried"),
        ],
    );
}

#[tokio::test]
async fn heavy_a_driver_that_fails_or_hangs_is_found() {
    let Some(machine) = machine(1) else { return };
    for (file, content, seconds, check, text) in [
        ("faults/nvmlInit_v2", "18", "60", "GPUs", ""),
        ("faults/nvmlInit_v2", "hang", "1", "GPUs", "does not answer"),
        ("gpus/0/lost", "", "60", "GPUs", "fell off the bus"),
        ("gpus/0/compute_mode", "2", "60", "GPUs", "PROHIBITED"),
        ("faults/cuInit", "803", "60", "plain Python", "803"),
        ("faults/cuInit", "hang", "5", "plain Python", "no result after 5 s"),
    ] {
        machine.0.set(file, content);
        let visit = Doctor::with_torch(&machine, &["--timeout", seconds]).run().await;
        visit.ends(1, &[("FAILED", check, text), ("skipped", "lending", "")]);
        machine.0.unset(file);
    }
}

#[tokio::test]
async fn heavy_the_doctor_says_what_it_cannot_try_and_tells_no_secret() {
    let Some(drivers) = Drivers::with_gpus(1, &this_test()) else {
        return;
    };
    Doctor::new(&[]).run().await.ends(
        3,
        &[
            ("skipped", "plain Python", "--python"),
            ("skipped", "lending", "needs torch"),
        ],
    );

    let mut doctor = Doctor::new(&[]);
    fs::write(
        doctor.place.path("torch.py"),
        "import os; raise OSError(os.environ['HF_TOKEN'])",
    )
    .expect("a file");
    doctor.command.env("PYTHONPATH", doctor.place.path(""));
    assert!(doctor.run().await.report.contains("OSError: <hidden>"));

    let code = "from ctypes import *; c = CDLL('libcuda.so.1'); c.cuInit(0); print(c.cuCtxCreate_v2(byref(c_void_p()), 0, 0)); input()";
    let mut other = Command::new("python3");
    other
        .args(["-uc", code])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true);
    let mut other = other.spawn().expect("Python starts");
    let mut said = BufReader::new(other.stdout.take().expect("a pipe")).lines();
    assert_eq!(said.next_line().await.expect("text").as_deref(), Some("0"));
    Doctor::new(&[])
        .run()
        .await
        .ends(3, &[("skipped", "GPUs", "other programs use GPU 0")]);
    assert_eq!(drivers.used_by(), Vec::from_iter(other.id()));
}

#[tokio::test]
async fn heavy_a_machine_without_gpus_is_no_failure_and_no_success() {
    if Drivers::with_gpus(0, &this_test()).is_some() {
        Doctor::new(&[])
            .run()
            .await
            .ends(3, &[("skipped", "GPUs", "no NVIDIA GPU")]);
    }
}

#[tokio::test]
async fn heavy_the_doctor_says_how_kernels_find_changes() {
    if Drivers::with_gpus(0, &this_test()).is_some() {
        let mut doctor = Doctor::new(&[]);
        doctor.command.env("NBOS_SCANNER", "no-pages");
        let lines = [("passed", "scanner", "native"), ("slow", "written pages", "no-pages")];
        doctor.run().await.ends(3, &lines);
    }
}
