//! The session table: which requests of which clients have been executed, and their answers.
//!
//! A client may have several requests in flight. Each may be sent and appended to the log any
//! number of times, in any order. The table lets each request execute at most once, and gives every
//! duplicate the answer of that one execution. The table is part of the replicated state, so its
//! rules depend on nothing but the log.
//!
//! # The rules
//!
//! The table keeps a *session* for each client. A session stores the answers to the client's executed requests. It also
//! has a *floor*, a sequence number below which no answers are kept.
//!
//! A request carries its `client` id, its sequence number `seq`, and `acked_below`, the lowest sequence number for
//! which the client still awaits an answer. The table handles it as follows:
//!
//! 1. The floor rises to `acked_below`, and the answers below the floor are dropped.
//! 2. If `seq` is below the floor, the request is refused ([`Refused::Forgotten`]).
//! 3. If `seq` has an answer, the request gets that answer.
//! 4. If the request names a predecessor that has no answer and is not
//!    below the floor, the request is refused for now ([`Refused::TooEarly`]).
//! 5. Otherwise the request is executed, and its answer is kept.
//!
//! *Why no request is executed twice.* Only rule 5 executes a request. After that, rule 3 applies to a duplicate for as
//! long as its `seq` is at or above the floor. Once the floor has passed `seq`, rule 2 applies for ever, since the
//! floor never falls.
//!
//! The client raises the floor with `acked_below`, and only past requests that it has received an answer to, or has
//! abandoned. An abandoned request that is still in flight may be either executed or refused. That does not matter,
//! because its client no longer waits for it.
//!
//! *Why requests with predecessors stay in order.* Requests are lost and retried one by one, so the
//! log may have them in any order. By rule 4 a request is executed after its predecessor or not at
//! all. A request that rule 4 refuses leaves no answer, so its retry can still be executed.
//!
//! # Bounded memory
//!
//! - A session keeps at most [`Limits::answers_per_session`] answers. Beyond that, the answer with the lowest sequence
//!   number is dropped, and the floor rises past it.
//! - A session keeps at most [`Limits::bytes_per_session`] of answers. Beyond that, it drops the answers with the
//!   lowest sequence numbers. It still remembers that those requests were executed, and refuses their duplicates.
//! - The table keeps at most [`Limits::sessions`] sessions and [`Limits::bytes`] of answers. Beyond that, it evicts the
//!   session whose latest request has the lowest log index.
//!
//! # Telling a new client from an evicted one
//!
//! An unknown client is either new or evicted, and the request of an evicted client may have been
//! executed already. `seq == 1` does not prove that a client is new: its first request may have
//! been executed before the eviction. Nor does `seq > 1` prove an eviction, since a client's first
//! few requests may arrive in any order.
//!
//! So the table keeps a *horizon*: the highest log index at which any evicted session was used. In addition, each
//! client id contains the log index at which the client was [born](ClientId::born). This can be any index that had been
//! applied before the client's first request. An unknown client gets a session if `born ≥ horizon`. Otherwise it is
//! refused ([`Refused::NoSession`]).
//!
//! *Why an evicted client never gets a second session.* The table refuses any request whose log index is not above its
//! client's `born` index. So a session's last use is always above `born`. Evicting the session raises the horizon to at
//! least the index of that last use, so `born < horizon` holds from then on. This argument does not depend on `seq`, so
//! the order of the requests does not matter.
//!
//! A new client that knows no log index uses `born = 0`, which works until the table first evicts a session. After
//! that, such a client is refused once. The refusal contains a current log index, and the client starts again with a
//! new id whose `born` is that index.
//!
//! The client may resend the refused request under the new id only if it had sent that request just once. Otherwise an
//! earlier copy may have been executed before the session was evicted.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::SystemTime;

use oarlock_raft::Index;
use oarlock_rpc::codec::Wire;
use serde::{Deserialize, Serialize};

