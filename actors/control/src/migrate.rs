//! Moves a replica on behalf of a user, and tells when the move is over.

use std::sync::Arc;
use std::time::Duration;

use nbos_protocol::internal::{Coded, ErrorCode};
use nbos_protocol::{KernelId, NodeName};
use tokio::time::Instant;

use crate::error::Error;
use crate::handle::ControlHandle;
use crate::moves::{Move, Phase};

/// Longest wait for the control group to begin a move; it hides an election.
const BEGIN_WITHIN: Duration = Duration::from_secs(8);

/// Pause before a move that could not begin, or came to nothing, is tried again.
const MOVE_PAUSE: Duration = Duration::from_millis(200);

/// A lost target may be the only host with room. Its node is restarted well within this time.
const RETURNS_WITHIN: Duration = Duration::from_secs(10);

/// What became of a move.
enum Moved {
    There,
    /// The old replica stays; why.
    Back(String),
}

impl ControlHandle {
    /// Moves a replica to another host; returns when the kernel has the new one instead of the old one. One whose target is lost on the
    /// way is moved elsewhere, unless the caller named the target.
    pub async fn migrate(
        &self,
        kernel: KernelId,
        from: Option<NodeName>,
        to: Option<NodeName>,
        within: Duration,
    ) -> Result<(), Error> {
        let deadline = Instant::now() + within;
        let mut returns_by = Instant::now();
        loop {
            let begun = self.begin_move(kernel, from.clone(), to.clone(), BEGIN_WITHIN).await;
            let moving = match begun {
                Ok(moving) => moving,
                Err(error)
                    if matches!(
                        error.error_code().general(),
                        ErrorCode::AlreadyMoving | ErrorCode::TooManyMoves
                    ) && Instant::now() < deadline =>
                {
                    match self.wanted_move(kernel, from.as_ref(), to.as_ref()) {
                        // The answer to an earlier question was lost, or another caller wants the same move.
                        Some(moving) => moving,
                        // It is being undone, or there are many: that ends.
                        None => {
                            tokio::time::sleep(MOVE_PAUSE).await;
                            continue;
                        }
                    }
                }
                Err(error) if error.has_code(ErrorCode::NoHostForReplica) && Instant::now() < returns_by => {
                    tokio::time::sleep(MOVE_PAUSE).await;
                    continue;
                }
                Err(error) => return Err(error),
            };
            match self.moved(kernel, &moving, deadline).await? {
                Moved::There => return Ok(()),
                Moved::Back(_) if to.is_none() && Instant::now() < deadline => {
                    returns_by = deadline.min(Instant::now() + RETURNS_WITHIN);
                    tokio::time::sleep(MOVE_PAUSE).await;
                }
                Moved::Back(why) => return Err(Error::NotMoved(why)),
            }
        }
    }

    /// The move under way, if it is what is wanted.
    fn wanted_move(&self, kernel: KernelId, from: Option<&NodeName>, to: Option<&NodeName>) -> Option<Move> {
        let state = self.view();
        let moving = state.kernels.get(&kernel)?.moving.as_ref()?;
        let fits = |wish: Option<&NodeName>, host: &NodeName| wish.is_none_or(|wish| wish == host);
        let wanted = moving.phase != Phase::Undoing && fits(from, &moving.from.host) && fits(to, &moving.to.host);
        wanted.then(|| moving.clone())
    }

    async fn moved(&self, kernel: KernelId, moving: &Move, deadline: Instant) -> Result<Moved, Error> {
        let mut states = self.watch();
        let mut seen = false;
        let over = states.wait_for(|state| {
            let record = state.kernels.get(&kernel);
            let current = record.and_then(|record| record.moving.as_ref());
            let runs = current.is_some_and(|current| current.to == moving.to);
            // This node may hear of the end before it has heard of the beginning, but of nothing after that.
            let ended = record.is_none_or(|record| {
                record.replicas.contains(&moving.to)
                    || record
                        .undone
                        .as_ref()
                        .is_some_and(|undone| undone.replica == moving.to.replica)
            });
            seen |= runs;
            !runs && (seen || ended)
        });
        let state = match tokio::time::timeout_at(deadline, over).await {
            Ok(Ok(state)) => Arc::clone(&state),
            Ok(Err(_)) | Err(_) => return Err(Error::NotMoved("the move has not finished yet".to_owned())),
        };
        let record = state.kernels.get(&kernel);
        let record = record.ok_or_else(|| Error::NotMoved("the kernel was deleted".to_owned()))?;
        if record.replicas.contains(&moving.to) {
            return Ok(Moved::There);
        }
        let undone = record
            .undone
            .as_ref()
            .filter(|undone| undone.replica == moving.to.replica);
        let why = undone.map_or_else(|| "it was given up".to_owned(), |undone| undone.why.clone());
        Ok(Moved::Back(why))
    }
}
