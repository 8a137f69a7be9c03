//! What the scheduler decides: where replicas live, which of them move, and how many hosts there are.
//!
//! A [`Policy`] is a pure state machine: it takes [`Event`]s and orders [`Action`]s. It has no clock, no randomness and no I/O, decides
//! with integers over ordered collections, and breaks ties by id, so that the same events give the same actions on every machine. The live
//! scheduler and the simulator are two shells around the same code, and a [`Journal`] of one runs in the other.

mod board;
mod budget;
mod caution;
mod demand;
mod documented;
mod event;
mod experience;
mod journal;
mod limit;
mod own;
mod pace;
mod patience;
mod poisson;
mod ratio;
mod refusal;
mod released;
mod rest;
mod vrams;

pub use demand::Demand;
pub use documented::{Documented, DocumentedOptions};
pub use event::{Action, Bounds, Capacity, Event, HostId, Hosts, KernelNo, MAX_REPLICAS, Micros, Need, Origin, Why};
pub use experience::{Experience, Manner};
pub use journal::{Entry, Journal, JournalPage, fingerprint};
pub use limit::Limit;
pub use own::{Own, OwnOptions};
pub use ratio::Ratio;
pub use refusal::{NotPlaced, Reason};
pub use vrams::Vrams;

/// Items for the other crates of nbos. They are no part of a release.
#[doc(hidden)]
pub mod internal {
    pub use crate::budget::Budget;
}

/// Decides only by the events: the same events at the same times give the same orders.
///
/// The shell that runs a policy sends it everything that happens to hosts, kernels and cells, and a tick about once a second. The policy
/// repeats an order after a while if no event shows that it was carried out.
///
/// A policy also replaces the replicas of lost hosts, and empties draining ones. So the shortest complete policy changes some decisions
/// of [`Own`] and leaves it the others:
///
/// ```
/// use nbos_policy::{Action, Event, Micros, Own, Policy};
///
/// /// Never gives a host back.
/// struct Hoarder(Own);
///
/// impl Policy for Hoarder {
///     fn step(&mut self, now: Micros, event: &Event, actions: &mut Vec<Action>) {
///         self.0.step(now, event, actions);
///         actions.retain(|action| !matches!(action, Action::DrainHost { .. }));
///     }
/// }
/// ```
pub trait Policy: Send {
    /// Takes an event and adds the orders that follow to `actions`. `now` never goes back; where it begins does not matter.
    fn step(&mut self, now: Micros, event: &Event, actions: &mut Vec<Action>);

    /// The current limit of subscription, which the admin API shows; 0 for a policy that has none.
    fn limit(&self) -> Ratio {
        Ratio::default()
    }

    /// What the policy has learned, if it learns. The shell sends it to the next policy with [`Event::Recall`].
    fn experience(&self) -> Option<Experience> {
        None
    }
}
