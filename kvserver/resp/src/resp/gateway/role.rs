//! What a gateway's front end does differently from that of a node.
//!
//! To its clients, a gateway is one standalone server. It cannot answer commands about the whole cluster itself, so it
//! forwards them to its *coordinator*: one of the nodes, which executes them as the gateway's user.

use std::sync::{Arc, OnceLock};
use std::task::{Wake, Waker};

use crossbeam_channel::{Receiver, bounded};
use oarlock_keyspace::commands::{CommandError, CommandResult, Group};
use oarlock_keyspace::reply::Reply;
use oarlock_keyspace::users::{DEFAULT_USER, PasswordHash};
use oarlock_keyspace::{Bytes, Protocol};
use oarlock_rpc::codec::Wire;
use serde::{Deserialize, Serialize};

use super::permissions::may_subscribe;
use crate::error::ExecuteError;
use crate::resp::Store;
use crate::resp::pipeline::split::is_splittable;
use crate::resp::server_state::clients::Client;
use crate::resp::server_state::role::Role;
use crate::resp::server_state::saving::Piece;
use crate::resp::server_state::subscriptions::{Subscriptions, Topic};
use crate::resp::server_state::users::{KnownUsers, Login, PasswordCheck};
use crate::resp::server_state::{FrontEnd, RespOptions, error_reply};

/// The commands that a gateway forwards to its coordinator. Each must be safe to repeat, because the gateway
/// retries it if the coordinator fails.
pub(super) const FORWARDED_COMMANDS: [&str; 15] = [
    "acl|dryrun",
    "acl|getuser",
    "acl|list",
    "acl|users",
    "bgrewriteaof",
    "bgsave",
    "client|pause",
    "client|unpause",
    "lastsave",
    "pubsub|channels",
    "pubsub|numpat",
    "pubsub|numsub",
    "pubsub|shardchannels",
    "pubsub|shardnumsub",
    "save",
];

/// The maximum number of outstanding password checks. An additional one is treated like a failed call. Clients that try
/// many passwords therefore cannot use up the 4,096 open calls that a node allows on the gateway's connection.
const PASSWORD_CHECKS_MAX: usize = 1024;

/// A forwarded command, with the protocol version for its reply.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ForwardedCommand {
    pub(super) words: Vec<Bytes>,
    pub(super) protocol: Protocol,
}

impl Wire for ForwardedCommand {
    const MAX_BYTES: usize = 2 << 20;
}

/// Receives the encoded reply to a [`ForwardedCommand`], and must not block.
type OnForwardedReply = Box<dyn FnOnce(Result<Vec<u8>, ExecuteError>) + Send>;

/// Receives whether a password is valid, or `None` if no node has decided that. It must not block.
type OnPasswordVerdict = Box<dyn FnOnce(Option<bool>) + Send>;

/// The role of a gateway's front end.
struct GatewayRole<F> {
    send_to_coordinator: F,
    check_password: Box<dyn Fn(PasswordHash, OnPasswordVerdict) + Send + Sync>,
    /// Counts the outstanding password checks: each holds a clone of this `Arc` until its call ends.
    open_checks: Arc<()>,
    /// Whether the operator has given up the atomicity of `MSET` and of transactions of cache commands, so that their
    /// keys may be in several slots.
    splits_writes: bool,
}

impl FrontEnd {
    /// The front end of a gateway. `send_to_coordinator` and `check_password` must not block.
    #[doc(hidden)]
    pub fn for_gateway(
        store: Arc<dyn Store>,
        options: RespOptions,
        splits_writes: bool,
        send_to_coordinator: impl Fn(ForwardedCommand, OnForwardedReply) + Send + Sync + 'static,
        check_password: impl Fn(PasswordHash, OnPasswordVerdict) + Send + Sync + 'static,
    ) -> Arc<Self> {
        let role = Box::new(GatewayRole {
            send_to_coordinator,
            check_password: Box::new(check_password),
            open_checks: Arc::default(),
            splits_writes,
        });
        Self::with_role(store, options, role, Subscriptions::counted_by_nodes())
    }
}

