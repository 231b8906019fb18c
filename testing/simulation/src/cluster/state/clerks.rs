//! The state of the clerks, the clients of the key-value service, and of their open operations.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use oarlock_kvserver::{ClientId, Op, Request};
use oarlock_linearizability::History;
use oarlock_raft::{Index, PeerId};

/// How many keys the clerks use. With few keys, operations conflict often.
pub(crate) const KEY_COUNT: u64 = 4;

pub(crate) fn key(number: u64) -> Vec<u8> {
    format!("k{number}").into_bytes()
}

pub(crate) fn all_keys() -> impl Iterator<Item = Vec<u8>> {
    (0..KEY_COUNT).map(key)
}

/// A client with a session.
#[derive(Debug)]
pub(crate) struct Clerk {
    pub(crate) client: ClientId,
    next_seq: u64,
    /// The sequence numbers of the session's open operations.
    pub(crate) open_seqs: BTreeSet<u64>,
    /// The node that the clerk believes to be the leader.
    pub(crate) leader_guess: PeerId,
}

impl Clerk {
    pub(crate) fn new(nonce: u64) -> Self {
        Self {
            client: ClientId { born: 0, nonce },
            next_seq: 1,
            open_seqs: BTreeSet::new(),
            leader_guess: PeerId(1),
        }
    }

    /// Takes the next sequence number and marks it as open.
    pub(crate) fn open_seq(&mut self) -> u64 {
        let seq = self.next_seq;
        self.next_seq += 1;
        self.open_seqs.insert(seq);
        seq
    }

    /// Abandons the session and continues as `client`.
    pub(crate) fn renew_session(&mut self, client: ClientId) {
        self.client = client;
        self.next_seq = 1;
        self.open_seqs.clear();
    }

    /// Builds the request for `operation`. The request also tells the store which cached results it may discard: those
    /// with a lower sequence number than the clerk's oldest unanswered operation.
    pub(crate) fn request_for(&self, operation: &OpenOperation) -> Request {
        let acked_below = if self.client == operation.client {
            self.open_seqs.first().copied().unwrap_or(self.next_seq)
        } else {
            1
        };
        let ops = vec![operation.op.clone()];
        Request { client: operation.client, seq: operation.seq, acked_below, ops }
    }
}

/// An operation that has not been answered yet.
#[derive(Clone, Debug)]
pub(crate) struct OpenOperation {
    pub(crate) clerk: usize,
    /// The clerk's session when the operation was issued.
    pub(crate) client: ClientId,
    pub(crate) seq: u64,
    pub(crate) op: Op,
    pub(crate) issued: Instant,
    /// The value of [`Clerks::observed_index`] when the operation was issued.
    pub(crate) observed_index: Index,
    /// The number of the latest attempt.
    pub(crate) attempt: u32,
}

/// All clerks of a run.
pub(crate) struct Clerks {
    pub(crate) all: Vec<Clerk>,
    /// The open operations, by their numbers.
    pub(crate) open: BTreeMap<u64, OpenOperation>,
    pub(crate) next_operation: u64,
    /// Whether the clerks issue no new operations.
    pub(crate) are_resting: bool,
    /// The longest pause of a clerk between two operations.
    pub(crate) think_time_max: Duration,
    /// The index of the latest write whose effect any clerk has observed.
    pub(crate) observed_index: Index,
    /// The operations that have ended, for the linearizability checker.
    pub(crate) history: History,
}

impl Clerks {
    pub(crate) fn new(all: Vec<Clerk>, think_time_max: Duration) -> Self {
        Self {
            all,
            open: BTreeMap::new(),
            next_operation: 1,
            are_resting: false,
            think_time_max,
            observed_index: 0,
            history: History::default(),
        }
    }

    /// Forgets an operation that was answered or abandoned.
    pub(crate) fn close(&mut self, number: u64) {
        let Some(operation) = self.open.remove(&number) else { return };
        let clerk = &mut self.all[operation.clerk];
        if clerk.client == operation.client {
            clerk.open_seqs.remove(&operation.seq);
        }
    }
}
