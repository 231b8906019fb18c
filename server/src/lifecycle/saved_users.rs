//! Ensures that this node's snapshot contains the current ACL users.
//!
//! A node that restarts without a majority applies no log entries, so it knows only the ACL users in its snapshot. It
//! still answers commands that need no leader, such as those that report its own state. If the snapshot lacked the
//! current users, the node could answer those commands for clients that have not authenticated.

use std::time::Duration;

use oarlock_keyspace::users::Users;
use oarlock_kvserver::KvServer;

/// A snapshot that takes longer is finished in the background.
const SNAPSHOT_WAIT: Duration = Duration::from_millis(250);

/// The users as they were when a snapshot was last requested.
#[derive(Default)]
pub(super) struct SavedUsers(Users);

impl SavedUsers {
    /// Takes a snapshot of the `first` group if its users have changed.
    pub(super) fn update(&mut self, first: &KvServer) {
        let settings = first.client().settings();
        if *settings.users() == self.0 {
            return;
        }
        self.0 = settings.users().clone();
        // An error can be ignored: the users are durable in the log, and Raft logs why a snapshot failed.
        let _ = first.replicated().take_snapshot(SNAPSHOT_WAIT);
    }
}