/// Identifies a client's session. A client keeps its id for as long as it remembers which requests
/// it has sent.
///
/// Two ids are the same only if both fields are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClientId {
    /// A log index that some peer had applied before the session's first request; 0 always
    /// qualifies. It lets the store tell a new client from one whose session it has evicted.
    pub born: Index,
    /// A random number.
    pub nonce: u64,
}

impl ClientId {
    /// A new id, for a session that begins after the log index `born`.
    pub fn random(born: Index) -> Self {
        // The hasher's keys come from the system's random number generator.
        let process_and_time = (std::process::id(), SystemTime::now());
        Self { born, nonce: RandomState::new().hash_one(process_and_time) }
    }
}

impl fmt::Display for ClientId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}@{}", self.nonce, self.born)
    }
}

/// The limits of the session table. They determine the replicated state, so every peer must use the
/// same limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of sessions.
    pub sessions: usize,
    /// The maximum number of answers kept for one client.
    pub answers_per_session: usize,
    /// The maximum size of the answers kept for one client.
    pub bytes_per_session: usize,
    /// The maximum size of the answers kept for all clients together. From feature level 2 on, the key-value store
    /// keeps at most 16 MiB.
    pub bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            sessions: 10_000,
            answers_per_session: 4096,
            bytes_per_session: 1 << 20,
            bytes: 256 << 20,
        }
    }
}

/// Why the session table did not let a request execute. Except after [`TooEarly`](Self::TooEarly),
/// a retry with the same request id will not be executed either.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refused {
    /// The client has no session, and its `born` index is too old to open one, because the client might be one whose
    /// session was evicted. If the client has sent this request only once, the request has not been executed.
    #[error("the session was evicted; begin a new one born at index {renew_at}")]
    NoSession {
        /// The log index at which a new [`ClientId`] should be born.
        renew_at: Index,
    },
    /// The request may have been executed earlier, and its answer is no longer kept.
    #[error("the request is older than what its session remembers")]
    Forgotten,
    /// The request's predecessor has not been executed, or the request's timestamp is from an earlier term. The request
    /// may be retried with the same request id.
    #[error("the request before it has not been executed yet")]
    TooEarly,
}

impl Wire for Refused {}

/// An answer that the table can keep for duplicates of its request.
pub trait CachedAnswer: Clone {
    /// The approximate memory that the answer takes. This figure decides what the table forgets, so
    /// it must be the same on every node and in every build.
    fn cost_bytes(&self) -> usize;

    /// The answer's bytes in a snapshot. They must not be empty.
    fn encode(&self) -> Vec<u8>;

    fn decode(bytes: &[u8]) -> Result<Self, String>;
}

/// The table's decision on a request.
#[derive(Debug, PartialEq, Eq)]
pub enum Admission<A> {
    /// Execute the request, and pass its answers to [`SessionTable::remember`].
    Execute,
    /// The request is a duplicate. These are the answers of its execution.
    Remembered(A),
    /// Do not execute the request.
    Refused(Refused),
}

/// The table's record of one client.
///
/// Invariants: every key of `answers` is at least `floor`, and `bytes` is the sum of the answers'
/// costs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session<A> {
    /// The log index of the client's latest request. It is unique among the sessions.
    pub last_used: Index,
    /// Requests with a lower sequence number are refused.
    pub floor: u64,
    /// The answers to executed requests by sequence number; `None` for an answer that is not kept.
    pub answers: BTreeMap<u64, Option<A>>,
    bytes: usize,
}

impl<A: CachedAnswer> Session<A> {
    /// A session without answers.
    pub fn new(last_used: Index, floor: u64) -> Self {
        Self { last_used, floor, answers: BTreeMap::new(), bytes: 0 }
    }

    /// Adds the answers to the request `seq`, without enforcing the limits.
    pub fn insert(&mut self, seq: u64, answers: Option<A>) {
        assert!(seq >= self.floor, "seq {seq} is below the floor {}", self.floor);
        self.bytes += cost_bytes(answers.as_ref());
        let previous = self.answers.insert(seq, answers);
        assert!(previous.is_none(), "seq {seq} is remembered twice");
    }

