//! Checks the guarantees of job queues ([`Jobs`]) and of pub/sub ([`Messages`]).
//!
//! A test records what its clients sent and received, and then calls the checks. The simulation
//! does so at each event, so that a run stops at the violation. The chaos tests do so at the end of
//! a round.
//!
//! This crate reads no clock and draws no random numbers, so it cannot change a simulated run. The
//! caller supplies each time as the duration since an arbitrary, fixed starting point. A failed
//! check returns a description that begins with the kind of violation, such as `LOST:`.

mod jobs;
mod messages;

pub use jobs::Jobs;
pub use messages::{MessageOrder, Messages, Subscription};

/// What the sender knows about a push or a `PUBLISH`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome<T> {
    /// The command has no reply, or none yet. It may take effect.
    Unknown,
    /// The command has taken effect.
    Acknowledged(T),
    /// The command has not taken effect, and never will.
    Refused,
}
