//! The clerks: clients with sessions. A clerk numbers each request and retries it, at any node,
//! until it is answered or the clerk gives up.

use std::cmp::Ordering;
use std::ops::Range;
use std::rc::Rc;
use std::time::{Duration, Instant};

use oarlock_kvserver::{Answer, Answers, ClientId, KvReply, Op, Refused};
use oarlock_linearizability::{Action, Operation};
use oarlock_raft::PeerId;
use oarlock_raft::simulation::Peer;

use crate::cluster::event::{Attempt, ClerkReply, Event};
use crate::cluster::state::clerks::{KEY_COUNT, OpenOperation, key};
use crate::cluster::world::Cluster;
use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{Draw, micros, millis, secs};
use crate::mutant::ServiceMutant;

/// How long a clerk waits for the reply to one attempt.
const ATTEMPT_TIMEOUT: Range<Duration> = millis(175)..millis(700);
/// How long a clerk pauses after a rejection.
const BACKOFF: Range<Duration> = millis(5)..millis(60);
/// While there are faults, a clerk abandons an operation after this time.
const GIVE_UP_AFTER: Duration = secs(6);
/// A node that is not the leader replies with a hint about who is. This is the share of retries that ignore the hint,
/// and go to a random node.
const IGNORE_HINT_PERMILLE: u64 = 300;
/// The share of redirects to the leader that a clerk follows immediately, without a backoff.
const RETRY_AT_ONCE_PERMILLE: u64 = 800;
/// The share of reads that go to the leader with the lowest term, which may have been deposed.
const READ_AT_OLDEST_LEADER_PERMILLE: u64 = 400;

impl Cluster {
    /// A clerk issues a random operation, unless it is busy or resting, and schedules its next
    /// wake-up.
    pub(crate) fn on_clerk_wakes(&mut self, clerk: usize) {
        let longest = self.clerks.think_time_max;
        let think_time = longest / 10..longest + micros(1);
        self.engine.schedule_within(think_time, Event::ClerkWakes { clerk });

        let is_busy = self.clerks.all[clerk].open_seqs.len() >= self.config.workload.open_max;
        if !self.clerks.are_resting && !is_busy {
            let op = self.random_op();
            self.issue(clerk, op);
        }
    }

    fn random_op(&mut self) -> Op {
        let random = &mut self.engine.random;
        let key = key(random.below(KEY_COUNT)).into();
        // Every written value is unique, so a read shows which writes it has seen.
        let value = format!("{}.", self.clerks.next_operation).into_bytes().into();

        let extra_reads = self.config.workload.extra_reads_permille;
        let is_extra_read = extra_reads > 0 && !self.engine.healed && random.permille(extra_reads);
        match random.below(10) {
            _ if is_extra_read => Op::Get { key },
            0..4 if self.config.allows_reads() => Op::Get { key },
            4..6 => Op::Put { key, value },
            _ => Op::Append { key, value },
        }
    }

    /// A clerk opens an operation and makes the first attempt.
    pub(crate) fn issue(&mut self, clerk: usize, op: Op) {
        let number = self.clerks.next_operation;
        self.clerks.next_operation += 1;

        let operation = OpenOperation {
            clerk,
            client: self.clerks.all[clerk].client,
            seq: self.clerks.all[clerk].open_seq(),
            op,
            issued: self.engine.now,
            observed_index: self.clerks.observed_index,
            attempt: 0,
        };
        self.clerks.open.insert(number, operation);
        self.engine.count(Counter::Requests);
        self.attempt(number, None);
    }

