//! Splits the working configuration into the two released structs, and joins them again.

use super::{
    CellSettings, ClusterConfig, ClusterSettings, ClusterTable, GatewaySettings, KernelSettings, KubernetesSettings,
    NodeSettings, NodeTable, PythonTable, Settings, SlurmSettings, UpgradeSettings,
};
use crate::config::{Config, NodeSection, Provider};

impl ClusterConfig {
    pub(super) fn of(config: Config) -> Self {
        let node = |node: NodeSection| NodeTable {
            name: node.name,
            roles: node.roles,
            mesh: node.mesh.local,
            gateway: node.gateway,
            gpus: node.gpus,
        };
        Self {
            cluster: ClusterTable {
                name: config.cluster.name,
                replicas: config.cluster.replicas,
            },
            nodes: config.nodes.into_iter().map(node).collect(),
            python: PythonTable {
                interpreter: config.python.interpreter,
                packages: config.python.packages,
            },
            environments: config
                .environments
                .into_iter()
                .map(|(name, it)| (name, it.options))
                .collect(),
            scheduler: config.scheduler.options(),
            kernel: config.kernel.options,
            gpu: config.gpu.options,
            objects: config.objects.options,
            mesh: config.mesh.options,
            gateway: config.gateway.options,
            users: config.users.options,
            prices: config.prices.options,
            audit: config.audit.options,
            idle: config.idle.options,
        }
    }

    /// The working configuration, for a function that reads none of the [`Settings`].
    pub(super) fn alone(&self) -> Config {
        self.with(&Settings::default())
    }

    /// The working configuration. Keys that neither struct has come from the file, so a new key needs no line here.
    pub(super) fn with(&self, settings: &Settings) -> Config {
        let mut config = Config::parse(&settings.text).unwrap_or_default();
        self.clone().write_into(&mut config);
        settings.clone().write_into(&mut config);
        config
    }

    fn write_into(self, config: &mut Config) {
        let nodes = self.nodes.into_iter().map(|table| {
            let mut node = config.node(&table.name).cloned().unwrap_or_default();
            (node.name, node.roles, node.gpus) = (table.name, table.roles, table.gpus);
            (node.mesh, node.gateway) = (table.mesh.into(), table.gateway);
            node
        });
        config.nodes = nodes.collect();
        config
            .environments
            .retain(|name, _| self.environments.contains_key(name));
        for (name, table) in self.environments {
            config.environments.entry(name).or_default().options = table;
        }

        let scheduler = &mut config.scheduler;
        scheduler.placement = self.scheduler;
        let hosts = &mut scheduler.hosts;
        hosts.options = std::mem::take(&mut scheduler.placement.hosts);
        hosts.provider = match std::mem::replace(&mut hosts.options.provider, nbos_scheduler::Provider::None) {
            nbos_scheduler::Provider::None => Provider::None,
            nbos_scheduler::Provider::Process => Provider::Process,
            nbos_scheduler::Provider::Command => Provider::Command,
        };

        config.cluster.name = self.cluster.name;
        config.cluster.replicas = self.cluster.replicas;
        config.python.interpreter = self.python.interpreter;
        config.python.packages = self.python.packages;
        config.kernel.options = self.kernel;
        config.gpu.options = self.gpu;
        config.objects.options = self.objects;
        config.mesh.options = self.mesh;
        config.gateway.options = self.gateway;
        config.users.options = self.users;
        config.prices.options = self.prices;
        config.audit.options = self.audit;
        config.idle.options = self.idle;
    }
}

impl Settings {
    pub(super) fn of(config: Config) -> Self {
        let node = |node: NodeSection| NodeSettings {
            listen: node.listen,
            joined: node.joined,
            name: node.name,
            named: node.mesh.named,
        };
        let environments = config.environments.into_iter();
        Self {
            cluster: ClusterSettings {
                witnesses: config.cluster.witnesses,
            },
            kernel: KernelSettings {
                gpus: config.kernel.gpus,
            },
            cells: CellSettings {
                patience: config.cells.patience,
                stop_grace: config.cells.stop_grace,
                drain_grace: config.cells.drain_grace,
                durable: config.cells.durable,
            },
            upgrade: UpgradeSettings {
                hold_level: config.upgrade.hold_level,
            },
            gateway: GatewaySettings {
                base_url: config.gateway.base_url,
                allow_hidden: config.gateway.allow_hidden,
                confine_servers: config.gateway.confine_servers,
                user_terminals: config.gateway.user_terminals,
            },
            slurm: SlurmSettings {
                options: config.slurm.options,
                prologue: config.slurm.prologue,
                program: config.slurm.program,
                secret_file: config.slurm.secret_file,
                drain_before: config.slurm.drain_before,
            },
            kubernetes: KubernetesSettings {
                pod_template: config.kubernetes.pod_template,
            },
            environments: environments
                .map(|(name, it)| (name, KernelSettings { gpus: it.gpus }))
                .collect(),
            history: config.history.options,
            login: config.login,
            platform: config.scheduler.platform(),
            nodes: config.nodes.into_iter().map(node).collect(),
            text: config.text,
        }
    }

    fn write_into(self, config: &mut Config) {
        // A program cannot name the node of settings that it has made itself, and their `joined` counts all the same.
        let has_joined = self.nodes.iter().any(|it| it.joined && config.node(&it.name).is_none());
        for node in &mut config.nodes {
            let own = self.nodes.iter().find(|it| it.name == node.name);
            let own = own.cloned().unwrap_or_default();
            (node.listen, node.joined, node.mesh.named) = (own.listen, own.joined || has_joined, own.named);
        }
        for (name, environment) in &mut config.environments {
            environment.gpus = self.environments.get(name).and_then(|it| it.gpus);
        }
        if let Some(platform) = self.platform {
            config.scheduler.hosts.provider = platform;
        }
        config.history.options = self.history;
        config.login = self.login;
        config.cluster.witnesses = self.cluster.witnesses;
        config.kernel.gpus = self.kernel.gpus;
        config.cells.patience = self.cells.patience;
        config.cells.stop_grace = self.cells.stop_grace;
        config.cells.drain_grace = self.cells.drain_grace;
        config.cells.durable = self.cells.durable;
        config.upgrade.hold_level = self.upgrade.hold_level;
        config.gateway.base_url = self.gateway.base_url;
        config.gateway.allow_hidden = self.gateway.allow_hidden;
        config.gateway.confine_servers = self.gateway.confine_servers;
        config.gateway.user_terminals = self.gateway.user_terminals;
        config.slurm.options = self.slurm.options;
        config.slurm.prologue = self.slurm.prologue;
        config.slurm.program = self.slurm.program;
        config.slurm.secret_file = self.slurm.secret_file;
        config.slurm.drain_before = self.slurm.drain_before;
        config.kubernetes.pod_template = self.kubernetes.pod_template;
    }
}
