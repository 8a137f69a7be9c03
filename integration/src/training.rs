//! The example notebooks on the stand-in GPUs, and what must be true of a run.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use nbos::client::{Client, Execute, Framing, KernelSession, UsageQuery};
use nbos_protocol::time::now;
use serde_json::{Value, json};

use crate::client::Kernel;
use crate::drivers::Drivers;
use crate::sample::root;
use crate::wait::{LONG, SHORT, eventually, within};

/// A cell imports large libraries or waits for a GPU, on two processors beside seven others.
const CELL_WITHIN: Duration = Duration::from_secs(900);

/// NB0423 says that a GPU has rested for a minute. The node samples its work, so it may see each end one sample late.
const UNUSED_FOR: Duration = Duration::from_secs(56);

/// The node asks the driver so often whether a GPU has worked in the last second. It can miss a shorter burst of work.
const SAMPLED_EVERY: Duration = Duration::from_secs(2);

/// NB0417 comes when a cell has waited so long for a process to load the session.
const LOADING_FOR: Duration = Duration::from_secs(20);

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

    /// Runs the next cell; false when there is none. The cell must end well, have a lease only if it may use a GPU, and get no false notice.
    pub async fn step(&mut self) -> bool {
        let Some((code, may_use_gpu)) = self.cells.next() else {
            return false;
        };
        let (process, sent) = (self.executor_pid().await, now());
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
        // A slow machine makes two notices true. They pass only if the cell's own times bear them out.
        let mut notices = outcome.stderr();
        let time = |key: &str| Duration::from_micros(outcome.metadata["nbos"][key].as_u64().unwrap_or(0));
        if notices.contains("[NB0423]")
            && self
                .longest_gpu_rest(sent + time("waited_us"))
                .await
                .min(time("held_us"))
                >= UNUSED_FOR
        {
            notices = notices.replacen("[NB0423]", "", 1);
        }
        let silent = outcome.spoke_after.unwrap_or(outcome.replied_after);
        if self.shares_gpus {
            if self.executor_pid().await != process {
                notices = notices.replacen("[NB0417] this cell has other GPUs", "", 1);
            }
            // A cell is told once for each process that it waits for.
            let waits = silent.saturating_sub(time("waited_us")).as_secs() / LOADING_FOR.as_secs();
            notices = notices.replacen("[NB0417]", "", waits as usize);
        }
        assert!(!notices.contains("NB0"), "`{code}`: {notices}");
        self.printed += &outcome.stdout();
        true
    }

    async fn executor_pid(&self) -> Option<u32> {
        let replicas = self.kernel.record().await.replicas;
        replicas.iter().find(|replica| replica.role == "executor")?.pid
    }

    /// The longest time since then in which the driver has seen no lasting work of the executor's process.
    async fn longest_gpu_rest(&self, since: Duration) -> Duration {
        let drivers = Drivers::of_this_process().expect("the stand-in GPUs");
        let until = now();
        let executor = self.executor_pid().await;
        let work = executor.into_iter().flat_map(|pid| drivers.work_of(pid));
        longest_rest(since, work.map(Duration::from_secs_f64), until)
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
            .iter()
            .map(|row| row.leases)
            .sum::<u64>();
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

fn longest_rest(since: Duration, work: impl Iterator<Item = Duration>, until: Duration) -> Duration {
    let mut times: Vec<_> = work.filter(|at| (since..until).contains(at)).collect();
    times.sort();
    let bursts = times.chunk_by(|earlier, later| *later - *earlier < Duration::from_secs(1));
    let seen = bursts.filter(|burst| burst[burst.len() - 1] - burst[0] >= SAMPLED_EVERY);
    let times: Vec<_> = [since]
        .into_iter()
        .chain(seen.flatten().copied())
        .chain([until])
        .collect();
    times
        .windows(2)
        .map(|pair| pair[1].saturating_sub(pair[0]))
        .max()
        .unwrap_or_default()
}

fn results(printed: &str) -> Vec<String> {
    let lines = printed
        .lines()
        .filter(|line| line.starts_with("losses:") || line.starts_with("device of"));
    lines.map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_work_that_a_sample_must_see_ends_a_rest() {
        let rest = |milliseconds: std::ops::RangeInclusive<u64>| {
            let work = milliseconds.step_by(100).map(Duration::from_millis);
            longest_rest(Duration::from_secs(10), work, Duration::from_secs(80)).as_secs()
        };
        assert_eq!(
            [0..=9_000, 40_000..=40_500, 40_000..=43_000, 0..=90_000].map(rest),
            [70, 70, 37, 0]
        );
    }
}
