//! [`Role`]: all that a front end does differently depending on where it runs.

use std::sync::{Arc, OnceLock};
use std::task::Waker;

use crossbeam_channel::Receiver;
use oarlock_keyspace::commands::{CommandResult, Group};
use oarlock_keyspace::users::PasswordHash;
use oarlock_keyspace::{Bytes, Protocol};

use super::clients::Client;
use super::saving::Piece;
use super::subscriptions::Topic;
use super::users::{KnownUsers, Login, PasswordCheck};

/// The defaults are those of a node. The other implementation is in `gateway::role`. No method may block.
pub(in crate::resp) trait Role: Send + Sync {
    /// Fails if the commands of `group` are not offered here.
    fn check_is_served(&self, _group: Group) -> CommandResult<()> {
        Ok(())
    }

    /// Whether the command with this name may be part of a transaction, as far as this role is concerned.
    fn may_queue(&self, _name: &str) -> bool {
        true
    }

    /// Sends the command with this name to the process that must execute it, if that is another one. Returns the
    /// channel for its reply, whose arrival wakes the client.
    fn forward(
        &self,
        _name: &str,
        _arguments: &[Bytes],
        _protocol: Protocol,
        _client: &Arc<Client>,
    ) -> Option<Receiver<Piece>> {
        None
    }

    /// Whether this role splits the command with this name if its keys are in several slots.
    fn may_split(&self, _name: &str) -> bool {
        false
    }

    /// Whether this role splits a transaction of cache commands if its keys are in several slots.
    fn may_split_transactions(&self) -> bool {
        false
    }

    /// Whether a client may keep its subscription to `name` after its permissions have changed.
    fn may_keep_subscription(&self, login: &Login, topic: Topic, name: &[u8]) -> bool {
        login.user.may_subscribe(name, topic == Topic::Pattern)
    }

    /// Whether clients may know other addresses of the cluster, so that disconnecting them can help them.
    fn has_alternatives(&self) -> bool {
        true
    }

    /// Whether the password in the options belongs to the cluster's default user, rather than only
    /// to this front end.
    fn shares_default_password(&self) -> bool {
        true
    }

    /// Whether another process must decide if `password` is valid for the user `name`.
    fn needs_password_check(&self, _users: &KnownUsers, _name: &[u8], _password: &[u8]) -> bool {
        false
    }

    /// Asks that process. `waker` is woken when the check has its result.
    fn begin_password_check(&self, password: PasswordHash, _waker: Waker) -> Arc<PasswordCheck> {
        Arc::new(PasswordCheck { password, result: OnceLock::from(None) })
    }

    /// Whether a read of the ACL also updates the store's known feature level, which may be stale without that read.
    fn reads_level_with_users(&self) -> bool {
        false
    }

    /// Whether a read of the ACL may share a request with the reads of clients.
    fn batches_reads_of_users(&self) -> bool {
        true
    }
}

/// The role of a node's front end, and of a front end on a store that a program provides.
pub(super) struct NodeRole;

impl Role for NodeRole {}
