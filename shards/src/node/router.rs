//! Sends each operation of a request to the group that owns its slot.
//!
//! A request goes in rounds. A round makes one call to each group concerned, so the operations of a slot keep their
//! order, and a transaction is one entry. An operation goes elsewhere only after a group has answered that it did not
//! execute it; so it takes effect once. An operation on all groups has a round to itself.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, at, never, select};
use oarlock_kvserver::resp::{Done, Store};
use oarlock_kvserver::sharding::{Scope, scope_of};
use oarlock_kvserver::{
    Answer, Answers, ExecuteError, KeyCounts, NodeStatus, Op, OpError, Request,
};
use oarlock_raft::PeerId;
use oarlock_rpc::codec;
use parking_lot::Mutex;

use super::local_groups::{LocalGroups, UNKNOWN};
use super::messages::{FIRST, ShardCommand, ShardOutput};
use super::replies::merge;
use crate::config::GroupId;
use crate::sessions::RequestId;
use crate::slots::{SlotSet, Slots};

/// How long a request waits for a slot that is between two owners.
const PATIENCE: Duration = Duration::from_secs(3);
const PAUSE_MAX: Duration = Duration::from_millis(20);

const NO_FLUSH: &[u8] =
    b"-TRYAGAIN slots are moving; flush when `oarlock group list` shows that they have\r\n";

#[derive(Clone)]
pub(super) struct Router {
    pub(super) hosted: Arc<LocalGroups>,
    /// To the thread that begins further rounds, with the time for it.
    pub(super) later: Sender<(Instant, Job)>,
}

/// A request that has not ended.
pub(super) struct Job {
    ops: Vec<(Scope, Op)>,
    answers: Vec<Option<Answer>>,
    id: Option<RequestId>,
    /// What groups have answered in this round to an operation on all of them.
    parts: Vec<(SlotSet, Answer)>,
    error: Option<ExecuteError>,
    may_have_written: bool,
    /// Rounds in a row that left an operation unanswered, and when the first of them ended.
    misses: u32,
    missed_at: Option<Instant>,
    done: Option<Done>,
}

/// Ends when the last of its calls drops it.
struct Round {
    job: Mutex<Option<Job>>,
    /// The operations that it is for.
    span: Range<usize>,
    later: Sender<(Instant, Job)>,
}

impl Router {
    /// Executes `ops` at their groups. Each of `transactions` is one atomic step, or is refused whole.
    pub(super) fn route(
        &self,
        ops: Vec<Op>,
        transactions: &[Range<usize>],
        id: Option<RequestId>,
        done: Done,
    ) {
        let mut scopes: Vec<_> = ops.iter().map(scope_of).collect();
        for range in transactions.iter().filter(|range| range.len() > 1) {
            let scopes = &mut scopes[range.clone()];
            scopes.fill(scopes.iter().try_fold(Scope::Any, |all, one| all.with((*one)?)));
        }
        let is_moving = self.hosted.view.get().is_moving();
        let refusal = |(scope, op): (&Result<Scope, OpError>, &Op)| match scope {
            Ok(Scope::AllKeys) if is_moving && !op.is_read() => {
                Some(Answer::Reply(NO_FLUSH.into()))
            }
            _ => scope.err().map(Answer::Error),
        };
        let answers = scopes.iter().zip(&ops).map(refusal).collect();
        let ops = scopes.into_iter().map(|scope| scope.unwrap_or(Scope::Any)).zip(ops).collect();
        let (parts, done) = (Vec::new(), Some(done));
        self.begin_round(Job {
            ops,
            answers,
            id,
            parts,
            error: None,
            may_have_written: false,
            misses: 0,
            missed_at: None,
            done,
        });
    }

    fn begin_round(&self, job: Job) {
        let view = self.hosted.view.get();
        let Some(first) = job.answers.iter().position(Option::is_none) else { return };
        let mut by_group: BTreeMap<GroupId, (Vec<usize>, Vec<_>)> = BTreeMap::new();
        let mut span = first..first + 1;
        for (at, (scope, op)) in
            job.ops.iter().enumerate().filter(|(at, _)| job.answers[*at].is_none())
        {
            let slot = match scope {
                Scope::Slot(slot) => *slot,
                Scope::Any => 0,
                Scope::AllKeys | Scope::AllScripts => break,
            };
            let (places, ops) =
                by_group.entry(view.owners(slot)[job.misses as usize % 2]).or_default();
            places.push(at);
            ops.push((slot, op.clone()));
            span.end = at + 1;
        }
        let mut calls: Vec<_> = by_group
            .into_iter()
            .map(|(group, (places, ops))| (group, places, ShardCommand::Ops(ops, job.id)))
            .collect();
        if calls.is_empty() {
            calls.extend(
                view.groups().into_iter().map(|group| {
                    (group, vec![first], ShardCommand::Whole(job.ops[first].1.clone()))
                }),
            );
        }
        let round = Arc::new(Round { job: Mutex::new(Some(job)), span, later: self.later.clone() });
        for (group, places, call) in calls {
            let round = Arc::clone(&round);
            self.hosted.call(group, &call, move |outcome| {
                round.job.lock().as_mut().expect("the round has not ended").take(&places, outcome);
            });
        }
    }

