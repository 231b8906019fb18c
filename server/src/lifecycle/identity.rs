//! Determines a node's id and addresses, either from its configuration or by discovery.

use crate::config::{Config, FixedMembers, Membership};
use crate::discovery::Discovery;
use crate::error::Error;
use crate::handle::Handle;
use crate::http::Startup;

/// A node that knows who it is.
pub(super) struct Settled {
    /// The node as it was told, or as it would have to be told.
    pub(super) own: FixedMembers,
    pub(super) discovery: Option<Discovery>,
}

/// An empty node with a list of members waits here until it has a place in a cluster. Returns `None` if
/// the node was asked to stop meanwhile.
pub(super) fn settle(
    config: &Config,
    startup: &Startup,
    handle: &Handle,
) -> Result<Option<Settled>, Error> {
    let listed = match &config.membership {
        Membership::Fixed(own) => return Ok(Some(Settled { own: own.clone(), discovery: None })),
        Membership::Listed(listed) => listed,
    };

    Ok(Discovery::settle(config, listed, startup, handle)?.map(|found| {
        let mut own = FixedMembers::new(found.id, &found.peer_addr, &found.client_addr);
        own.cluster_id = Some(found.cluster_id);
        Settled { own, discovery: Some(found) }
    }))
}