    /// Raises the floor, and drops the answers below it.
    fn raise_floor(&mut self, to: u64) {
        if to <= self.floor {
            return;
        }
        self.floor = to;
        while let Some(lowest) = self.answers.first_entry() {
            if *lowest.key() >= to {
                break;
            }
            self.bytes -= cost_bytes(lowest.remove().as_ref());
        }
    }

    /// Drops the answers with the lowest sequence numbers until the session is within `limits`. Each answer that is
    /// dropped because of the limit on bytes is passed to the callback `displaced`.
    fn enforce(&mut self, limits: &Limits, mut displaced: impl FnMut(u64, A)) {
        while self.answers.len() > limits.answers_per_session {
            let lowest = self.answers.first_key_value().map_or(self.floor, |(&seq, _)| seq);
            self.raise_floor(lowest + 1);
        }

        if self.bytes > limits.bytes_per_session {
            for (&seq, answers) in &mut self.answers {
                if let Some(answers) = answers.take() {
                    self.bytes -= answers.cost_bytes();
                    displaced(seq, answers);
                }
                if self.bytes <= limits.bytes_per_session {
                    break;
                }
            }
        }
    }
}

fn cost_bytes<A: CachedAnswer>(answers: Option<&A>) -> usize {
    answers.map_or(0, A::cost_bytes)
}

/// The sessions by client. A session is copy-on-write, so that the snapshot thread can read it
/// while the table changes.
pub type Sessions<A> = BTreeMap<ClientId, Arc<Session<A>>>;

/// All sessions.
///
/// Invariants: `by_use` holds each session under its `last_used`, `bytes` is the sum of the
/// sessions' bytes, and no limit is exceeded between two requests.
#[derive(Debug)]
pub struct SessionTable<A> {
    sessions: Sessions<A>,
    /// The clients in the order of eviction.
    by_use: BTreeMap<Index, ClientId>,
    /// The highest log index at which an evicted session was used.
    horizon: Index,
    bytes: usize,
    limits: Limits,
}

impl<A: CachedAnswer> SessionTable<A> {
    /// An empty table.
    pub fn new(limits: Limits) -> Self {
        assert!(
            limits.sessions > 0 && limits.answers_per_session > 0,
            "a session table needs room for one answer: {limits:?}"
        );
        Self { sessions: BTreeMap::new(), by_use: BTreeMap::new(), horizon: 0, bytes: 0, limits }
    }

    /// Lowers [`Limits::bytes`] to `bytes_max`, from the next request on.
    pub fn lower_bytes_max(&mut self, bytes_max: usize) {
        self.limits.bytes = self.limits.bytes.min(bytes_max);
    }

    /// Decides on the request in the log entry `index`, by the rules at the top of this file.
    pub fn admit(
        &mut self,
        index: Index,
        client: ClientId,
        seq: u64,
        predecessor: Option<u64>,
        acked_below: u64,
    ) -> Admission<A> {
        if client.born >= index {
            return Admission::Refused(Refused::NoSession { renew_at: index });
        }
        if !self.sessions.contains_key(&client) {
            if client.born < self.horizon {
                return Admission::Refused(Refused::NoSession { renew_at: index });
            }
            self.insert(client, Session::new(index, acked_below));
            self.evict();
        }
        self.touch(client, index);

        // Rule 1.
        let session = self.session_mut(client);
        let bytes_before = session.bytes;
        session.raise_floor(acked_below);
        let freed_bytes = bytes_before - session.bytes;
        self.bytes -= freed_bytes;

        // Rule 2.
        let session = &self.sessions[&client];
        if seq < session.floor {
            return Admission::Refused(Refused::Forgotten);
        }

        // Rules 3 to 5.
        let is_outstanding = |seq| seq >= session.floor && !session.answers.contains_key(&seq);
        match session.answers.get(&seq) {
            None if predecessor.is_some_and(is_outstanding) => {
                Admission::Refused(Refused::TooEarly)
            }
            None => Admission::Execute,
            Some(Some(answers)) => Admission::Remembered(answers.clone()),
            Some(None) => Admission::Refused(Refused::Forgotten),
        }
    }

