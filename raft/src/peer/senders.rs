//! Decides which thread sends to which follower.
//!
//! The thread that ran a step also sends the resulting short messages, because waking the
//! replication thread would take longer than sending. The replication thread sends everything else:
//! probes, large messages, snapshots, heartbeats, and messages that became due while another thread
//! was sending.
//!
//! Messages are built under the peer's lock, but sent after it is released. Two threads could thus
//! send pipelined messages in the wrong order, and the follower would reject the one that overtook
//! the other. To prevent that, each follower has a *sender*: an exclusive right to send, which a
//! thread takes together with the message and gives back after sending.
//!
//! The transport may deliver a reply on the sending thread, before the call that sends the request
//! has returned. The thread still holds the follower's sender at that point. Handling the reply
//! therefore cannot send another message to that follower, which prevents recursion.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use oarlock_rpc_core::End;

use crate::cluster::Peers;
use crate::rules::{Due, Outgoing, Rules};
use crate::types::PeerId;

/// The connections to all other members, each with the right to send on it.
#[derive(Default)]
pub(crate) struct PeerSenders {
    peers: BTreeMap<PeerId, PeerSender>,
    /// When the replication thread will wake by itself; `None` if it sleeps until it is notified.
    wakes_at: Option<Instant>,
}

struct PeerSender {
    end: Arc<dyn End>,
    /// Whether a thread is sending on this connection.
    is_taken: bool,
}

/// A message, and the sender that was taken for it.
pub(crate) struct Outbound {
    pub(crate) peer: PeerId,
    pub(crate) end: Arc<dyn End>,
    pub(crate) send: Outgoing,
}

impl PeerSenders {
    /// Sets or removes the connection to a member. Returns the previous connection.
    pub(crate) fn set(&mut self, peer: PeerId, end: Option<Arc<dyn End>>) -> Option<Arc<dyn End>> {
        let before = match end {
            Some(end) => self.peers.insert(peer, PeerSender { end, is_taken: false }),
            None => self.peers.remove(&peer),
        };
        before.map(|sender| sender.end)
    }

    pub(crate) fn ends(&self) -> Peers {
        self.peers.iter().map(|(&peer, sender)| (peer, Arc::clone(&sender.end))).collect()
    }

    /// Returns the due messages that are small enough for the calling thread to send, and takes the
    /// sender of each receiver. Other messages are left to the replication thread, which is woken
    /// only if one of them is due before the thread would wake by itself.
    pub(crate) fn take_short(&mut self, rules: &mut Rules, now: Instant) -> Vec<Outbound> {
        let mut outbound = Vec::new();
        // Skip the followers to which another thread is sending. That thread checks for more
        // messages when it calls `give_back`.
        for (&peer, sender) in self.peers.iter_mut().filter(|(_, sender)| !sender.is_taken) {
            match rules.quick_append(peer, now) {
                Some(send) => outbound.push(sender.take(peer, send)),
                None => wake_for(self.wakes_at, peer, rules, now),
            }
        }
        outbound
    }

    /// The replication thread's work: all messages that are due, and the senders for them.
    pub(crate) fn take_due(&mut self, rules: &mut Rules, now: Instant) -> Due<Vec<Outbound>> {
        let mut outbound = Vec::new();
        let mut next = Due::WhenWoken;
        for (&peer, sender) in self.peers.iter_mut().filter(|(_, sender)| !sender.is_taken) {
            if sender.end.is_transferring() {
                rules.on_transfer_to(peer, now);
            }
            match rules.replication_due(peer, now) {
                Due::Now(send) => outbound.push(sender.take(peer, send)),
                Due::At(at) => next = next.or_at(Some(at)),
                Due::WhenWoken => {}
            }
        }

        if !outbound.is_empty() {
            // The thread asks again before it sleeps.
            self.wakes_at = Some(now);
            return Due::Now(outbound);
        }
        self.wakes_at = next.deadline();
        next
    }

    /// Releases the senders of the followers in `sent`. If more messages to those followers have
    /// become due meanwhile, the replication thread is woken to send them.
    pub(crate) fn give_back(
        &mut self,
        sent: &[(PeerId, Arc<dyn End>)],
        rules: &mut Rules,
        now: Instant,
    ) {
        for (peer, end) in sent {
            // The member may have left and rejoined with a new connection.
            let sender = self.peers.get_mut(peer).filter(|sender| Arc::ptr_eq(&sender.end, end));
            if let Some(sender) = sender {
                sender.is_taken = false;
                wake_for(self.wakes_at, *peer, rules, now);
            }
        }
    }
}

impl PeerSender {
    fn take(&mut self, peer: PeerId, send: Outgoing) -> Outbound {
        self.is_taken = true;
        Outbound { peer, end: Arc::clone(&self.end), send }
    }
}

/// Wakes the replication thread if a message for `peer` is due before `wakes_at`, when the thread
/// would wake by itself.
fn wake_for(wakes_at: Option<Instant>, peer: PeerId, rules: &mut Rules, now: Instant) {
    let next = rules.next_send(peer, now);
    if next.is_some_and(|at| wakes_at.is_none_or(|wakes_at| at < wakes_at)) {
        rules.wake_replication();
    }
}
