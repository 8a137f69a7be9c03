//! The course of the doctor: the idle GPUs, plain Python on them, and then the checks on a temporary node.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, ensure};
use nbos_gpu::internal::{IdleGpu, Survey};
use nbos_gpu::memory::Memory;
use nbos_node::internal::{ClusterPlan, Config};
use serde::Deserialize;
use tokio::time::timeout;

use super::checks::CHECKS;
use super::report::{Report, Verdict};
use super::sessions::{Sessions, TRAINER, answer};
use crate::config::{ONE_MACHINE, Ports, Source};
use crate::program::program;
use crate::python::PythonEnv;
use crate::secrets::Secrets;
use crate::state_dir::StateDir;
use crate::stop::Stop;
use crate::up::Cluster;

/// A move needs two GPUs. The others stay free.
const MOST_GPUS: usize = 2;
/// A copy of this size takes a tenth of a second on a fast bus, so fixed costs do not hide its rate.
const USUAL_BYTES: u64 = 2 << 30;
const PLAIN: &str = "plain Python";

pub(crate) struct Trial {
    pub(crate) state: StateDir,
    /// The working directory of the kernels. Files in it start and end their steps.
    pub(crate) work: PathBuf,
    pub(crate) python: PythonEnv,
    pub(crate) gpus: Vec<IdleGpu>,
    /// The size of the tensors that move.
    pub(crate) mib: u64,
    /// The time limit of one check.
    pub(crate) within: Duration,
    pub(crate) suspends: bool,
    pub(crate) inherited: BTreeMap<String, String>,
}

/// The results of a Python process without nbos.
#[derive(Deserialize)]
pub(super) struct Plain {
    versions: String,
    pub(super) losses: Vec<String>,
    /// GB/s with page-locked memory.
    pub(super) to_gpu: f64,
    pub(super) to_host: f64,
}

/// The GPUs that the doctor may use. Without any, the report is complete.
pub(crate) async fn idle_gpus(report: &mut Report, within: Duration) -> Vec<IdleGpu> {
    let Ok(Ok(mut survey)) = timeout(within, tokio::task::spawn_blocking(Survey::of_machine)).await else {
        report.add("GPUs", Verdict::Failed("NVIDIA's driver does not answer".to_owned()));
        report.skip_rest("needs an idle GPU");
        return Vec::new();
    };
    survey.idle.truncate(MOST_GPUS);
    let mut parts: Vec<String> = survey.faults.iter().map(ToString::to_string).collect();
    for gpu in survey.idle.iter().map(|it| &it.description) {
        parts.push(format!("using GPU {}, {}", gpu.device.index, gpu.name));
    }
    parts.extend(survey.taken);
    parts.extend(survey.driver.map(|version| format!("driver {version}")));
    let verdict = match parts.join("; ") {
        text if text.is_empty() => Verdict::Skipped("this machine has no NVIDIA GPU, or no driver for it".to_owned()),
        text if !survey.faults.is_empty() => Verdict::Failed(text),
        text if survey.idle.is_empty() => Verdict::Skipped(text),
        text => Verdict::Passed(text),
    };
    report.add("GPUs", verdict);
    if survey.idle.is_empty() {
        report.skip_rest("needs an idle GPU");
    }
    survey.idle
}

impl Trial {
    /// The host holds several copies during a move, and others may need its memory.
    pub(crate) fn usual_mib(gpus: &[IdleGpu]) -> u64 {
        let shares = gpus.iter().map(|gpu| gpu.description.memory_total / 4);
        shares.fold(USUAL_BYTES.min(Memory::of_host().available / 8), u64::min) >> 20
    }

    pub(crate) async fn run(&self, report: &mut Report) -> anyhow::Result<()> {
        fs::create_dir(&self.work)?;
        let (_handle, stop) = Stop::on_signals()?;
        let mut cluster = None;
        tokio::select! {
            ended = self.check_all(report, &mut cluster) => {
                if let Err(error) = ended {
                    report.add("node", error.into());
                }
            }
            () = stop.wait() => report.add("doctor", Verdict::Failed("interrupted".to_owned())),
        }
        report.skip_rest("not tried after that failure");
        if let Some(cluster) = cluster {
            let log = self
                .state
                .node_dir("h1")
                .ok()
                .and_then(|dir| fs::read(dir.join("node.log")).ok());
            report.attach(&String::from_utf8_lossy(&log.unwrap_or_default()));
            cluster.stop().await;
        }
        Ok(())
    }