    /// Keeps the answers to the request that [`SessionTable::admit`] has just let through. With
    /// `None`, keeps only the fact that the request was executed.
    pub fn remember(&mut self, client: ClientId, seq: u64, answers: Option<A>) {
        self.remember_with(client, seq, answers, |_, _| {});
    }

    /// Like [`remember`](Self::remember), but calls `displaced` for each answer that is dropped because the session has
    /// exceeded its limit on bytes. The callback gets the answer and its sequence number.
    #[doc(hidden)]
    pub fn remember_with(
        &mut self,
        client: ClientId,
        seq: u64,
        mut answers: Option<A>,
        mut displaced: impl FnMut(u64, A),
    ) {
        let limits = self.limits;
        let session = self.session_mut(client);
        let bytes_before = session.bytes;

        // An answer that alone exceeds the limit is not kept, so that it displaces no others.
        if let Some(too_long) = answers.take_if(|it| it.cost_bytes() > limits.bytes_per_session) {
            displaced(seq, too_long);
        }
        session.insert(seq, answers);
        session.enforce(&limits, displaced);

        let bytes_after = session.bytes;
        self.bytes = self.bytes - bytes_before + bytes_after;
        self.evict();
    }

    /// The highest log index at which an evicted session was used.
    pub fn horizon(&self) -> Index {
        self.horizon
    }

    /// All sessions. Cloning the map takes about 20 ns a session, and shares the sessions. The
    /// table copies a shared session when it next changes it.
    pub fn sessions(&self) -> &Sessions<A> {
        &self.sessions
    }

    /// The size of all kept answers.
    pub fn len_bytes(&self) -> usize {
        self.bytes
    }

    /// Rebuilds the table from a snapshot. An error names the invariant that the snapshot violates.
    pub fn from_parts(
        limits: Limits,
        horizon: Index,
        sessions: impl Iterator<Item = Result<(ClientId, Session<A>), String>>,
    ) -> Result<Self, String> {
        let mut table = Self { horizon, ..Self::new(limits) };
        for entry in sessions {
            let (client, session) = entry?;
            if table.sessions.last_key_value().is_some_and(|(last, _)| *last >= client) {
                return Err(format!("client {client} is out of order"));
            }
            if table.by_use.contains_key(&session.last_used) {
                return Err(format!("two sessions were used at index {}", session.last_used));
            }
            if session.last_used <= client.born {
                return Err(format!("client {client} was used at index {}", session.last_used));
            }
            table.insert(client, session);
        }
        Ok(table)
    }

    fn insert(&mut self, client: ClientId, session: Session<A>) {
        self.bytes += session.bytes;
        self.by_use.insert(session.last_used, client);
        self.sessions.insert(client, Arc::new(session));
    }

    /// Records that the session of `client` is used at `index`.
    fn touch(&mut self, client: ClientId, index: Index) {
        let session = self.session_mut(client);
        assert!(session.last_used <= index, "index {index} follows {}", session.last_used);
        let previous_use = std::mem::replace(&mut session.last_used, index);
        self.by_use.remove(&previous_use);
        self.by_use.insert(index, client);
    }

    /// The session of a known client. If a snapshot shares that session, it is copied first.
    fn session_mut(&mut self, client: ClientId) -> &mut Session<A> {
        Arc::make_mut(self.sessions.get_mut(&client).expect("the client has a session"))
    }

    /// Evicts the least recently used sessions until the table is within its limits. The session in
    /// use is the most recent, so it is never evicted.
    fn evict(&mut self) {
        while self.sessions.len() > self.limits.sessions
            || (self.bytes > self.limits.bytes && self.sessions.len() > 1)
        {
            let (last_used, client) = self.by_use.pop_first().expect("the table is not empty");
            let session = self.sessions.remove(&client).expect("`by_use` lists only sessions");
            assert!(last_used > client.born, "{client} was used at {last_used}");
            self.bytes -= session.bytes;
            self.horizon = self.horizon.max(last_used);
        }
    }
}

#[cfg(test)]
mod tests;
