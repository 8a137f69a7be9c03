//! The requests of gateways, which take this kernel for a replica like any other.

use bytes::Bytes;
use nbos_mesh::Delivery;
use nbos_mesh::internal::Caller;
use nbos_protocol::internal::{ErrorCode, KernelReply, KernelRequest};
use nbos_protocol::time::now_us;
use nbos_protocol::{CellSeq, Channel, ExecutionState, HeaderFields, JupyterMessage, Origin, ReplicaInfo, Role};
use nbos_python::internal::ProcessHandle;
use serde_json::json;

use super::{Identity, State};
use crate::cells::Asked;
use crate::specs::installed;

/// Messages for a process that is not up yet.
const MAX_BACKLOG: usize = 256;

impl State {
    pub(super) fn deliver(&mut self, delivery: Delivery) {
        let Some((request, caller)) = Caller::of(delivery) else {
            return;
        };
        let reply = match request {
            KernelRequest::Submit {
                origin,
                channel,
                fields,
                message,
            } => self.submit(&origin, channel, &fields, message),
            KernelRequest::Subscribe {
                gateway,
                listeners,
                seen,
            } => {
                let connections = u32::try_from(listeners.len()).unwrap_or(u32::MAX);
                self.outbox.subscribe(now_us(), &gateway, Some(connections), seen);
                for listener in listeners.iter().filter(|listener| listener.is_new) {
                    self.tell_again(listener.connection, &gateway);
                }
                KernelReply::Subscribed {
                    epoch: self.outbox.epoch(),
                    status: self.state(),
                }
            }
            KernelRequest::Unsubscribe { gateway } => {
                self.outbox.unsubscribe(&gateway);
                KernelReply::Done
            }
            KernelRequest::Interrupt => {
                self.interrupt();
                KernelReply::Done
            }
            KernelRequest::Restart => {
                self.restarting.push(caller);
                return self.restart();
            }
            KernelRequest::Info => KernelReply::Info(Box::new(self.info())),
            KernelRequest::Place => KernelReply::Place(None),
            // A foreign kernel keeps no outputs for notebooks without an open page.
            KernelRequest::Cells { .. } => KernelReply::Cells(Vec::new()),
            _ => KernelReply::Refused(ErrorCode::NotReplicated.error(format!(
                "kernel {} is one process on this host: it cannot move",
                self.arguments.identity.kernel
            ))),
        };
        caller.answer(reply);
    }

    fn submit(
        &mut self,
        origin: &Origin,
        channel: Channel,
        fields: &HeaderFields,
        message: JupyterMessage,
    ) -> KernelReply {
        // A gateway that submits a cell wants its outputs, from the first one on.
        self.outbox.subscribe(now_us(), &origin.gateway, None, None);
        self.last_activity = now_us();
        if self.process.is_none() {
            self.start();
        }
        let is_up = !matches!(self.status, ExecutionState::Starting | ExecutionState::Dead);
        if !is_up && self.backlog.len() >= MAX_BACKLOG {
            return KernelReply::Busy;
        }
        if fields.msg_type == "execute_request" {
            match self.cells.ask(&fields.msg_id, origin, &message.header) {
                Asked::New => {}
                Asked::Open => return KernelReply::Accepted,
                Asked::Full => return KernelReply::Busy,
                Asked::Answered(reply) => {
                    self.reply(Channel::Shell, *reply);
                    return KernelReply::Accepted;
                }
            }
        } else {
            self.cells.remember(&fields.msg_id, origin.clone());
        }
        match &self.process {
            Some(process) if is_up => {
                if !process.send(channel, message) {
                    tracing::warn!("a kernel's process does not take messages, ending it");
                    self.ended("it did not take messages any more");
                }
            }
            Some(_) => self.backlog.push_back((channel, message)),
            // The process could not be started, so the cell is told why.
            None => self.fail_cells(),
        }
        KernelReply::Accepted
    }

    pub(super) fn interrupt(&mut self) {
        let Some(process) = &self.process else { return };
        let by_message = installed(self.arguments.services.prefix.as_deref())
            .get(&self.arguments.identity.spec.name)
            .is_some_and(|kernel| kernel.by_message);
        if by_message {
            let header = self.header("interrupt_request");
            let message = JupyterMessage::build(&header, Bytes::from_static(b"{}"), &json!({}));
            if self
                .process
                .as_ref()
                .is_some_and(|process| process.send(Channel::Control, message))
            {
                return;
            }
            tracing::warn!("a kernel's process does not take an interrupt");
        } else {
            process.interrupt();
        }
    }

    /// Kernels call themselves idle after each small question, also while a cell runs.
    fn state(&self) -> ExecutionState {
        match self.status {
            ExecutionState::Idle if self.cells.has_open() => ExecutionState::Busy,
            status => status,
        }
    }

    pub(super) fn info(&self) -> ReplicaInfo {
        let Identity { kernel, replica, .. } = self.arguments.identity;
        let host = self.arguments.services.host.mesh.local().clone();
        ReplicaInfo {
            kernel,
            replica,
            role: Role::Executor,
            pid: self.process.as_ref().and_then(ProcessHandle::pid),
            applied: CellSeq(self.finished),
            cells: CellSeq(self.finished),
            epoch: self.outbox.epoch(),
            executor: Some(host.clone()),
            host,
            state: self.state(),
            last_activity_us: self.last_activity,
            // The node does not know the background work of such a kernel, so the kernel never counts as idle.
            idle_since_us: None,
            asleep: false,
            connections: self.outbox.connections(),
            execution_count: self.execution_count,
            pinned: Vec::new(),
            work: None,
            gpus: self.gpus,
            awaited: None,
            replicating: None,
            retired: false,
            log: 0,
            lacks: 0,
        }
    }
}
