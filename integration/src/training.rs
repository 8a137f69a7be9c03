//! The example notebooks on the stand-in GPUs, and what must be true of a run.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use nbos::client::{Client, Execute, Framing, KernelSession, UsageQuery};
use serde_json::{Value, json};

use crate::client::Kernel;
use crate::drivers::Drivers;
use crate::sample::root;
use crate::wait::{LONG, SHORT, eventually, within};

/// A cell imports large libraries or waits for a GPU, on two processors beside seven others.
const CELL_WITHIN: Duration = Duration::from_secs(900);

/// A notebook of `docs/examples`.
#[derive(Clone, Debug)]
pub struct Example {
    /// Its code cells, and whether each may use a GPU.
    cells: Vec<(String, bool)>,
}

/// One run of an example in a session.
#[derive(Debug)]
pub struct Training {
    pub kernel: Kernel,
    session: KernelSession,
    cells: std::vec::IntoIter<(String, bool)>,
    printed: String,
    shares_gpus: bool,
}

/// The interpreter of an environment that `.ci/python` makes, if it is there and has torch.
pub fn python_with_torch(environment: &str) -> Option<PathBuf> {
    let python = root().join("target").join(environment).join("bin/python");
    let is_there = python.exists() && root().join("target/python-tests/torch").exists();
    if !is_there {
        println!("skipped: it needs torch in the environment {environment}");
    }
    is_there.then_some(python)
}

impl Example {
    pub fn read(name: &str) -> Self {
        let text = std::fs::read_to_string(root().join("docs/examples").join(name)).expect("the example is there");
        assert!(
            !text.contains("nbos") && !text.contains("%gpu"),
            "{name} is written for any machine"
        );
        let notebook: Value = serde_json::from_str(&text).expect("a notebook");
        let cells = notebook["cells"].as_array().into_iter().flatten();
        let cells = cells.filter(|cell| cell["cell_type"] == "code").map(|cell| {
            let lines = cell["source"].as_array().into_iter().flatten();
            let code = lines.filter_map(Value::as_str).collect();
            (code, cell["metadata"]["tags"] != json!(["no-gpu"]))
        });
        Self { cells: cells.collect() }
    }

    /// Its losses and devices in a plain Python process that has one GPU to itself.
    pub fn plain(&self, drivers: &Drivers, python: &Path) -> Vec<String> {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let code: Vec<&str> = self.cells.iter().map(|(code, _)| code.as_str()).collect();
        let ran = Command::new(python)
            .args(["-c", &code.join("\n")])
            .envs(drivers.with_torch(python))
            .envs([("CUDA_VISIBLE_DEVICES", "0"), ("MPLBACKEND", "agg")])
            .current_dir(dir.path())
            .output()
            .expect("Python runs");
        assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
        let results = results(&String::from_utf8_lossy(&ran.stdout));
        let is_on_gpu = |line: &String| line.starts_with("losses:") || line.contains(": cuda");
        assert!(results.len() > 2 && results.iter().all(is_on_gpu), "{results:#?}");
        drivers.forget_work();
        results
    }

    /// Opens it as JupyterLab does, which names a kernelspec and nothing else.
    pub async fn open(&self, client: Client, path: &str) -> Training {
        let asked = json!({"path": path, "type": "notebook", "kernel": {"name": "python3"}});
        let session = client.post("/api/sessions", &asked, LONG).await.expect("a session");
        let id = session["kernel"]["id"].as_str().expect("a kernel");
        Training {
            session: KernelSession::new(client.clone(), id, Framing::V1),
            kernel: Kernel::new(client, id.to_owned()),
            cells: self.cells.clone().into_iter(),
            printed: String::new(),
            shares_gpus: false,
        }
    }
}

impl Training {
    /// A cell may get another GPU than the last one, and is then told that its new process still imports.
    pub fn sharing_gpus(self) -> Self {
        Self {
            shares_gpus: true,
            ..self
        }
    }

    /// Runs the next cell; false when there is none. The cell must end well, have a lease only if it may use a GPU, and get no notice.
    pub async fn step(&mut self) -> bool {
        let Some((code, may_use_gpu)) = self.cells.next() else {
            return false;
        };
        let outcome = within(&code, CELL_WITHIN, self.session.execute(&Execute::new(&code))).await;
        let outcome = outcome.unwrap_or_else(|error| panic!("no answer to `{code}`: {error}"));
        assert!(
            outcome.is_ok(),
            "`{code}` failed: {:#?}\n{}",
            outcome.error(),
            outcome.stderr()
        );
        assert_eq!(
            outcome.metadata["nbos"]["gpus"],
            u32::from(may_use_gpu),
            "`{code}`: {}",
            outcome.metadata
        );
        // On a slow machine an import holds a GPU for a minute, which is said rightly.
        let mut notices = outcome.stderr().replace("[NB0423]", "");
        if self.shares_gpus {
            notices = notices.replace("[NB0417]", "");
        }
        assert!(!notices.contains("NB0"), "`{code}`: {notices}");
        self.printed += &outcome.stdout();
        true
    }

    /// Runs the other cells. Gives the losses and devices of the whole run.
    pub async fn finish(mut self) -> Vec<String> {
        while self.step().await {}
        results(&self.printed)
    }
}

/// Every piece of work on a GPU lies in a lease of that GPU, and no process has worked in the leases of two kernels.
pub async fn assert_work_was_leased(client: &Client, drivers: &Drivers, gpus: u32) {
    let work: Vec<_> = (0..gpus)
        .flat_map(|gpu| drivers.work(gpu).into_iter().map(move |it| (gpu, it)))
        .collect();
    let last = work.iter().map(|(_, (_, at))| *at).fold(0.0, f64::max);
    assert!(last > 0.0, "no GPU has worked");
    let leases = eventually("the accounts have the last lease", SHORT, async || {
        let all = client
            .usage("user", &UsageQuery::default())
            .await
            .ok()?
            .rows
            .first()?
            .leases;
        let ended = client.usage_records(&UsageQuery::default()).await.ok()?;
        (ended.len() as u64 == all && ended.iter().any(|lease| lease.ended >= last)).then_some(ended)
    })
    .await;
    let (mut kernel_of, mut worker_in) = (BTreeMap::new(), BTreeMap::new());
    for (gpu, (pid, at)) in work {
        let mut covering = leases
            .iter()
            .filter(|lease| lease.devices.contains(&gpu) && (lease.began..=lease.ended).contains(&at));
        let lease = covering
            .next()
            .unwrap_or_else(|| panic!("process {pid} worked on gpu {gpu} at {at} without a lease"));
        assert_eq!(
            *kernel_of.entry(pid).or_insert(&lease.kernel),
            &lease.kernel,
            "process {pid} at {at}"
        );
        assert_eq!(
            *worker_in.entry(lease.number).or_insert(pid),
            pid,
            "two processes worked in {lease:?}"
        );
    }
}

fn results(printed: &str) -> Vec<String> {
    let lines = printed
        .lines()
        .filter(|line| line.starts_with("losses:") || line.starts_with("device of"));
    lines.map(str::to_owned).collect()
}
