//! Sends the outcomes of [leases](super::leases) to the store: confirmed, handed back, or extended.
//!
//! These *lease updates* join the next write request for their group, so a worker that pops in a loop needs only one log
//! entry for each job. If there is no such request within 20 ms, they are sent in a request of their own.
//!
//! A lease update is idempotent, so those of a failed request are sent again. The repeated
//! lease updates are not batched with commands, because their Raft group may be down, and that must
//! not make the commands for other groups fail.
//!
//! No request has lease updates for several groups. A slow group would delay such a request, and the other groups would
//! return their elements meanwhile.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use oarlock_keyspace::ClientFlags;
use oarlock_keyspace::{ANSWER_ITEM_BYTES, LeaseUpdate, Op, Receipt};

use crate::resp::batch::Batches;
use crate::resp::batch::closed_loop::Forecast;
use crate::resp::pipeline::positions::Positions;
use crate::resp::pipeline::{COMMANDS_MAX, Sharing, StoreRequest};
use crate::resp::server_state::RETRY_PAUSE;
use crate::resp::{Destination, Store};

/// How long a lease update waits for a request that it can join.
const WAIT_MAX: Duration = Duration::from_millis(20);

/// A lease update is not sent again after this time, since the store has returned its elements by then.
const RETRY_MAX: Duration = Duration::from_secs(10);

/// Each request with lease updates has a token, like a connection. These tokens begin here.
const FIRST_TOKEN: u64 = 1 << 63;

/// The lease updates that the store has not answered yet.
#[derive(Default)]
pub(in crate::resp) struct LeaseUpdates {
    new: Queue,
    /// The new ones, once it is known whose writes they can join.
    by_group: BTreeMap<Destination, Queue>,
    /// The lease updates whose request has failed.
    failed: Queue,
    /// By the tokens of their requests.
    in_flight: HashMap<u64, Vec<Pending>>,
    request_count: u64,
}

#[derive(Default)]
struct Queue {
    waiting: Vec<Pending>,
    /// When they are sent at the latest; `None` while there are none.
    due: Option<Instant>,
}

#[derive(Clone, Copy)]
struct Pending {
    receipt: Receipt,
    update: LeaseUpdate,
    since: Instant,
}

impl Pending {
    fn to_op(self) -> Op {
        Op::UpdateLease { receipt: self.receipt, update: self.update }
    }
}

impl Queue {
    fn extend(&mut self, more: impl Iterator<Item = Pending>, due: Instant) {
        self.waiting.extend(more);
        if !self.waiting.is_empty() {
            self.due.get_or_insert(due);
        }
    }

    /// Empties the queue if it is due, or `is_forced`.
    fn take_due(&mut self, now: Instant, is_forced: bool) -> Vec<Pending> {
        match self.due.take_if(|due| is_forced || *due <= now) {
            Some(_) => std::mem::take(&mut self.waiting),
            None => Vec::new(),
        }
    }
}

impl LeaseUpdates {
    pub(super) fn add(
        &mut self,
        receipts: impl Iterator<Item = Receipt>,
        update: LeaseUpdate,
        now: Instant,
    ) {
        let pending = receipts.map(|receipt| Pending { receipt, update, since: now });
        self.new.extend(pending, now + WAIT_MAX);
    }

