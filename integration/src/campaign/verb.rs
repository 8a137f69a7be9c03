//! The things that a user does in a campaign.

use super::model::Burden;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verb {
    /// One to five cells are sent together.
    Cells,
    Look,
    /// An undo of one to three cells, and sometimes a redo.
    Undo,
    /// A restart, which is mostly undone.
    Restart,
    /// `%nbos durable later`, and sometimes `now`.
    Durable,
    Fork,
    /// A backup, from which the session is restored at the end of the round.
    Backup,
    /// A pause in which the session is about to fall asleep, or does.
    Rest,
    /// A file goes in three pieces through any gateways.
    Upload,
    RenameFile,
    /// The session's folder is renamed at the end of the round.
    RenameFolder,
    /// Some cells are interrupted, at any moment or during their capture.
    Interrupt,
    /// Some cells are loops with save points.
    Train,
    /// Some captures are short of memory.
    Starve,
}

impl Verb {
    pub(super) const ALL: [Self; 14] = [
        Self::Cells,
        Self::Look,
        Self::Undo,
        Self::Restart,
        Self::Durable,
        Self::Fork,
        Self::Backup,
        Self::Rest,
        Self::Upload,
        Self::RenameFile,
        Self::RenameFolder,
        Self::Interrupt,
        Self::Train,
        Self::Starve,
    ];

    /// The verb's lots in a draw. A verb without any changes the cells of other verbs.
    pub(super) fn lots(self) -> usize {
        match self {
            Self::Cells => 14,
            Self::Undo => 6,
            Self::Look | Self::Durable | Self::Fork => 3,
            Self::Upload => 2,
            Self::Restart | Self::Backup | Self::Rest | Self::RenameFile | Self::RenameFolder => 1,
            Self::Interrupt | Self::Train | Self::Starve => 0,
        }
    }

    /// The model cannot say where a generator stands after an interrupt, or when its session has gone back.
    pub(super) fn suits(self, burden: Burden) -> bool {
        burden != Burden::Pins || !matches!(self, Self::Undo | Self::Restart | Self::Durable | Self::Interrupt)
    }
}
