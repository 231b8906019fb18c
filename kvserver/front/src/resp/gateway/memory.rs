//! Keeps the calls and replies of gateways within the node's memory budget for clients.
//!
//! The transport charges each gateway connection's buffers to that budget. Client eviction cannot
//! free them, so the node applies back-pressure instead. If the long reply to a read does not fit,
//! the node discards the reply, and the gateway repeats the read.
//!
//! Until a reply of that size would fit, the node is *backlogged*. It then discards all long
//! replies to reads, because a stream of smaller ones could otherwise starve the large one. It also
//! executes no write whose reply may be long, because the reply to a write cannot be discarded.
//!
//! A gateway whose reply was discarded or whose write was refused is *throttled* until the backlog
//! ends. The node executes none of its requests whose reply may be long. The deadlines of its
//! requests are suspended meanwhile, as long as the leader is available. Other gateways are not
//! affected, so one slow gateway does not delay their short replies, and they keep their time-outs.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use oarlock_rpc::tcp::MemoryMeter;

use crate::resp::server_state::FrontEnd;

/// A shorter reply is always sent, so that short commands never wait for long ones.
const LONG_REPLY_BYTES_MIN: usize = 64 << 10;

impl FrontEnd {
    /// The meter for the buffers of a gateway's connection.
    #[doc(hidden)]
    pub fn gateway_meter(&self) -> MemoryMeter {
        let account = Arc::clone(&self.memory);
        Arc::new(move |old, new| account.gateways.replace(old, new))
    }

    /// Whether a request of the gateway `id` may be executed, although its reply may be long. If not, that gateway is
    /// throttled.
    #[doc(hidden)]
    pub fn admit_gateway_request(&self, id: Option<u64>, is_repeatable: bool) -> bool {
        if !is_repeatable && self.are_gateways_backlogged() {
            self.gateways.throttled.lock().insert(id);
            return false;
        }
        !self.is_gateway_throttled(id)
    }

    /// Whether a reply of `bytes` may be queued for the gateway `id`. If not, the node is backlogged and that gateway
    /// is throttled.
    #[doc(hidden)]
    pub fn admit_gateway_reply(&self, id: Option<u64>, bytes: usize) -> bool {
        let fits = bytes < LONG_REPLY_BYTES_MIN
            || (!self.are_gateways_backlogged() && self.memory.has_room_for_gateways(bytes));
        if !fits {
            self.gateways.refused_reply_bytes.fetch_max(bytes, Ordering::Relaxed);
            self.gateways.throttled.lock().insert(id);
        }
        fits
    }

    /// Whether the gateway `id` waits for the end of a backlog.
    #[doc(hidden)]
    pub fn is_gateway_throttled(&self, id: Option<u64>) -> bool {
        self.are_gateways_backlogged() && self.gateways.throttled.lock().contains(&id)
    }

    /// Whether a reply that was discarded would still not fit.
    fn are_gateways_backlogged(&self) -> bool {
        let refused = &self.gateways.refused_reply_bytes;
        let bytes = refused.load(Ordering::Relaxed);
        if bytes == 0 {
            return false;
        }
        let fits = self.memory.has_room_for_gateways(bytes);
        if fits {
            refused.store(0, Ordering::Relaxed);
            self.gateways.throttled.lock().clear();
        }
        !fits
    }
}