    /// Passes the lease updates that are due, or that can join a write, to `batches`.
    pub(in crate::resp) fn send(&mut self, batches: &mut Batches, now: Instant) {
        for pending in self.new.take_due(now, true) {
            let group = batches.store.destination_of(&[pending.to_op()]);
            self.by_group
                .entry(group)
                .or_default()
                .extend([pending].into_iter(), pending.since + WAIT_MAX);
        }
        let groups = self.by_group.iter_mut();
        let new =
            groups.map(|(group, queue)| queue.take_due(now, batches.has_waiting_writes(*group)));
        let new: Vec<_> =
            new.filter(|due| !due.is_empty()).map(|due| (due, Sharing::Writes)).collect();
        let failed = split_by_group(self.failed.take_due(now, false), &*batches.store);
        let unbatched = failed.into_values().map(|due| (due, Sharing::None));

        for (all, sharing) in new.into_iter().chain(unbatched) {
            for some in all.chunks(COMMANDS_MAX) {
                let token = FIRST_TOKEN + self.request_count;
                self.request_count += 1;
                self.in_flight.insert(token, some.to_vec());

                let request = request_for(some, sharing);
                let forecast = Forecast::default();
                let queued = match sharing {
                    Sharing::Writes => batches.push(token, request, forecast, now),
                    _ => batches.push_again(token, request, forecast, now),
                };
                if queued.is_err() {
                    self.on_result(token, false, now);
                }
            }
        }
    }

    /// Handles the result of the request with `token`. Does nothing for the token of a connection.
    pub(super) fn on_result(&mut self, token: u64, is_answered: bool, now: Instant) {
        if let Some(sent) = self.in_flight.remove(&token).filter(|_| !is_answered) {
            let still_useful = sent.into_iter().filter(|pending| now < pending.since + RETRY_MAX);
            self.failed.extend(still_useful, now + RETRY_PAUSE);
        }
    }

    /// When [`send`](Self::send) must be called at the latest.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let queues = self.by_group.values().chain([&self.new, &self.failed]);
        queues.filter_map(|queue| queue.due).min()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.deadline().is_none() && self.in_flight.is_empty()
    }
}

fn split_by_group(all: Vec<Pending>, store: &dyn Store) -> BTreeMap<Destination, Vec<Pending>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for pending in all {
        groups.entry(store.destination_of(&[pending.to_op()])).or_default().push(pending);
    }
    groups
}

fn request_for(updates: &[Pending], sharing: Sharing) -> StoreRequest {
    StoreRequest {
        ops: updates.iter().map(|pending| pending.to_op()).collect(),
        bytes: updates.len() * size_of::<Op>(),
        answer_bytes_max: updates.len() * ANSWER_ITEM_BYTES,
        sharing,
        transactions: Positions::default(),
        caller: None,
        flags: ClientFlags::default(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde::Deserialize as _;
    use serde::de::value::{Error, SeqDeserializer};

    use super::*;
    use crate::error::BatchDone;
    use crate::resp::event_queue::EventQueue;
    use crate::resp::event_queue::poller::Poller;
    use crate::resp::{BatchRequest, Done};
    use crate::status::NodeStatus;

    fn receipt_in(slot: u8) -> Receipt {
        Receipt::deserialize(SeqDeserializer::<_, Error>::new([0, slot, 0, 0].into_iter())).unwrap()
    }

    /// A store in which slot 0 is in group 1, and every other slot is in group 2.
    struct TwoGroups;

    impl Store for TwoGroups {
        fn execute_with(&self, _: Vec<Op>, _: Done) {}

        fn execute_batch(&self, _: BatchRequest, _: BatchDone) {}

        fn destination_of(&self, ops: &[Op]) -> Destination {
            let is_first =
                matches!(ops, [Op::UpdateLease { receipt, .. }] if *receipt == receipt_in(0));
            Destination::Group(if is_first { 1 } else { 2 })
        }

        fn status(&self) -> NodeStatus {
            unreachable!("a batch asks for no status")
        }
    }

    #[test]
    fn the_lease_extensions_of_different_groups_do_not_share_a_request() {
        let events = Arc::new(EventQueue::new(Poller::new().unwrap()));
        let mut batches = Batches::new(Arc::new(TwoGroups), events);
        let now = Instant::now();
        let mut updates = LeaseUpdates::default();
        updates.add([1, 0, 2].map(receipt_in).into_iter(), LeaseUpdate::Extend, now);
        updates.send(&mut batches, now + WAIT_MAX);

        let mut sizes: Vec<_> = updates.in_flight.values().map(Vec::len).collect();
        sizes.sort_unstable();
        assert_eq!(sizes, [1, 2]);
    }
}
