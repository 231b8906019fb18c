//! The checks of the clients that are blocked on a job queue (*waiters*): invariants 204 and 205.

use oarlock_raft::PeerId;

use crate::cluster::state::node::Process;
use crate::cluster::state::waiters::Stage;
use crate::cluster::trackers::queues::QueueStates;
use crate::cluster::world::Cluster;
use crate::engine::invariant::Invariant;
use crate::queues::action::Queue;

impl Cluster {
    /// Called when node `id` has applied an entry, after which its queues are in `states`. If the queue on which
    /// clients block has jobs, records that each of the node's blocked clients is now justified in sending a pop.
    pub(super) fn note_jobs_at(&mut self, id: PeerId, states: &QueueStates) {
        if self.config.workload.awaited_queue.is_some_and(|queue| states.has_jobs(queue)) {
            self.nodes[id].running().waiters.waits().for_each(|wait| wait.has_sign_of_job = true);
        }
    }

    /// Checks for a lost wake-up: while `queue` has jobs, at least one of the clients that are blocked at node `id`
    /// must be awake. A lagging node is skipped. Its state may still contain a job that, as its clients have learned
    /// from the leader, was already popped.
    pub(crate) fn check_no_wake_up_is_lost(&mut self, id: PeerId, queue: Queue) {
        let Process { peer, waiters, .. } = self.nodes[id].running();
        let applied = peer.applied();
        let do_all_sleep = waiters.waits().next().is_some()
            && waiters.waits().all(|wait| wait.stage == Stage::Asleep);
        if do_all_sleep && applied >= self.logs.commit_index() {
            let has_jobs = peer.machine().has_jobs(queue);
            self.engine.require(Invariant::NoWakeUpIsLost, !has_jobs, || {
                format!("all waiters of S{id} sleep, but {queue:?} has jobs at index {applied}")
            });
        }
    }

    /// Checks that a blocked client sends a pop, which costs a log entry, only if it has seen evidence that a job
    /// exists. Without such evidence it must use a read.
    pub(crate) fn check_waiter_may_write(&mut self, id: PeerId, client: usize) {
        let wait = self.nodes[id].running().waiters.clients[client].wait.as_ref();
        let has_reason = wait.is_some_and(|wait| wait.has_sign_of_job);
        self.engine.require(Invariant::IdleWaitersOnlyRead, has_reason, || {
            format!("waiter {client} of S{id} writes without evidence that a job exists")
        });
    }
}
