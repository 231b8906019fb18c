//! The checks of the clients that are blocked on a job queue (*waiters*): invariants 204 and 205.

use oarlock_raft::PeerId;

use crate::cluster::state::node::Process;
use crate::cluster::state::waiters::Stage;
use crate::cluster::trackers::queues::QueueStates;
use crate::cluster::world::Cluster;
use crate::engine::invariant::Invariant;
use crate::queues::action::Queue;

impl Cluster {
    /// Called when node `id` has applied an entry that results in `states`. If the awaited queue
    /// has jobs, the node's waiters now have a reason to pop.
    pub(super) fn note_jobs_at(&mut self, id: PeerId, states: &QueueStates) {
        if self.config.workload.awaited_queue.is_some_and(|queue| states.has_jobs(queue)) {
            self.nodes[id].running().waiters.waits().for_each(|wait| wait.has_sign_of_job = true);
        }
    }

    /// Checks that the waiters of node `id` are not all asleep while `queue` has jobs. A lagging
    /// node is skipped, because it may still see a job that its waiters know is gone.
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

    /// Checks that a waiter that is about to send its pop through the log has evidence of a job.
    pub(crate) fn check_waiter_may_write(&mut self, id: PeerId, client: usize) {
        let wait = self.nodes[id].running().waiters.clients[client].wait.as_ref();
        let has_reason = wait.is_some_and(|wait| wait.has_sign_of_job);
        self.engine.require(Invariant::IdleWaitersOnlyRead, has_reason, || {
            format!("waiter {client} of S{id} writes without evidence that a job exists")
        });
    }
}
