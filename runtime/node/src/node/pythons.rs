//! The Python processes of a host, and their settings.

use std::path::Path;

use nbos_gpu::GpuOptions;
use nbos_python::{Environments, Guard, PoolRefill, PythonOptions, Pythons, WarmPool};
use nbos_scheduler::ControlHandle;
use nbos_supervision::{ChildSpec, SupervisorHandle};

use super::Boot;
use crate::environments::{self, Catalogue};
use crate::python::PythonEnv;

impl Boot<'_> {
    /// The zygote, and the kernels started ahead.
    pub(super) async fn warm(&self, host: &SupervisorHandle, guard: &Guard) -> anyhow::Result<WarmPool> {
        let python = self.python(self.paths.python.clone());
        let (options, policy) = (self.kernels(), self.config.kernel.options.pool);
        let path = format!("{}/warm", host.path());
        let pool = WarmPool::new(python, &options, guard.clone(), self.tree, &path);
        host.add(PoolRefill::child(pool.clone(), policy)).await?;
        Ok(pool)
    }

    /// The Pythons of environments, beside the common one.
    pub(super) async fn pythons(
        &self,
        host: &SupervisorHandle,
        common: &WarmPool,
        control: &ControlHandle,
        guard: &Guard,
    ) -> anyhow::Result<Pythons> {
        let catalogue = Catalogue::new(self.config, control.clone(), self.python(self.paths.python.clone()));
        let path = format!("{}/pythons", host.path());
        let pythons = Pythons::new(
            common.clone(),
            catalogue.recipes(),
            &self.kernels(),
            guard.clone(),
            self.tree,
            &path,
        )
        .with_folders(self.shared_folders(control)?);
        let follow = |(catalogue, pythons)| Catalogue::follow(catalogue, pythons);
        let tidy = |(control, options, pythons, common)| environments::tidy(control, options, pythons, common);
        let to_tidy = (
            control.clone(),
            self.kernels(),
            pythons.clone(),
            self.paths.python.clone(),
        );
        host.add(ChildSpec::task_with(
            "environments",
            (catalogue, pythons.clone()),
            follow,
        ))
        .await?;
        host.add(ChildSpec::task_with("environments-tidy", to_tidy, tidy))
            .await?;
        Ok(pythons)
    }

    fn python(&self, env: PythonEnv) -> PythonOptions {
        PythonOptions {
            interpreter: env.interpreter,
            shim_path: env.shim_path,
            socket_dir: self.sockets.to_owned(),
            hash_seed: self.secrets.mesh.hash_seed(),
        }
    }

    pub(super) fn kernels(&self) -> nbos_python::Options {
        // Other machines cannot reach a node on this machine's loopback: all nodes are here, and see the same files.
        let is_apart = !self.table.mesh.local.ip().is_loopback();
        let takes_files = self.config.kernel.options.take_files.unwrap_or(is_apart);
        let notebooks = self.config.gateway.options.notebooks.clone();
        let mut options = nbos_python::Options {
            host: self.table.name.clone(),
            state: self.paths.state().to_owned(),
            notebooks: notebooks.unwrap_or_else(|| ".".into()),
            store_has_credentials: self.config.objects.options.s3.is_some(),
            projects: takes_files.then(|| self.paths.projects()),
            environments: Some(Environments {
                below: self.paths.state().join("environments"),
                // Also where the projects themselves are on a disk that all hosts mount: the state directory seldom is.
                travel: is_apart || takes_files,
            }),
            ..self.config.kernel.options.clone()
        };
        let has_real_gpus = match &self.plugins.gpus {
            Some(devices) => devices.iter().any(|it| it.description().device.path.is_none()),
            None => self.table.gpus == Some(GpuOptions::Nvml),
        };
        if has_real_gpus {
            // Only the cells that have leased GPUs see some.
            options.env.entry("CUDA_VISIBLE_DEVICES".to_owned()).or_default();
        }
        options
    }

    /// The environment of the cluster's own Python.
    pub(super) fn prefix(&self) -> Option<&Path> {
        self.paths.python.interpreter.parent()?.parent()
    }
}
