//! The producers and workers of the job queues, from feature level 2 on.
//!
//! Each of their requests is submitted once, to a node that believes that it is the leader, and is never retried. So a
//! pop may be committed after its node has died. The worker's acknowledgement (ack) of a popped job may also be lost or
//! delayed.

use std::ops::Range;
use std::time::Duration;

use oarlock_kvserver::{Batch, Op, Request};
use oarlock_raft::PeerId;

use crate::cluster::event::Event;
use crate::cluster::trackers::queues::QUEUE_CLIENT;
use crate::cluster::world::Cluster;
use crate::engine::random::millis;
use crate::mutant::ServiceMutant;
use crate::queues::model::ActionId;

const TICK_INTERVAL: Range<Duration> = millis(10)..millis(150);

impl Cluster {
    /// Submits a queue request to each leader, until the faults end.
    pub(crate) fn on_queue_tick(&mut self) {
        if self.engine.healed {
            return;
        }
        self.engine.schedule_within(TICK_INTERVAL, Event::QueueTick);

        for id in self.nodes.ids() {
            if !self.is_active_leader(id) || self.level_at(id) < Batch::LEVEL {
                continue;
            }
            let now = self.engine.elapsed();
            let action = self.queues.model.begin(&mut self.engine.random, now);
            let request = self.queue_request(id, action);
            self.submit_without_reply(id, &request);
        }
    }

    /// Builds the request for a queue action that the reference model has just started. The caller must submit it at
    /// node `id` immediately, because it carries that node's current timestamp.
    pub(super) fn queue_request(&mut self, id: PeerId, (action, op): (ActionId, Op)) -> Request {
        let mut batch = Batch::default();
        batch.push(1, false);
        batch.takes_leases = self.mutant != Some(ServiceMutant::PopsWithoutLease);

        let seq = action as u64 + 1;
        let ops = vec![op, Op::Batch(batch)];
        let mut request = Request { client: QUEUE_CLIENT, seq, acked_below: seq, ops };
        self.timestamp(id, &mut request);

        let text = format_args!("S{id} submits request {seq} about a queue");
        self.engine.record("QUEUE", &[id.0, seq], text);
        request
    }
}
