//! Settles who a node is: its id and its addresses are on the command line, or the node finds them.

use oarlock_rpc::tcp::Secret;

use super::args::Args;
use super::discovery::{Discovery, Given};
use super::end::parent_end;
use crate::cmd::http::Startup;

/// Fills in the id and the addresses in `args`. With `--members` an empty node waits here until it
/// has a place in a cluster.
pub(super) fn settle(
    args: &mut Args,
    secret: Option<&Secret>,
    startup: &Startup,
) -> anyhow::Result<Option<Discovery>> {
    if !args.discovery.is_given() {
        let required = "clap requires it without --members";
        args.id = args.given_id.expect(required);
        args.client_addr = args.given_client_addr.clone().expect(required);
        args.peer_addr = args.given_peer_addr.clone().expect(required);
        return Ok(None);
    }

    let found = Discovery::settle(Given {
        flags: &args.discovery,
        dir: &args.dir,
        peer_addr: args.given_peer_addr.as_deref(),
        client_addr: args.given_client_addr.as_deref(),
        listen_host: args.listen_host.as_deref(),
        secret: secret.cloned(),
        hold_level: args.hold_level,
        may_bootstrap: !(args.no_bootstrap || args.founded),
        startup,
        parent_ended: parent_end(args)?,
    })?;
    args.id = found.id;
    args.cluster_id = Some(found.cluster_id);
    args.client_addr.clone_from(&found.client_addr);
    args.peer_addr.clone_from(&found.peer_addr);
    Ok(Some(found))
}
