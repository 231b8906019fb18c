//! Determines a node's id and addresses, either from its configuration or by discovery.

use crate::config::{Config, FixedMembers, Membership};
use crate::discovery::Discovery;
use crate::error::Error;
use crate::handle::Handle;
use crate::http::Startup;

/// A node whose id and addresses are known.
pub(super) struct Settled {
    /// The node's id and addresses, as configured or as determined by discovery.
    pub(super) own: FixedMembers,
    pub(super) discovery: Option<Discovery>,
}

/// Determines the node's identity. An empty node with a member list blocks here until discovery has given it an id in a
/// cluster.
///
/// Returns `None` if the node was asked to stop in the meantime.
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
