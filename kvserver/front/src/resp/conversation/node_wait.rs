//! What a conversation keeps while it waits for the other nodes.

use std::time::Instant;

use super::fence::Place;
use crate::resp::server_state::announcer::Version;

#[derive(Clone, Copy)]
pub(super) struct NodeWait {
    pub(super) awaited: Awaited,
    pub(super) deadline: Instant,
}

#[derive(Clone, Copy)]
pub(super) enum Awaited {
    /// The replies to the client's survey.
    Survey,
    /// That all nodes know this version of the subscriptions.
    Announcement(Version),
    /// That the present leader has named a master.
    Naming,
    /// That the client leaves for the new master. Its held write is then never executed.
    Departure,
    /// That the waiters have taken what the client has added.
    Waiters,
    /// That the node knows the latest changes of keys.
    Fence(Place),
    /// That `CLIENT PAUSE` ends.
    Unpause,
    /// That eviction has caught up with the writers.
    Eviction,
    /// That the clients which this one has killed have no request in flight.
    Kills,
}
