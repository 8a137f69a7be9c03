//! Acts when a leader shows that this replica, or the leader, was restored from a copy: the shell of [`crate::history`].

use std::collections::BTreeSet;

use nbos_protocol::internal::{Coded, ErrorCode};

use crate::error::Error;
use crate::history::{Claims, Finding};
use crate::id::ReplicaId;
use crate::mark::Loss;
use crate::replica::{Raft, Replica};
use crate::types::Vote;

#[derive(Default)]
pub(crate) struct Doubts {
    /// The leader that has shown that this replica went back. It repeats that until it has sent the entries again.
    shown_by: Option<Vote>,
    /// Replicas whose logs contradict what this one has committed. They get no vote and no answer.
    contradicting: BTreeSet<ReplicaId>,
}

impl Replica {
    /// Fails when openraft must not see the request.
    pub(crate) fn check_history(&self, raft: &Raft, from: ReplicaId, claims: &Claims) -> Result<(), Error> {
        let (group, replica) = self.owner.clone();
        let finding = self
            .log
            .compare(&self.owner, (self.machine.stored(), self.began_with), claims);
        let mut doubts = self.doubts.lock();
        if self.past.is_forked() {
            return Err(Error::forked(&group, replica));
        }
        match finding {
            // Heartbeats name no entry. If they were answered, such a leader would keep its lease for ever.
            Finding::Agrees if doubts.contradicting.contains(&from) => Err(Error::contradicts(&group, from)),
            Finding::Agrees => Ok(()),
            Finding::WentBack if doubts.shown_by == Some(claims.vote) => Ok(()),
            Finding::WentBack => {
                if self.past.is_whole() {
                    self.doubt(raft, Loss::Entries).map_err(|error| self.internal(error))?;
                    tracing::warn!(code = %ErrorCode::LogWentBack, %group, %replica,
                        "replica lacks entries that it had confirmed, as after a restore from a copy, and learns them again");
                }
                doubts.shown_by = Some(claims.vote);
                Ok(())
            }
            Finding::Forked => {
                self.doubt(raft, Loss::History).map_err(|error| self.internal(error))?;
                let error = Error::forked(&group, replica);
                tracing::warn!(code = %error.error_code(), %error, "replica is out of step");
                self.trouble.send_replace(Some(error.clone()));
                Err(error)
            }
            Finding::Contradicts => {
                doubts.contradicting.insert(from);
                Err(Error::contradicts(&group, from))
            }
        }
    }

    /// Fails for a candidate that could not lead this replica.
    pub(crate) fn check_candidate(&self, from: ReplicaId) -> Result<(), Error> {
        if self.doubts.lock().contradicting.contains(&from) {
            return Err(Error::contradicts(self.group(), from));
        }
        Ok(())
    }

    /// Notes that another replica has given up what it had stored, and with it any contradiction.
    pub(crate) fn trust_again(&self, other: ReplicaId) {
        self.doubts.lock().contradicting.remove(&other);
    }
}
