//! Hosts that stay away for long.

use std::sync::Arc;

use nbos_protocol::internal::KernelReply;

use super::{HOSTS, World};
use crate::state::Command;

impl World {
    /// Where most hosts are down, they stay so for longer than gateways and replicas wait. What no replica takes is given up.
    pub(super) fn majority_stays_away(&mut self) {
        let reachable: Vec<usize> = (0..HOSTS.len()).filter(|node| self.is_reachable(*node)).collect();
        let ([node], None) = (&reachable[..], &self.cut) else {
            return;
        };
        let node = *node;
        for id in self.pending.clone() {
            self.submit(node, &id);
        }
        for _ in 0..20 {
            self.pass(3_500_000);
            self.tick(node);
        }
        for id in self.pending.clone() {
            if !self.has_begun(&id) && matches!(self.submit(node, &id), Some(KernelReply::Busy)) {
                self.pending.retain(|pending| *pending != id);
                self.replies.insert(id, "error".to_owned());
                self.counts.note("no replica took a cell", true);
            }
        }
    }

    /// The log has this cell.
    pub(super) fn has_begun(&self, id: &str) -> bool {
        let begins = |command: &Arc<Command>| matches!(&**command, Command::CellStarted(cell) if cell.msg_id == id);
        self.log.iter().any(|(_, command)| begins(command))
    }
}
