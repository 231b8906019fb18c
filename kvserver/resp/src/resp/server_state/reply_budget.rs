//! Keeps the replies to *forwarders* within the node's memory budget for clients. A forwarder is a gateway or another
//! node, which sends requests to this node on behalf of its own clients.
//!
//! The transport charges the unsent replies of each forwarder's connection to that budget. Client eviction cannot free
//! them, so the node applies back-pressure instead. If the long reply to a read does not fit, the node discards the
//! reply, and the forwarder repeats the read.
//!
//! Until a reply of that size would fit, the node is *backlogged*. It then discards all long
//! replies to reads, because a stream of smaller ones could otherwise starve the large one. It also
//! executes no write whose reply may be long, because the reply to a write cannot be discarded.
//!
//! A forwarder whose reply was discarded or whose write was refused is *throttled* until the backlog
//! ends. The node executes none of its requests whose reply may be long. The deadlines of its
//! requests are suspended meanwhile, as long as the leader is available. Other forwarders are not
//! affected, so one slow link does not delay their short replies, and they keep their time-outs.
//!
//! Only the services that execute clients' requests consult the budget, so it never delays a Raft message.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use oarlock_rpc::tcp::MemoryMeter;
use parking_lot::Mutex;

use super::account::MemoryAccount;

/// A shorter reply is always sent, so that short commands never wait for long ones.
const LONG_REPLY_BYTES_MIN: usize = 64 << 10;

/// A process that sends requests to this node on behalf of its own clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Forwarder {
    /// The gateway with this id.
    Gateway(u64),
    /// The node with this id.
    Node(u64),
}

/// Decides which requests of forwarders are executed, and which replies are queued.
#[derive(Debug)]
pub struct ReplyBudget {
    account: Arc<MemoryAccount>,
    /// The size of the longest reply that was discarded. While this is not 0, the node is backlogged. It is reset to 0
    /// once such a reply would fit.
    refused_reply_bytes: AtomicUsize,
    throttled: Mutex<BTreeSet<Forwarder>>,
}

impl ReplyBudget {
    pub(super) fn new(account: Arc<MemoryAccount>) -> Self {
        Self { account, refused_reply_bytes: AtomicUsize::new(0), throttled: Mutex::default() }
    }

    /// The meter for the buffers of a forwarder's connection.
    pub fn meter(&self) -> MemoryMeter {
        let account = Arc::clone(&self.account);
        Arc::new(move |old, new| account.forwarders.replace(old, new))
    }

    /// Whether a request of `forwarder` may be executed, although its reply may be long. If not, that forwarder is
    /// throttled.
    pub fn admit_request(&self, forwarder: Forwarder, is_repeatable: bool) -> bool {
        if !is_repeatable && self.is_backlogged() {
            self.throttled.lock().insert(forwarder);
            return false;
        }
        !self.is_throttled(forwarder)
    }

    /// Whether a reply of `bytes` may be queued for `forwarder`. If it does not fit, the node is backlogged and that
    /// forwarder is throttled. The reply to a request that is not repeatable is admitted even then, because it may be
    /// the only copy of a write's result.
    pub fn admit_reply(&self, forwarder: Forwarder, bytes: usize, is_repeatable: bool) -> bool {
        let fits = bytes < LONG_REPLY_BYTES_MIN
            || (!self.is_backlogged() && self.account.has_room_for_forwarders(bytes));
        if !fits {
            self.refused_reply_bytes.fetch_max(bytes, Ordering::Relaxed);
            self.throttled.lock().insert(forwarder);
        }
        fits || !is_repeatable
    }

    /// Whether `forwarder` waits for the end of a backlog.
    pub fn is_throttled(&self, forwarder: Forwarder) -> bool {
        self.is_backlogged() && self.throttled.lock().contains(&forwarder)
    }

    /// Whether a reply that was discarded would still not fit. If not, every request is admitted.
    pub fn is_backlogged(&self) -> bool {
        let bytes = self.refused_reply_bytes.load(Ordering::Relaxed);
        if bytes == 0 {
            return false;
        }
        let fits = self.account.has_room_for_forwarders(bytes);
        if fits {
            self.refused_reply_bytes.store(0, Ordering::Relaxed);
            self.throttled.lock().clear();
        }
        !fits
    }
}