    /// Sends one attempt of the unanswered operation `number` to a node. `hint` is the leader that the previous reply
    /// named, if any.
    fn attempt(&mut self, number: u64, hint: Option<PeerId>) {
        let random_node = self.random_contact();
        let ignores_hint = self.engine.random.permille(IGNORE_HINT_PERMILLE);
        let is_read = matches!(self.clerks.open[&number].op, Op::Get { .. });
        let seeks_stale_read =
            is_read && self.engine.random.permille(READ_AT_OLDEST_LEADER_PERMILLE);
        let oldest_leader = self.oldest_leader().filter(|_| seeks_stale_read);

        let operation = self.clerks.open.get_mut(&number).expect("the operation is open");
        operation.attempt += 1;
        let is_retry = operation.attempt > 1;
        let attempt = Attempt { operation: number, number: operation.attempt };

        let clerk = &mut self.clerks.all[operation.clerk];
        match hint.filter(|_| !ignores_hint) {
            Some(leader) => clerk.leader_guess = leader,
            None if is_retry => clerk.leader_guess = random_node,
            None => {}
        }
        let node = oldest_leader.unwrap_or(clerk.leader_guess);

        if is_retry && self.mutant == Some(ServiceMutant::RetriesUnderNewNumber) {
            clerk.open_seqs.remove(&operation.seq);
            operation.seq = clerk.open_seq();
        }
        let request = Rc::new(clerk.request_for(operation));
        let text = format_args!("C{} sends operation {number} to S{node}", operation.clerk);
        self.engine.record("CLNT", &[number, node.0], text);

        let message = match self.choose_reader(node, is_read) {
            Some(reader) => {
                Event::FollowerReadRequest { node: reader, leader: node, attempt, request }
            }
            None => Event::ClerkRequest { node, attempt, request },
        };
        self.engine.send(message);
        self.engine.schedule_within(ATTEMPT_TIMEOUT, Event::ClerkTimeout(attempt));
    }

    /// Decides whether an operation becomes a follower read, and returns the node that serves it. That node will ask
    /// `leader` for the read index. Returns `None` for a write, and for a read that goes directly to `leader`.
    fn choose_reader(&mut self, leader: PeerId, is_read: bool) -> Option<PeerId> {
        match self.engine.random.below(4) {
            0 if is_read => Some(self.random_contact()),
            1 if is_read => self.random_peer_by_term(leader, Ordering::Equal),
            2 if is_read => self.random_peer_by_term(leader, Ordering::Greater),
            _ => None,
        }
    }

    /// Chooses a random running node other than `node`, whose term is less than, equal to or greater than the term of
    /// `node`, as `ordering` specifies.
    fn random_peer_by_term(&mut self, node: PeerId, ordering: Ordering) -> Option<PeerId> {
        let term = self.nodes[node].peer()?.current_term();
        let others = self.nodes.peers().filter(|peer| peer.id() != node);
        let matching = others.filter(|peer| peer.current_term().cmp(&term) == ordering);
        let ids: Vec<PeerId> = matching.map(Peer::id).collect();
        (!ids.is_empty()).then(|| self.engine.random.pick(&ids))
    }

    pub(crate) fn on_clerk_reply(&mut self, ClerkReply { node, attempt, reply }: &ClerkReply) {
        let number = attempt.operation;
        let Some(operation) = self.clerks.open.get(&number).cloned() else { return };
        if !matches!(reply, KvReply::Answers(_)) {
            let text = format_args!("S{node} rejects operation {number}: {reply:?}");
            self.engine.record("CLNT", &[number, node.0], text);
        }

        match reply {
            KvReply::Answers(answers) => {
                self.clerks.all[operation.clerk].leader_guess = *node;
                self.complete(number, &operation, answers);
            }
            KvReply::Refused(refused) => self.on_session_refusal(number, &operation, *refused),
            KvReply::TooLarge => unreachable!("no clerk sends a large request"),
            // The latest attempt will get its own reply or timeout.
            _ if attempt.number != operation.attempt => {}
            KvReply::NotLeader { leader } => self.retry(number, *leader),
            _ => self.retry(number, None),
        }
    }

    /// Retries a rejected operation: at once at the leader that `hint` names, or after a pause.
    fn retry(&mut self, number: u64, hint: Option<PeerId>) {
        if hint.is_some() && self.engine.random.permille(RETRY_AT_ONCE_PERMILLE) {
            return self.attempt(number, hint);
        }
        // The backoff is modelled as an attempt that sends nothing and has a short timeout.
        let operation = self.clerks.open.get_mut(&number).expect("the operation is open");
        operation.attempt += 1;
        let pause = Attempt { operation: number, number: operation.attempt };
        self.engine.schedule_within(BACKOFF, Event::ClerkTimeout(pause));
    }

