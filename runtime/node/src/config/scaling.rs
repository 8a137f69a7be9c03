//! The tables of `cluster.toml` that place replicas and add hosts.

use std::path::PathBuf;

use serde::Deserialize;

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct SchedulerSection {
    /// The keys besides `hosts`. [`Self::options`] gives all of them.
    #[serde(rename = "*")]
    pub(crate) placement: nbos_scheduler::Options,
    /// Hosts that the scheduler adds when they are needed. They are called `auto-1`, `auto-2` and so on, and have only
    /// the role `host`.
    pub hosts: HostsSection,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct HostsSection {
    /// What starts and stops added hosts.
    pub provider: Provider,
    /// The keys besides `provider`.
    #[serde(rename = "*")]
    pub(crate) options: nbos_scheduler::Hosts,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Provider {
    /// No hosts are added.
    #[default]
    None,
    /// `nbos up` starts nodes on its machine.
    Process,
    /// The leading control node runs the commands `start` and `stop`.
    Command,
    /// Each host is a job, as `[slurm]` says.
    Slurm,
    /// Each host is a pod, as `[kubernetes]` says.
    Kubernetes,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SlurmSection {
    /// The options of `sbatch` for each job, such as its partition, its GPUs and its time limit.
    pub options: Vec<String>,
    /// Lines of shell that run in the job before its node starts, such as `module load cuda`. Default: `""`.
    pub prologue: String,
    /// The `nbos` program on the compute nodes. Default: the path that it has on the control node.
    pub program: Option<PathBuf>,
    /// The file with the secret `mesh` on the compute nodes. Default: the path that it has on the control node.
    pub secret_file: Option<PathBuf>,
    /// The seconds before its time limit at which a job's host is drained. Default: `900`.
    pub drain_before: u16,
}

impl Default for SlurmSection {
    fn default() -> Self {
        Self {
            options: Vec::new(),
            prologue: String::new(),
            program: None,
            secret_file: None,
            drain_before: 900,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct KubernetesSection {
    /// The name of the PodTemplate, in the control nodes' namespace, from which the pods are made. Their containers
    /// get the arguments `auto-N --mesh ADDRESS` after their own. The Helm chart sets this key.
    pub pod_template: Option<String>,
}

impl SchedulerSection {
    /// The provider, if it has a table of its own.
    pub(crate) fn platform(&self) -> Option<Provider> {
        Some(self.hosts.provider).filter(|it| matches!(it, Provider::Slurm | Provider::Kubernetes))
    }

    pub(crate) fn options(&self) -> nbos_scheduler::Options {
        let mut options = self.placement.clone();
        options.hosts = self.hosts.options.clone();
        options.hosts.provider = match self.hosts.provider {
            Provider::None => nbos_scheduler::Provider::None,
            Provider::Process => nbos_scheduler::Provider::Process,
            // The scheduler gets a platform as a plug-in, and treats all plug-ins as it treats commands.
            Provider::Command | Provider::Slurm | Provider::Kubernetes => nbos_scheduler::Provider::Command,
        };
        options
    }
}
