//! Tracks the workers that are connected to this coordinator. None of this state is replicated.

use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use crossbeam_channel::Sender;
use oarlock_rpc::{Completion, codec};

use crate::job::message::{PARKED_MAX, TaskReply};
use crate::job::rules::WorkerId;

/// After the job has ended, the maximum time that the coordinator waits for idle workers to ask for a task, so that it
/// can tell them to exit. They normally ask immediately, unless their machine is overloaded.
const DISMISSAL_MAX: Duration = Duration::from_secs(10);

/// After the job has ended, the maximum time that the coordinator waits for workers that are still running a task which
/// another worker has already finished.
const BUSY_DISMISSAL_MAX: Duration = Duration::from_secs(1);

/// A worker's request for a task that has no reply yet.
pub(super) struct OpenRequest {
    pub(super) worker: WorkerId,
    /// At this time the worker is told to ask again.
    expires_at: Instant,
    reply: Completion,
}

/// A pending shutdown: the program is waiting until the workers have been told that the job has
/// ended.
struct Dismissal {
    began: Instant,
    /// The program wakes when this is dropped.
    _done: Sender<()>,
}

#[derive(Default)]
pub(super) struct Workers {
    /// The requests of workers for which there is no task, oldest first.
    parked: VecDeque<OpenRequest>,
    /// The workers that have asked here, and have not yet been told that the job has ended.
    present: BTreeSet<WorkerId>,
    /// The processes that have disconnected and not reconnected.
    ///
    /// Only the leader can record a disconnection in the job's log. A follower keeps this set so that it can record the
    /// disconnections if it becomes the leader later.
    disconnected: BTreeSet<u64>,
    dismissal: Option<Dismissal>,
}

impl Workers {
    /// Notes that `worker` has asked for a task.
    pub(super) fn open_request(&mut self, worker: WorkerId, reply: Completion) -> OpenRequest {
        self.present.insert(worker);
        self.disconnected.remove(&worker.process);
        OpenRequest { worker, expires_at: Instant::now() + PARKED_MAX, reply }
    }

    pub(super) fn disconnect(&mut self, process: u64) {
        self.parked.retain(|request| request.worker.process != process);
        self.present.retain(|worker| worker.process != process);
        self.disconnected.insert(process);
    }

    pub(super) fn disconnected(&self) -> impl Iterator<Item = u64> {
        self.disconnected.iter().copied()
    }

    /// Holds a request back until there is a task for it.
    pub(super) fn park(&mut self, request: OpenRequest) {
        self.parked.push_back(request);
    }

    pub(super) fn has_parked(&self) -> bool {
        !self.parked.is_empty()
    }

    /// Takes out up to `count` parked requests, oldest first.
    pub(super) fn unpark(&mut self, count: usize) -> impl Iterator<Item = OpenRequest> {
        self.parked.drain(..count.min(self.parked.len()))
    }

    pub(super) fn reply(&mut self, request: OpenRequest, reply: &TaskReply) {
        if matches!(reply, TaskReply::Leave(_)) {
            self.present.remove(&request.worker);
        }
        match codec::encode(reply) {
            Ok(bytes) => request.reply.reply(bytes),
            Err(error) => log::error!(target: "JOB", "cannot reply to a worker: {error}"),
        }
    }

    /// Gives the same reply to `requests` and to all parked requests.
    pub(super) fn reply_to_all(&mut self, requests: Vec<OpenRequest>, reply: &TaskReply) {
        let parked = std::mem::take(&mut self.parked);
        for request in requests.into_iter().chain(parked) {
            self.reply(request, reply);
        }
    }

    /// Redirects `requests` and all parked requests to `leader`. This coordinator then forgets its workers, because it
    /// is now up to the leader to tell them when the job ends.
    pub(super) fn redirect(&mut self, requests: Vec<OpenRequest>, leader: Option<u64>) {
        self.reply_to_all(requests, &TaskReply::NotLeader(leader));
        self.present.clear();
    }

    /// Starts the wait before shutdown. `done` is dropped, which wakes its receiver, once all workers have been told
    /// that the job has ended or the wait has timed out.
    pub(super) fn begin_dismissal(&mut self, done: Sender<()>) {
        self.dismissal = Some(Dismissal { began: Instant::now(), _done: done });
    }

    /// The next time at which [`expire`](Self::expire) has work to do.
    pub(super) fn next_expiry(&self, now: Instant) -> Option<Instant> {
        let request = self.parked.iter().map(|request| request.expires_at).min();
        let dismissal = self.dismissal.as_ref().map(|dismissal| {
            let for_busy_workers = dismissal.began + BUSY_DISMISSAL_MAX;
            if now < for_busy_workers { for_busy_workers } else { dismissal.began + DISMISSAL_MAX }
        });
        request.into_iter().chain(dismissal).min()
    }

    /// Tells workers whose requests have been parked for too long to ask again. Also ends the wait before shutdown (the
    /// `Dismissal`) if all workers have been told of the job's end, or if that wait has timed out.
    pub(super) fn expire(&mut self, now: Instant, is_busy: impl Fn(WorkerId) -> bool) {
        while self.parked.front().is_some_and(|request| request.expires_at <= now) {
            let request = self.parked.pop_front().expect("the queue has a front");
            self.reply(request, &TaskReply::Wait);
        }

        let Some(dismissal) = &self.dismissal else { return };
        let waited = now.saturating_duration_since(dismissal.began);
        let is_over = self.present.is_empty()
            || waited >= DISMISSAL_MAX
            || (waited >= BUSY_DISMISSAL_MAX && self.present.iter().copied().all(is_busy));
        if is_over {
            self.dismissal = None;
        }
    }
}
