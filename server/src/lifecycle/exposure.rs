//! Security checks at a node's start. Warns if programs on other machines could use the node without a password or a
//! shared secret. Also denies other local users access to the data directory.

use std::fs::{self, Permissions};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use oarlock_keyspace::users::DEFAULT_USER;
use oarlock_kvserver::KvServer;
use oarlock_kvserver::resp::{Claim, FrontEnd, NotAllowed, Visitor};
use oarlock_sync::threads::Thread;

use crate::error::Error;
use crate::health::monitor::Monitor;

/// The pause between two attempts to learn the users from a leader.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The first of the `bound` addresses that other machines may reach.
fn exposed(bound: &[SocketAddr]) -> Option<SocketAddr> {
    bound.iter().copied().find(|addr| !addr.ip().to_canonical().is_loopback())
}

/// Removes the permissions of "others" from `dir`, because older files in it may be world-readable.
///
/// The group's permissions are kept, because a container may have access to its volume only through them.
pub(super) fn close_to_others(dir: &Path) {
    const OTHERS: u32 = 0o007;

    let mode = dir.metadata().map_or(0, |metadata| metadata.permissions().mode());
    if mode & OTHERS == 0 {
        return;
    }
    let name = dir.display();
    match fs::set_permissions(dir, Permissions::from_mode(mode & !OTHERS)) {
        Ok(()) => log::info!("restricted access to {name} to its owner and its group"),
        Err(error) => log::warn!(
            "all users of this machine may enter {name}, and `chmod o=` fails there: {error}"
        ),
    }
}

/// Warns if a node without a secret is `bound` to a peer address that other machines may reach.
pub(super) fn warn_of_missing_secret(bound: &[SocketAddr]) {
    if let Some(addr) = exposed(bound) {
        log::warn!(
            "every program that reaches {addr} is trusted as a node; to prevent that, create a secret with `openssl \
             rand -hex 32 > FILE`, and restart all nodes together with --secret-file FILE"
        );
    }
}

/// Warns if a client without a password has all permissions, and other machines may reach one of the `bound` addresses.
///
/// The check runs on its own thread and first waits for a leader, because this node's copy of the ACL may be stale.
pub(super) fn warn_if_open(
    bound: &[SocketAddr],
    front: &Arc<FrontEnd>,
    first_group: &KvServer,
) -> Result<(), Error> {
    let Some(addr) = exposed(bound) else { return Ok(()) };
    let stranger = Visitor::new(Arc::clone(front), Claim::None, addr.to_string());
    let group = first_group.clone();
    let stopped = group.replicated().raft().stop_signal();

    let check = move || {
        let mut login = stranger.check_login();
        while login == Err(NotAllowed::UsersUnknown)
            && stopped.recv_timeout(RETRY_PAUSE).is_err_and(|error| error.is_timeout())
        {
            login = stranger.check_login();
        }

        let settings = group.client().settings();
        let default_user = settings.users().get(DEFAULT_USER.as_bytes());
        if login.is_ok() && default_user.is_none_or(|user| user.is_unrestricted()) {
            log::warn!(
                "every program that reaches {addr} may do everything without a password; to prevent that, run in \
                 redis-cli `ACL SETUSER admin on >PASSWORD ~* &* +@all` and then `ACL SETUSER default off`, or \
                 restart each node with --password-file FILE"
            );
        }
    };
    Thread::optional("exposure")
        .spawn_detached(check)
        .map_err(|reason| Error::io("cannot start the thread that checks for a password", reason))
}

/// Adds advice to the health report for as long as clients without a password have all permissions. Does nothing if
/// only this machine can reach the `bound` addresses.
pub(super) fn advise_if_open(bound: &[SocketAddr], front: &Arc<FrontEnd>, monitor: &Monitor) {
    if exposed(bound).is_none() {
        return;
    }
    let front = Arc::downgrade(front);
    monitor.add_source(move |notes| {
        if front.upgrade().is_some_and(|front| front.is_open()) {
            notes.advice.push(
                "The cluster is open: programs on other machines may do everything without a password. Type \
                 `ACL SETUSER admin on >PASSWORD ~* &* +@all`, and then `ACL SETUSER default off`.".to_owned(),
            );
        }
    });
}
