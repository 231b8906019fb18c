//! Keeps the calls and replies of gateways within the node's memory budget for clients.
//!
//! The transport charges each connection's buffers to the account. No eviction frees them, so the node applies
//! back-pressure instead: it discards the long reply to a read that does not fit, and the gateway repeats that read.
//! Until such a reply would fit, the node is *backlogged*, and executes no request whose reply may be long. It also
//! discards every other long reply to a read, or a stream of smaller ones could keep the large one out for ever.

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

    /// Whether a reply of `bytes` may be queued for a gateway. If not, the node is backlogged from now on.
    #[doc(hidden)]
    pub fn admit_gateway_reply(&self, bytes: usize) -> bool {
        let fits = bytes < LONG_REPLY_BYTES_MIN
            || (!self.are_gateways_backlogged() && self.memory.has_room_for_gateways(bytes));
        if !fits {
            self.gateways.refused_reply_bytes.fetch_max(bytes, Ordering::Relaxed);
        }
        fits
    }

    /// Whether a reply that was discarded would still not fit.
    #[doc(hidden)]
    pub fn are_gateways_backlogged(&self) -> bool {
        let refused = &self.gateways.refused_reply_bytes;
        let bytes = refused.load(Ordering::Relaxed);
        if bytes == 0 {
            return false;
        }
        let fits = self.memory.has_room_for_gateways(bytes);
        if fits {
            refused.store(0, Ordering::Relaxed);
        }
        !fits
    }
}
