//! The records that say what a state lacks, and `GapsTold`: who has heard of it.
//!
//! [`Behind`], [`Stale`] and the [`Gaps`] that an image or a checkout has brought are groups of the state, so they go into its points. When
//! the session goes on from such a state, they become an [`Untold`], which stays until all whom it concerns have heard.

use nbos_protocol::internal::{Gaps, Unfinished};
use nbos_protocol::{CellSeq, Epoch, JupyterMessage, Version};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Applied, Behind, KernelState, Record, SavePoint};

/// Lists of clients and of losses forget their oldest beyond this length.
const MOST: usize = 32;

/// Characters of a Jupyter session's id that tell clients apart.
const SESSION_ID: usize = 64;

/// The sender of a cell. A page's extensions share its Jupyter session, but the user does not see the replies to their unnumbered
/// requests. So the extensions count as another client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Asker {
    pub session: String,
    pub is_numbered: bool,
}

/// The variables whose capture has failed for a reason that passes. `nbos_kernel/internal/groups/stale.py` writes and deletes the record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Stale {
    pub variables: std::collections::BTreeMap<String, u64>,
    /// The executor adds the clients that have run cells since.
    pub authors: Vec<Asker>,
}

/// The variables whose copies have yet to be tried in another process. `nbos_kernel/internal/audit/ledger.py` writes the record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Unchecked {
    pub variables: Vec<String>,
}

/// The executor owes this notice to the clients whose work is missing, and to the first client that sends a numbered cell.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Notice {
    pub gaps: Gaps,
    /// This session itself has gone back, so cells that were written for the state before that must not run.
    pub stops: bool,
    /// The time at which the session went on, in Unix microseconds.
    pub at: u64,
    authors: Vec<Asker>,
    told: Vec<Asker>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Untold {
    pub notices: Vec<Notice>,
}

/// The records of the state whose changes no process will bring any more. Only the executor knows which these are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Losses {
    /// [`Behind`], by its cell.
    pub behind: Option<CellSeq>,
    /// [`Stale`] and [`Gaps`], each by the version that has brought it.
    pub stale: Option<Version>,
    pub brought: Option<Version>,
}

/// From [`Level::GAPS`](nbos_protocol::Level::GAPS) on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GapsTold {
    pub epoch: Epoch,
    pub losses: Losses,
    /// None for a silent request, whose outputs no person sees.
    pub to: Option<Asker>,
    pub at: u64,
}

impl Record for Gaps {
    const KEY: &'static str = Self::KEY;
}

impl Record for Stale {
    const KEY: &'static str = "@stale";
}

impl Record for Unchecked {
    const KEY: &'static str = "@check.waiting";
}

impl Record for Untold {
    const KEY: &'static str = "@untold";
}

impl Asker {
    /// None for a silent request.
    pub(crate) fn of(request: &JupyterMessage) -> Option<Self> {
        let content: Value = serde_json::from_slice(&request.content).unwrap_or_default();
        let session = request.header_fields().unwrap_or_default().session;
        (content["silent"] != true).then(|| Self {
            is_numbered: content["store_history"] != false,
            ..Self::notebook(&session)
        })
    }

    pub(crate) fn notebook(session: &str) -> Self {
        Self {
            session: session.chars().take(SESSION_ID).collect(),
            is_numbered: true,
        }
    }

    /// Adds the client to a list, which stays short.
    pub(crate) fn join(self, list: &mut Vec<Self>) {
        if !list.contains(&self) {
            list.push(self);
            list.drain(..list.len().saturating_sub(MOST));
        }
    }
}

impl Notice {
    /// No cell with a number has heard of it.
    pub(crate) fn is_new(&self) -> bool {
        !self.told.iter().any(|told| told.is_numbered)
    }

    pub(crate) fn is_for(&self, asker: &Asker) -> bool {
        let is_first = self.told.is_empty() || asker.is_numbered && self.is_new();
        !self.told.contains(asker) && (is_first || self.authors.contains(asker))
    }

    fn is_open(&self) -> bool {
        self.is_new() || self.authors.iter().any(|author| !self.told.contains(author))
    }
}

impl SavePoint {
    pub(crate) fn unfinished(self) -> Unfinished {
        Unfinished::new(self.place, self.rest.is_some())
    }
}

impl KernelState {
    /// The version that has brought a record.
    pub(crate) fn version_of<R: Record>(&self) -> Option<Version> {
        self.manifest.get(R::KEY).map(|entry| entry.changed)
    }

    /// The notices that the executor owes its clients, if the session goes on with these losses at this time.
    pub(crate) fn notices(&self, losses: Losses, at: u64) -> Vec<Notice> {
        let losses = self.present(losses);
        let mut notice = Notice {
            gaps: losses.brought.and_then(|_| Gaps::of(self)).unwrap_or_default(),
            at,
            ..Notice::default()
        };
        if let Some(stale) = losses.stale.and_then(|_| Stale::of(self)) {
            notice.gaps.stale.extend(stale.variables);
            notice.authors = stale.authors;
        }
        if let Some(behind) = losses.behind.and_then(|_| Behind::of(self)) {
            notice.gaps.cells.push(behind.cells());
            notice.authors.extend(behind.authors);
            notice.stops = true;
        }
        let mut notices = Untold::of(self).unwrap_or_default().notices;
        notices.extend((!notice.gaps.is_empty()).then_some(notice));
        notices
    }

    /// No process holds these records, so the session keeps its version.
    pub(super) fn gaps_told(&mut self, command: &GapsTold) -> Applied {
        if command.epoch != self.epoch {
            return Applied::Stale;
        }
        let losses = self.present(command.losses);
        let mut notices = self.notices(losses, command.at);
        if let Some(asker) = &command.to {
            for notice in notices.iter_mut().filter(|notice| notice.is_for(asker)) {
                notice.told.push(asker.clone());
            }
        }
        notices.retain(Notice::is_open);
        notices.drain(..notices.len().saturating_sub(MOST));
        let spent = [
            losses.behind.map(|_| Behind::KEY),
            losses.stale.map(|_| Stale::KEY),
            losses.brought.map(|_| Gaps::KEY),
            Some(Untold::KEY),
        ];
        spent.into_iter().flatten().for_each(|key| self.manifest.remove(key));
        if !notices.is_empty() {
            let delta = super::Delta {
                groups: vec![Untold { notices }.group()],
                ..Default::default()
            };
            self.manifest.merge(self.version, &delta, &[]);
        }
        Applied::Noted
    }

    /// The losses that the state still has: a command may be in the log twice.
    fn present(&self, losses: Losses) -> Losses {
        Losses {
            behind: losses
                .behind
                .filter(|seq| Behind::of(self).is_some_and(|it| it.seq == *seq)),
            stale: losses.stale.filter(|it| self.version_of::<Stale>() == Some(*it)),
            brought: losses.brought.filter(|it| self.version_of::<Gaps>() == Some(*it)),
        }
    }
}
