//! Views of the stored session: its points, its variables, and what a cell has changed. They need no Python process and no commit.

use nbos_protocol::history::{Variable, VariablesQuery};
use nbos_protocol::{Refusal, SessionReply, SessionRequest};

use super::Core;
use super::role::Acting;
use crate::variables::Variables;

impl Core {
    /// No living executor is known, so this replica's log may lack what clients have heard of.
    pub(crate) fn lacks_executor(&self) -> bool {
        self.acting() == Acting::Vacant
    }

    /// Answers a gateway's question.
    pub(crate) fn view(&self, request: &SessionRequest) -> SessionReply {
        if let Acting::There(executor) = self.acting() {
            return SessionReply::Redirect { executor };
        }
        match request {
            SessionRequest::Variables(query) => self
                .variables(query)
                .map_or_else(SessionReply::Refused, SessionReply::Variables),
            _ => SessionReply::Busy,
        }
    }

    fn variables(&self, _: &VariablesQuery) -> Result<Vec<Variable>, Refusal> {
        let state = self.log.state();
        let now = || Variables::of(state.manifest().in_order(), state.pinned());
        drop(now().since(now()));
        Ok(now().list())
    }
}
