//! What an application gives to a group.

use bytes::Bytes;

/// A deterministic state machine: the same commands in the same order give the same state and answers everywhere.
///
/// It lives in memory. After a restart it is restored from the last snapshot and the commands behind it are applied
/// again, so `apply` must have no effect outside of `self`.
pub trait StateMachine: Send + 'static {
    /// Called once for each committed command, in log order. Must not block: the group waits.
    fn apply(&mut self, index: u64, command: &[u8]) -> Bytes;

    /// As [`Self::apply`], for a machine that can meet a command that it cannot read. The group calls only this one.
    ///
    /// # Errors
    /// When the command cannot be read. The replica stops (`NB0317`), because without the command it would differ from the others.
    fn try_apply(&mut self, index: u64, command: &[u8]) -> Result<Bytes, String> {
        Ok(self.apply(index, command))
    }

    /// The whole state. Called between two commands, on a thread that may block.
    fn snapshot(&self) -> Bytes;

    /// Replaces the state by one that `snapshot` made, here or on another replica.
    fn restore(&mut self, snapshot: &[u8]) -> Result<(), String>;
}
