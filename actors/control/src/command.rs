//! The entries of the control log, and their effects. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;

use nbos_mesh::internal::Extensible;
use nbos_protocol::internal::Specification;
use nbos_protocol::rules::Overrides;
use nbos_protocol::users::Limit;
use nbos_protocol::{KernelId, Level, NodeName};
use serde::{Deserialize, Serialize};

use crate::facts::Fact;
use crate::standing::UserFact;
use crate::{
    ControlState, Duty, Learned, Outcome, PeopleCommand, ScaleCommand, SessionChange, SessionRecord, Step, Why,
};

/// A change of the control state. A new variant or field goes to the end, and [`Self::level`] names its level.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ControlCommand {
    RegisterHost {
        host: NodeName,
        incarnation: u64,
        gpus: u32,
    },
    CreateKernel {
        id: KernelId,
        spec: Extensible<Arc<Specification>>,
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
        spec: Extensible<Arc<Specification>>,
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
        create: Box<Extensible<Self>>,
    },
    /// The kernel's other replicas are lost for good.
    KeepSurvivors {
        kernel: KernelId,
        replicas: BTreeSet<u64>,
    },
    /// The kernel keeps its environment and its resources, and takes all else from `spec`.
    Respecify {
        kernel: KernelId,
        spec: Extensible<Arc<Specification>>,
    },
    /// Several commands take effect in one step, without those that are refused.
    Batch(Vec<Extensible<Self>>),
    /// Replaces the rules, unless another change came first.
    ChangeRules {
        before: Option<Extensible<Overrides>>,
        after: Extensible<Overrides>,
        at_us: u64,
    },
    Record {
        at_us: u64,
        fact: Fact,
    },
}

impl ControlCommand {
    /// The lowest level at which all nodes can read the command.
    pub(crate) fn level(&self) -> Level {
        match self {
            Self::Record {
                fact:
                    Fact::User(_, UserFact::Token(..) | UserFact::Groups(_)) | Fact::Located(..) | Fact::StartFailure(_),
                ..
            } => Level::GAPS,
            Self::Batch(commands) => commands.iter().map(|it| it.0.level()).fold(Level::RULES, Level::max),
            Self::Respecify { .. } | Self::ChangeRules { .. } => Level::RULES,
            _ => Level::FIRST,
        }
    }
}

impl ControlState {
    /// Applies one committed command.
    pub(crate) fn execute(&mut self, command: ControlCommand) -> Outcome {
        use ControlCommand::*;

        let before = self.version;
        self.version = before + 1;
        let outcome = match command {
            RegisterHost {
                host,
                incarnation,
                gpus,
            } => self.register_host(host, incarnation, gpus),
            CreateKernel { id, spec, hosts, at_us } => self.create_kernel(id, spec.0, hosts, at_us),
            DeleteKernel { id } => self.delete_kernel(id),
            BeginMove {
                kernel,
                from,
                to,
                why,
                at_us,
            } => self.begin_move(kernel, from, to, why, at_us),
            AdvanceMove { kernel, replica, step } => self.advance_move(kernel, replica, step),
            SetDuty { host, duty } => self.set_duty(host, duty),
            PutSession { session } => self.put_session(session),
            DeleteSession { id } => self.delete_session(&id),
            Scale(command) => self.scale(command),
            Learn(learned) => self.learn(learned),
            PutDocument { name, text, at_us } => self.put_document(name, text, at_us),
            DeleteDocument { name } => self.delete_document(&name),
            ChangeSession { id, change } => self.change_session(&id, change),
            AddEnvironment { name, text, at_us } => self.add_environment(&name, text, at_us),
            RemoveEnvironment { name } => self.remove_environment(&name),
            CreateForeign { id, spec, host, at_us } => self.create_foreign(id, spec.0, host, at_us),
            Rehome { kernel, from, to } => self.rehome(kernel, from, to),
            People(command) => self.change_people(command),
            CreateWithin { id, limits, create } => match self.one_too_many(id, &limits) {
                Some(refusal) => Outcome::Refused(refusal),
                None => self.execute(create.0),
            },
            KeepSurvivors { kernel, replicas } => self.keep_survivors(kernel, &replicas),
            Respecify { kernel, spec } => self.respecify(kernel, &spec.0),
            Batch(commands) => {
                self.version = before;
                commands.into_iter().for_each(|command| drop(self.execute(command.0)));
                Outcome::Done
            }
            ChangeRules { before, after, at_us } => self.change_rules(before.as_ref(), after, at_us),
            Record { at_us, fact } => self.record(fact, at_us),
        };
        if matches!(outcome, Outcome::Refused(_)) {
            self.version = before;
        }
        debug_assert!(
            self.replicas_on_distinct_hosts(),
            "invariant 1: replicas of a kernel are on distinct hosts"
        );
        outcome
    }
}
