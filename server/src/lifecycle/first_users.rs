//! Creates the users from the node's configuration if the cluster has none. The node serves no clients until this is
//! done.

use std::sync::Arc;
use std::time::Duration;

use oarlock_kvserver::NodeRole;
use oarlock_kvserver::resp::{AUDIT_TARGET, FirstUsers, FrontEnd};
use oarlock_shards::node::ShardedNode;
use oarlock_sync::threads::Thread;

use crate::config::Config;
use crate::error::Error;

/// The pause between two checks of the leader and the users.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// How many checks a follower waits before it creates the initial users itself. The delay lets the leader create them
/// in the normal case.
///
/// The leader is preferred because a follower's request has to be forwarded. It could arrive so late that it would undo
/// an administrator's first change to the users.
const FOLLOWER_LOOKS: u32 = 60;

/// Starts the thread that creates the users. Call this before `front` accepts clients. The thread exits once the store
/// has users, or the node has stopped.
pub(super) fn start(
    config: &Config,
    front: &Arc<FrontEnd>,
    groups: &Arc<ShardedNode>,
) -> Result<(), Error> {
    let Some(users) = config.parsed_first_users().map_err(Error::Config)? else { return Ok(()) };
    FirstUsers::close(front);

    let front = Arc::clone(front);
    let groups = Arc::clone(groups);
    let make = move || {
        let first = groups.first();
        let mut looks = 0;
        let stopped = first.replicated().raft().stop_signal();
        Thread::checkpoint();
        while stopped.recv_timeout(RETRY_PAUSE).is_err_and(|error| error.is_timeout()) {
            if !FirstUsers::are_missing_in(first.client().settings().users()) {
                return log::info!(
                    "the cluster has users, so --users-file changes nothing; use ACL SETUSER"
                );
            }
            match FirstUsers::are_missing(&front) {
                Some(true) if looks < FOLLOWER_LOOKS && first.status().role != NodeRole::Leader => {
                    looks += 1;
                    continue;
                }
                Some(true) => {}
                _ => continue,
            }
            if users.make(&front, groups.has_other_groups()) {
                return log::info!(target: AUDIT_TARGET, "created the initial users from --users-file");
            }
        }
    };
    Thread::needed("first-users")
        .spawn_detached(make)
        .map_err(|reason| Error::io("cannot start the thread for the first users", reason))
}