    /// The thread that begins further rounds, until `stop` is closed.
    pub(super) fn run(&self, jobs: &Receiver<(Instant, Job)>, stop: &Receiver<()>) {
        let mut waiting: Vec<(Instant, Job)> = Vec::new();
        loop {
            let next = waiting.iter().map(|(due, _)| *due).min().map_or_else(never, at);
            select! {
                recv(jobs) -> job => waiting.extend(job),
                recv(next) -> _ => {}
                recv(stop) -> _ => return,
            }
            let now = Instant::now();
            waiting
                .extract_if(.., |(due, _)| *due <= now)
                .for_each(|(_, job)| self.begin_round(job));
        }
    }
}

impl Job {
    /// Takes the outcome of the call for the operations at `places`.
    fn take(&mut self, places: &[usize], outcome: Result<ShardOutput, ExecuteError>) {
        match outcome {
            Ok(ShardOutput::Answers(answers)) => {
                for (&at, answer) in places.iter().zip(answers.iter()) {
                    if *answer != Answer::Error(OpError::NotRouted) {
                        self.may_have_written |= !self.ops[at].1.is_read();
                        self.answers[at] = Some(answer.clone());
                    }
                }
            }
            Ok(ShardOutput::Whole(owned, answer)) => {
                self.may_have_written |= !self.ops[places[0]].1.is_read();
                self.parts.push((owned, answer));
            }
            // The group does not run here yet, or any more.
            Err(ExecuteError::Stopped) => {}
            other => {
                let error = other.err().unwrap_or(UNKNOWN);
                self.may_have_written |= error.may_have_taken_effect();
                self.error = Some(error);
            }
        }
    }
}

impl Drop for Round {
    fn drop(&mut self) {
        let Some(mut job) = self.job.get_mut().take().filter(|job| job.error.is_none()) else {
            return;
        };
        if !job.parts.is_empty() {
            job.answers[self.span.start] =
                merge(job.ops[self.span.start].0, std::mem::take(&mut job.parts));
        }
        if job.answers.iter().all(Option::is_some) {
            return;
        }
        let now = Instant::now();
        if job.answers[self.span.clone()].iter().all(Option::is_some) {
            (job.misses, job.missed_at) = (0, None);
        } else {
            job.misses += 1;
            job.missed_at.get_or_insert(now);
        }
        let waited = now - job.missed_at.unwrap_or(now);
        if waited > PATIENCE {
            let reason = "a slot is between two groups; see `oarlock group list`".to_owned();
            job.error = Some(ExecuteError::NoLeader { reason });
        } else {
            _ = self.later.send((now + (waited / 8).min(PAUSE_MAX), job));
        }
    }
}

/// A job ends by being dropped, so its caller gets a result also when the node stops.
impl Drop for Job {
    fn drop(&mut self) {
        let answers: Option<Vec<Answer>> = self.answers.drain(..).collect();
        let error = self.error.take().unwrap_or(ExecuteError::Stopped);
        // Other errors tell clients that nothing of the request was executed.
        let error =
            if self.may_have_written && !error.may_have_taken_effect() { UNKNOWN } else { error };
        if let Some(done) = self.done.take() {
            done(answers.map(Answers::from).ok_or(error));
        }
    }
}

impl Store for Router {
    fn execute_with(&self, ops: Vec<Op>, done: Done) {
        let all = std::iter::once(0..ops.len()).collect();
        self.execute_batch(ops, all, done);
    }

    fn execute_batch(&self, ops: Vec<Op>, transactions: Vec<Range<usize>>, done: Done) {
        if self.hosted.view.is_sharded() {
            return self.route(ops, &transactions, None, done);
        }
        let router = self.clone();
        self.hosted.client.execute_with(ops, move |result| match result.as_deref() {
            // A second group was added, and this node has not applied that yet.
            Ok([Answer::Error(OpError::NotRouted), Answer::Bytes(request)]) => {
                match codec::decode::<Request>(request) {
                    Ok(request) => router.route(request.ops, &transactions, None, done),
                    Err(_) => done(Err(ExecuteError::TooLarge)),
                }
            }
            _ => done(result),
        });
    }

    fn status(&self) -> NodeStatus {
        let mut status = self.hosted.first.status();
        for (_, server) in self.hosted.other_servers() {
            let other = server.status();
            status.keys += other.keys;
            status.data_bytes += other.data_bytes;
        }
        status
    }

    fn key_counts(&self) -> KeyCounts {
        let mut counts = self.hosted.client.key_counts();
        for (_, server) in self.hosted.other_servers() {
            let other = server.client().key_counts();
            counts.keys[0] += other.keys[0];
            counts.expiring[0] += other.expiring[0];
            counts.expired += other.expired;
        }
        counts
    }

    fn slot_leaders(&self) -> Option<Vec<(Slots, PeerId)>> {
        let LocalGroups { view, me, .. } = &*self.hosted;
        // Every node takes every command, so any will do for a group that has no leader.
        let leader = |group| self.hosted.leader(group).or(self.hosted.leader(FIRST)).unwrap_or(*me);
        view.is_sharded().then(|| {
            view.get().ranges().into_iter().map(|(slots, group)| (slots, leader(group))).collect()
        })
    }
}