impl<F: Fn(ForwardedCommand, OnForwardedReply) + Send + Sync> Role for GatewayRole<F> {
    fn check_is_served(&self, group: Group) -> CommandResult<()> {
        if group == Group::Sentinel {
            let message =
                "unknown command 'sentinel' at a gateway; give the client this address alone";
            return Err(CommandError::new(message));
        }
        Ok(())
    }

    /// Rejects `CLIENT PAUSE` and `CLIENT UNPAUSE` inside `MULTI`. A queued command is not
    /// forwarded to a node, and pausing only this gateway would not block the cluster's other
    /// clients.
    fn may_queue(&self, name: &str) -> bool {
        !matches!(name, "client|pause" | "client|unpause")
    }

    fn forward(
        &self,
        name: &str,
        arguments: &[Bytes],
        protocol: Protocol,
        client: &Arc<Client>,
    ) -> Option<Receiver<Piece>> {
        if !FORWARDED_COMMANDS.contains(&name) {
            return None;
        }

        let (sender, receiver) = bounded(1);
        let client = Arc::clone(client);
        let on_reply = move |result: Result<Vec<u8>, ExecuteError>| {
            let reply = result.unwrap_or_else(|it| Reply::from(error_reply(&it)).encode(protocol));
            // The client may have left.
            _ = sender.send(Piece::Last(reply));
            client.wake();
        };
        (self.send_to_coordinator)(
            ForwardedCommand { words: arguments.to_vec(), protocol },
            Box::new(on_reply),
        );
        Some(receiver)
    }

    /// A cluster client splits multi-key commands itself, but the clients of a gateway take it for a standalone server.
    fn may_split(&self, name: &str) -> bool {
        is_splittable(name) && (self.splits_writes || name != "mset")
    }

    fn may_split_transactions(&self) -> bool {
        self.splits_writes
    }

    /// Uses exactly the rule by which the nodes filter this gateway's messages. Otherwise a subscriber could stay
    /// connected and miss messages without notice.
    fn may_keep_subscription(&self, login: &Login, topic: Topic, name: &[u8]) -> bool {
        may_subscribe(login, topic, name)
    }

    fn has_alternatives(&self) -> bool {
        false
    }

    fn shares_default_password(&self) -> bool {
        false
    }

    /// A node decides on every password for the gateway's user, except the one with which the gateway itself logs in.
    /// That one is the first in the gateway's copy of the user. If clients have a password of their own, no other is
    /// valid, so no node is asked.
    fn needs_password_check(&self, users: &KnownUsers, name: &[u8], password: &[u8]) -> bool {
        if users.own_password().is_some() || name == DEFAULT_USER.as_bytes() {
            return false;
        }
        users.get(name).is_some_and(|user| {
            let current = user.passwords().and_then(<[_]>::first);
            current != Some(&PasswordHash::of(password))
        })
    }

    fn begin_password_check(&self, password: PasswordHash, waker: Waker) -> Arc<PasswordCheck> {
        let check = Arc::new(PasswordCheck { password, result: OnceLock::new() });
        let open_check = Arc::clone(&self.open_checks);
        let shared = Arc::clone(&check);
        let on_verdict = move |verdict: Option<bool>| {
            drop(open_check);
            _ = shared.result.set(verdict);
            waker.wake();
        };

        // The role itself holds one reference.
        if Arc::strong_count(&self.open_checks) - 1 > PASSWORD_CHECKS_MAX {
            on_verdict(None);
        } else {
            (self.check_password)(password, Box::new(on_verdict));
        }
        check
    }

    /// To read the ACL, the gateway fetches a current report from a node, and that report includes the level.
    fn reads_level_with_users(&self) -> bool {
        true
    }

    /// The gateway's store answers a read of the ACL itself, from the nodes' reports, so that read is not batched.
    fn batches_reads_of_users(&self) -> bool {
        false
    }
}