    /// The caller keeps the cluster, so that it is stopped in order after an interrupt.
    async fn check_all(&self, report: &mut Report, cluster: &mut Option<Cluster>) -> anyhow::Result<()> {
        let Some(plain) = self.check_plain(report).await else {
            return Ok(());
        };
        let cluster = cluster.insert(self.start_node(report)?);
        cluster.ready().await?;
        let sessions = self.in_time(Sessions::start(self, cluster.client(), plain)).await??;
        for (number, (name, check)) in CHECKS.iter().enumerate() {
            let ended = self.in_time(check(&sessions)).await;
            // A cell that hangs holds up all later ones, and a kernel that sees other GPUs could disturb their users.
            let is_last = ended.as_ref().map_or(true, |it| number == 0 && it.is_err());
            report.add(name, ended.flatten().unwrap_or_else(Verdict::from));
            if is_last {
                break;
            }
            sessions.end_steps()?;
        }
        Ok(())
    }

    async fn check_plain(&self, report: &mut Report) -> Option<Plain> {
        match self.run_plain().await {
            Ok(Some(plain)) => {
                report.add(PLAIN, Verdict::Passed(plain.versions.clone()));
                return Some(plain);
            }
            Ok(None) => {
                let why = format!(
                    "{} has no torch for CUDA: name another one with --python",
                    self.python.interpreter.display()
                );
                report.add(PLAIN, Verdict::Skipped(why));
                report.skip_rest("needs torch");
            }
            Err(error) => report.add(PLAIN, error.into()),
        }
        None
    }

    async fn run_plain(&self) -> anyhow::Result<Option<Plain>> {
        let mut python = tokio::process::Command::new(&self.python.interpreter);
        python.args([
            "-c",
            &format!("{TRAINER}\nimport json; print(json.dumps(plain({})))", self.mib),
        ]);
        python.env_clear().envs(self.environment()).current_dir(&self.work);
        // Ctrl-C is to reach the doctor alone.
        python.stdin(Stdio::null()).process_group(0).kill_on_drop(true);
        let ran = self.in_time(python.output()).await??;
        let said = String::from_utf8_lossy(&ran.stderr);
        let error = said
            .lines()
            .rfind(|line| line.contains("Error: "))
            .map_or_else(|| ran.status.to_string(), str::to_owned);
        ensure!(ran.status.success(), "torch fails without nbos: {error}\n{said}");
        answer(&String::from_utf8_lossy(&ran.stdout))
    }

    fn start_node(&self, report: &mut Report) -> anyhow::Result<Cluster> {
        let release = if self.suspends { "checkpoint" } else { "auto" };
        let work = serde_json::to_string(&self.work)?;
        let tables = format!(
            "[gateway]\nlab = false\nnotebooks = {work}\n[kernel]\nworking_dir = {work}\n[gpu]\nrelease = \"{release}\"\n"
        );
        let file = self.state.layout_file();
        fs::write(&file, ONE_MACHINE.to_owned() + &tables)?;
        let secrets = Secrets::open(&self.state, None)?;
        report.hide(secrets.token.expose());
        report.hide(secrets.mesh.expose());
        let plan = ClusterPlan {
            state: self.state.clone(),
            lock: self.state.lock_up()?,
            config: Config::load(&Source::File(file), &BTreeMap::new(), Ports::Free)?,
            secrets,
            python: self.python.clone(),
            program: program()?,
        };
        Ok(plan.start_in(Some(&self.environment()))?)
    }

    /// The settings of another cluster must not reach the temporary node, which would then use that cluster's stores.
    fn environment(&self) -> BTreeMap<String, String> {
        let mut variables = self.inherited.clone();
        variables.retain(|name, _| !name.starts_with("NBOS_") || name == "NBOS_LOG" || name == "NBOS_SCANNER");
        let uuids: Vec<&str> = self
            .gpus
            .iter()
            .map(|gpu| gpu.description.device.uuid.as_str())
            .collect();
        variables.insert("CUDA_VISIBLE_DEVICES".to_owned(), uuids.join(","));
        // cuBLAS gives the same bits in each run only with a fixed workspace.
        variables.insert("CUBLAS_WORKSPACE_CONFIG".to_owned(), ":4096:8".to_owned());
        variables
    }

    async fn in_time<T>(&self, work: impl Future<Output = T>) -> anyhow::Result<T> {
        let ended = timeout(self.within, work).await.ok();
        ended.with_context(|| format!("no result after {} s; --timeout allows more", self.within.as_secs()))
    }
}
