//! Gets turns for the groups that a node leads, and gives them out while it leads the first group.
//!
//! 1. The leader of a group keeps its claim under a *ticket*, and calls [`KV_ASK_TURN`] at the leader
//!    of the first group.
//! 2. That leader replies only to refuse. To give the turn, it calls [`KV_GIVE_TURN`] with the ticket.
//! 3. The turn ends with the end of that call, and so also if the node that has it dies.

use std::collections::BTreeMap;
use std::num::NonZero;
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use oarlock_raft::{PeerId, Raft};
use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::{Completion, Method, ReplySlot};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::hosts::{Hosts, NodesOfGroup};
use super::lane::{Claim, HeldTurn, Lane, Turn};
use super::queue::WAITING_MAX;

/// The methods that carry a [`Ticket`].
pub(crate) const KV_ASK_TURN: Method = Method::urgent("Kv.AskTurn");
pub(crate) const KV_GIVE_TURN: Method = Method::urgent("Kv.GiveTurn");

/// The reply to [`KV_GIVE_TURN`] after a wasted turn. It is empty after any other.
const WASTED: &[u8] = b"wasted";

/// Long commands get one of this many cores. The others are for short commands, Raft and clients.
const CORES_PER_LANE: usize = 2;

/// Names a claim that a node keeps.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Ticket {
    node: PeerId,
    group: u64,
    number: u64,
}

impl Wire for Ticket {}

/// The turns of one node. All its groups share the keeper.
pub(crate) struct TurnKeeper {
    me: PeerId,
    /// This node's peer of the first group.
    first: Raft,
    lanes: Vec<Arc<Lane>>,
    /// Without it, every group is on every node.
    nodes_of_group: Option<NodesOfGroup>,
    /// No other lock is taken under this one.
    kept: Mutex<Kept>,
}

/// The claims that wait for another node, with their groups, by the numbers of their tickets.
#[derive(Default)]
struct Kept {
    claims: BTreeMap<u64, (u64, Claim)>,
    last_number: u64,
}

impl TurnKeeper {
    pub(crate) fn new(me: PeerId, first: Raft, nodes_of_group: Option<NodesOfGroup>) -> Arc<Self> {
        let cores = thread::available_parallelism().map_or(1, NonZero::get);
        let lanes = (0..(cores / CORES_PER_LANE).max(1)).map(|_| Arc::default()).collect();
        Arc::new(Self { me, first, lanes, nodes_of_group, kept: Mutex::default() })
    }

    /// Asks for a turn for `group`, which this node leads.
    pub(crate) fn ask(self: &Arc<Self>, group: u64, claim: Claim) {
        let giver = self.first.status().leader.filter(|leader| *leader != self.me);
        let Some(end) = giver.and_then(|leader| self.first.end_to(leader)) else {
            return self.ask_here(group, claim);
        };

        let ticket = Ticket { node: self.me, group, number: self.keep(group, claim) };
        let keeper = Arc::downgrade(self);
        let on_end = move |refusal: Option<Vec<u8>>| {
            let Some(keeper) = keeper.upgrade() else { return };
            match (keeper.take(ticket), refusal) {
                (Some(claim), Some(_)) => claim(None),
                (Some(claim), None) => keeper.ask_here(group, claim),
                (None, _) => {}
            }
        };
        // After a time-out each node would give out its own turns, and their replies could meet at one node.
        end.start(KV_ASK_TURN, encode(ticket), Completion::new(on_end).patient());

        // The giver may have been forgotten just before the claim was kept.
        if self.first.status().leader != giver
            && let Some(claim) = self.take(ticket)
        {
            self.ask_here(group, claim);
        }
    }

    /// Stops waiting for the node that gave out the turns, because the first group has lost that leader.
    pub(crate) fn forget_giver(&self) {
        let claims = std::mem::take(&mut self.kept.lock().claims);
        for (group, claim) in claims.into_values() {
            self.ask_here(group, claim);
        }
    }

    /// Serves [`KV_ASK_TURN`].
    pub(crate) fn on_asked(&self, ticket: Ticket, refusal: ReplySlot) {
        let first = self.first.clone();
        let claim = move |turn: Option<Turn>| {
            let Some(mut turn) = turn else { return refusal.reply(Vec::new()) };
            if let Some(end) = first.end_to(ticket.node) {
                let on_end = Completion::new(move |reply| {
                    if reply.as_deref() == Some(WASTED) {
                        turn.set_wasted();
                    }
                    drop((refusal, turn));
                });
                end.start(KV_GIVE_TURN, encode(ticket), on_end);
            }
        };
        self.ask_here(ticket.group, Box::new(claim));
    }

    /// Serves [`KV_GIVE_TURN`].
    pub(crate) fn on_given(&self, ticket: Ticket, reply: ReplySlot) {
        let turn = RemoteTurn { reply: Some(reply), is_wasted: false };
        if let Some(claim) = self.take(ticket) {
            claim(Some(Box::new(turn)));
        }
    }

    /// A group always uses the same lane, so it has one turn at a time.
    fn ask_here(&self, group: u64, claim: Claim) {
        let nodes = self.nodes_of_group.as_ref().and_then(|nodes_of| nodes_of(group));
        let hosts = nodes.filter(|nodes| !nodes.is_empty()).map_or(Hosts::All, Hosts::Only);
        self.lanes[group as usize % self.lanes.len()].ask(claim, hosts, Instant::now());
    }

    /// Keeps `claim`, and returns its number. The oldest claim makes room: its giver may hang.
    fn keep(&self, group: u64, claim: Claim) -> u64 {
        let mut kept = self.kept.lock();
        kept.last_number += 1;
        let number = kept.last_number;
        kept.claims.insert(number, (group, claim));
        let oldest = (kept.claims.len() > WAITING_MAX).then(|| kept.claims.pop_first());
        drop(kept);

        if let Some((_, (_, claim))) = oldest.flatten() {
            claim(None);
        }
        number
    }

    fn take(&self, ticket: Ticket) -> Option<Claim> {
        self.kept.lock().claims.remove(&ticket.number).map(|(_, claim)| claim)
    }
}

/// A turn that another node has given. Its end is the reply to that node's call.
struct RemoteTurn {
    reply: Option<ReplySlot>,
    is_wasted: bool,
}

impl HeldTurn for RemoteTurn {
    fn set_wasted(&mut self) {
        self.is_wasted = true;
    }
}

impl Drop for RemoteTurn {
    fn drop(&mut self) {
        if let Some(reply) = self.reply.take() {
            reply.reply(if self.is_wasted { WASTED.to_vec() } else { Vec::new() });
        }
    }
}

fn encode(ticket: Ticket) -> Vec<u8> {
    codec::encode(&ticket).expect("a ticket is three numbers")
}