    pub(crate) fn on_clerk_timeout(&mut self, attempt: Attempt) {
        let number = attempt.operation;
        let Some(operation) = self.clerks.open.get(&number) else { return };
        if operation.attempt != attempt.number {
            return;
        }
        if !self.engine.healed && self.engine.now > operation.issued + GIVE_UP_AFTER {
            self.abandon(number);
        } else {
            self.attempt(number, None);
        }
    }

    /// Checks the answer to an operation, and adds the operation to the history.
    fn complete(&mut self, number: u64, operation: &OpenOperation, answers: &Answers) {
        let checks = &mut self.engine.checks;
        let answer = &answers[0];
        let (action, index) = if let Op::Get { key } = &operation.op {
            let found: &[u8] = match answer {
                Answer::Bytes(value) => value,
                _ => &[],
            };
            let index = self.oracle.check_read(key, found, operation.observed_index, checks);
            self.engine.count(Counter::Reads);
            (Action::Get { found: text(found) }, index)
        } else {
            let request = (operation.client, operation.seq);
            let index = self.oracle.check_write(request, answers, operation.observed_index, checks);
            self.engine.count(Counter::Writes);
            (write_action(&operation.op).expect("a clerk puts or appends"), index)
        };
        self.clerks.observed_index = self.clerks.observed_index.max(index);

        let text = format_args!("C{} gets {answer:?} for operation {number}", operation.clerk);
        self.engine.record("CLNT", &[number, index], text);
        self.add_to_history(operation, action, Some(self.engine.now));
        self.clerks.close(number);

        if !matches!(operation.op, Op::Get { .. }) {
            self.read_at_deposed_leader(operation);
        }
    }

    /// Tries to provoke a stale read. If a deposed leader still believes that it leads, the clerk sends it a read of
    /// the key that `write` has just changed. That leader cannot know the write, so it must not answer. Random reads
    /// would rarely hit this moment.
    fn read_at_deposed_leader(&mut self, write: &OpenOperation) {
        if self.engine.healed || !self.config.allows_reads() || self.leaders().count() < 2 {
            return;
        }
        self.clerks.all[write.clerk].leader_guess = self.oldest_leader().expect("two peers lead");
        self.issue(write.clerk, Op::Get { key: key_of(&write.op).to_vec().into() });
    }

    /// Handles a request that the store's session table, which deduplicates retries, has refused. That is legitimate
    /// only in runs in which the table is so small that sessions are evicted.
    fn on_session_refusal(&mut self, number: u64, operation: &OpenOperation, refused: Refused) {
        let OpenOperation { client, seq, .. } = *operation;
        self.engine.require(Invariant::ExactlyOnce, self.config.evicts_sessions(), || {
            format!("the open request {seq} of {client} is refused: {refused}")
        });

        if let Refused::NoSession { renew_at } = refused {
            let nonce = self.engine.random.next_u64();
            let clerk = &mut self.clerks.all[operation.clerk];
            if clerk.client == client {
                clerk.renew_session(ClientId { born: renew_at, nonce });
            }
        }
        // Do not retry the operation in a new session. An earlier attempt may have been executed, and the new session
        // could not detect the duplicate.
        self.abandon(number);
    }

    /// Gives up on an operation. A write stays in the history, because it may have taken effect.
    fn abandon(&mut self, number: u64) {
        let operation = self.clerks.open[&number].clone();
        if let Some(action) = write_action(&operation.op) {
            self.add_to_history(&operation, action, None);
        }
        self.clerks.close(number);
    }

    fn add_to_history(&mut self, operation: &OpenOperation, action: Action, end: Option<Instant>) {
        let start = self.engine.start;
        self.clerks.history.push(Operation {
            client: operation.clerk,
            key: text(key_of(&operation.op)),
            action,
            called: operation.issued - start,
            returned: end.map(|end| end - start),
        });
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn key_of(op: &Op) -> &[u8] {
    match op {
        Op::Get { key } | Op::Put { key, .. } | Op::Append { key, .. } => key,
        other => unreachable!("no clerk sends {other:?}"),
    }
}

/// The checker's form of a write; `None` for a read.
fn write_action(op: &Op) -> Option<Action> {
    match op {
        Op::Put { value, .. } => Some(Action::Put(text(value))),
        Op::Append { value, .. } => Some(Action::Append(text(value))),
        _ => None,
    }
}
