//! The released commands, and their conversions from and to a [`ControlCommand`].

use std::collections::BTreeSet;
use std::sync::Arc;

use nbos_mesh::internal::Extensible;
use nbos_protocol::internal::Specification;
use nbos_protocol::users::Limit;
use nbos_protocol::{KernelId, KernelSpec, NodeName};
use serde::{Deserialize, Serialize};

use crate::command::ControlCommand;
use crate::{Duty, Learned, PeopleCommand, ScaleCommand, SessionChange, SessionRecord, Step, Why};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    RegisterHost {
        host: NodeName,
        incarnation: u64,
        gpus: u32,
    },
    CreateKernel {
        id: KernelId,
        spec: KernelSpec,
        hosts: Vec<NodeName>,
        at_us: u64,
    },
    DeleteKernel {
        id: KernelId,
    },
    /// A replica is to live on another host, under a fresh id.
    BeginMove {
        kernel: KernelId,
        from: u64,
        to: NodeName,
        why: Why,
        at_us: u64,
    },
    /// `replica` is the new one's id.
    AdvanceMove {
        kernel: KernelId,
        replica: u64,
        step: Step,
    },
    SetDuty {
        host: NodeName,
        duty: Duty,
    },
    PutSession {
        session: SessionRecord,
    },
    DeleteSession {
        id: String,
    },
    /// Orders, starts and ends hosts.
    Scale(ScaleCommand),
    /// Of kernels that are gone meanwhile, nothing is kept.
    Learn(Learned),
    /// Keeps a text for a front end's users.
    PutDocument {
        name: String,
        text: Arc<str>,
        at_us: u64,
    },
    DeleteDocument {
        name: String,
    },
    ChangeSession {
        id: String,
        change: SessionChange,
    },
    /// A kernelspec with a Python of its own; `text` says in JSON what that is made from.
    AddEnvironment {
        name: String,
        text: Arc<str>,
        at_us: u64,
    },
    RemoveEnvironment {
        name: String,
    },
    /// A kernel in another language, which is not replicated.
    CreateForeign {
        id: KernelId,
        spec: KernelSpec,
        host: NodeName,
        at_us: u64,
    },
    /// Its host is lost: it begins anew on another one.
    Rehome {
        kernel: KernelId,
        from: u64,
        to: NodeName,
    },
    /// Tokens, shares, and sessions that have an owner.
    People(PeopleCommand),
    /// Creates the kernel `id` unless it would be one too many.
    CreateWithin {
        id: KernelId,
        limits: Vec<Limit>,
        create: Box<Command>,
    },
}

/// All changes that one rename causes. Applying them twice does no harm.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Relocation {
    /// Kernels with their new directories and variables. The other fields of a spec do not count.
    pub kernels: Vec<(KernelId, KernelSpec)>,
    /// Changes of sessions and documents.
    pub commands: Vec<Command>,
}

/// Replaces the JSON of the rules, unless another change came first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetRules {
    pub(super) before: Option<Arc<str>>,
    pub(super) after: Arc<str>,
    pub(super) at_us: u64,
}

/// The replicas that are the only voters of a kernel's group now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survivors {
    pub(super) kernel: KernelId,
    pub(super) replicas: BTreeSet<u64>,
}

/// Converts the variants that both enums have alike. The caller gives the arms of the others.
macro_rules! convert {
    ($command:expr, $from:ident => $to:ident, $($others:tt)*) => {
        convert!(@ $command, $from, $to, [
            RegisterHost { host, incarnation, gpus }
            DeleteKernel { id }
            BeginMove { kernel, from, to, why, at_us }
            AdvanceMove { kernel, replica, step }
            SetDuty { host, duty }
            PutSession { session }
            DeleteSession { id }
            Scale(command)
            Learn(learned)
            PutDocument { name, text, at_us }
            DeleteDocument { name }
            ChangeSession { id, change }
            AddEnvironment { name, text, at_us }
            RemoveEnvironment { name }
            Rehome { kernel, from, to }
            People(command)
        ] $($others)*)
    };
    (@ $command:expr, $from:ident, $to:ident, [$($variant:ident $fields:tt)*] $($others:tt)*) => {
        match $command {
            $($from::$variant $fields => $to::$variant $fields,)*
            $($others)*
        }
    };
}

impl Command {
    pub(super) fn working(self) -> ControlCommand {
        convert! { self, Command => ControlCommand,
            Self::CreateKernel { id, spec, hosts, at_us } => {
                ControlCommand::CreateKernel { id, spec: typed(&spec), hosts, at_us }
            }
            Self::CreateForeign { id, spec, host, at_us } => {
                ControlCommand::CreateForeign { id, spec: typed(&spec), host, at_us }
            }
            Self::CreateWithin { id, limits, create } => {
                ControlCommand::CreateWithin { id, limits, create: Box::new(Extensible(create.working())) }
            }
        }
    }

    /// None where no released command has the same effect.
    pub(super) fn of(command: &ControlCommand) -> Option<Self> {
        Some(convert! { command.clone(), ControlCommand => Command,
            ControlCommand::CreateKernel { id, spec, hosts, at_us } => {
                Self::CreateKernel { id, spec: (&*spec.0).into(), hosts, at_us }
            }
            ControlCommand::CreateForeign { id, spec, host, at_us } => {
                Self::CreateForeign { id, spec: (&*spec.0).into(), host, at_us }
            }
            ControlCommand::CreateWithin { id, limits, create } => {
                Self::CreateWithin { id, limits, create: Box::new(Self::of(&create.0)?) }
            }
            ControlCommand::Record { at_us, fact } => match fact.document()? {
                (name, Some(text)) => Self::PutDocument { name, text: text.into(), at_us },
                (name, None) => Self::DeleteDocument { name },
            },
            _ => return None,
        })
    }
}

impl Relocation {
    pub(super) fn working(self) -> impl Iterator<Item = ControlCommand> {
        let kernels = self
            .kernels
            .into_iter()
            .map(|(kernel, spec)| ControlCommand::Respecify {
                kernel,
                spec: typed(&spec),
            });
        self.commands.into_iter().map(Command::working).chain(kernels)
    }

    pub(super) fn batch(self) -> ControlCommand {
        ControlCommand::Batch(self.working().map(Extensible).collect())
    }

    pub(super) fn with(mut self, command: &ControlCommand) -> Option<Self> {
        match command {
            ControlCommand::Batch(all) => return all.iter().try_fold(self, |sum, it| sum.with(&it.0)),
            ControlCommand::Respecify { kernel, spec } => self.kernels.push((*kernel, (&*spec.0).into())),
            other => self.commands.push(Command::of(other)?),
        }
        Some(self)
    }
}

pub(super) fn typed(spec: &KernelSpec) -> Extensible<Arc<Specification>> {
    Extensible(Arc::new(spec.into()))
}
