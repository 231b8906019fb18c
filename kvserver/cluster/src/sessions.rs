//! Client sessions: each request takes effect once, even if its slot moves between two attempts.
//!
//! A client has one request in flight, and gives each request a higher number than the one before.
//! A group remembers the highest number that it has executed for each client, with the answer, and
//! executes only requests with higher numbers.
//!
//! **Slot migrations.** A migration copies the latest request numbers of *all* clients to the new owner, but only the
//! cached answers of requests on the migrating slots. All numbers are needed because a session records only the
//! client's latest request, which may be on another slot. A delayed duplicate of an earlier request on a migrating slot
//! could still reach the new owner, and must be rejected there.
//!
//! **Eviction.** A full table evicts the session with the lowest request number. That number becomes the table's
//! *horizon*. A new request whose number is not above the horizon is refused, because it could be a duplicate from an
//! evicted session. A migration copies the horizon, too. So for every executed request, the owner of its slot has
//! either the client's session or a horizon that is at least the request's number.
//!
//! **Request numbers** are the client's wall-clock time in microseconds, so that the lowest number identifies the
//! oldest session in every group. (The sessions of `oarlock-kvserver` measure age by log index, which means nothing in
//! another group's log.) Safety does not depend on clocks. If a client's clock is behind, its request is refused. The
//! refusal contains the horizon, and the client continues with numbers above it.

use std::collections::{BTreeMap, BTreeSet};

use oarlock_kvserver::Bytes;
use oarlock_rpc::codec::{self, Wire};
use serde::{Deserialize, Serialize};

use crate::dirty_keys::DirtyKeys;
use crate::error::Error;
use crate::mistake::mistake;
use crate::slots::Slots;

/// A table with more sessions than this evicts the oldest.
pub(crate) const SESSIONS_MAX: usize = 10_000;
/// A table whose answers take more bytes than this evicts the oldest sessions.
const TOTAL_ANSWER_BYTES_MAX: usize = 16 << 20;
/// A longer answer is not remembered.
const ANSWER_BYTES_MAX: usize = 1 << 20;
/// The amount by which a client's next request number exceeds the horizon, after the client was refused as too old. The
/// *horizon* is the highest request number that the server has evicted. The margin is needed because the horizon keeps
/// rising while the next attempt is in transit.
const HORIZON_MARGIN_MICROS: u64 = 1_000_000;

/// Identifies a request. All attempts of the request carry the same id, at every group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RequestId {
    /// The first field, so that ids are ordered by age.
    number: u64,
    client: u64,
}

/// Why the session table rejects a request id. It will reject every retry with that id, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// The request's number is not above `horizon`, the highest number that the table has evicted. So the table cannot
    /// tell whether the request is a duplicate.
    TooOld { horizon: u64 },
    /// This request, or a later one of its client, was executed, and the answer is not remembered.
    Forgotten,
}

/// The client's side of a session: generates request ids.
#[derive(Debug)]
pub struct Numbering {
    last: RequestId,
}

impl Numbering {
    /// Starts numbering the requests of `client`, an identity that no other client may have.
    pub fn new(client: u64) -> Self {
        Self { last: RequestId { number: 0, client } }
    }

    /// The id for the next request. It is higher than the last, even if the clock went back.
    pub fn next(&mut self, now_micros: u64) -> RequestId {
        self.last.number = now_micros.max(self.last.number.saturating_add(1));
        self.last
    }

    /// A new id with which to retry a refused request.
    ///
    /// Fails if an earlier attempt may have taken effect: under a new id, the request could be
    /// executed twice.
    pub fn renew(
        &mut self,
        refusal: Refusal,
        may_have_taken_effect: bool,
    ) -> Result<RequestId, Error> {
        let Refusal::TooOld { horizon } = refusal else { return Err(Error::UnknownResult) };

        // Skip past the horizon in either case, so that the client's next request is accepted.
        let id = self.next(horizon.saturating_add(HORIZON_MARGIN_MICROS));
        if may_have_taken_effect { Err(Error::UnknownResult) } else { Ok(id) }
    }
}

/// The last executed request of a client.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Session {
    id: RequestId,
    slot: u16,
    /// The encoded answer. It is `None` if the answer was too long to cache, or if the session was copied from another
    /// group without its answer, because `slot` was not among the migrating slots.
    answer: Option<Bytes>,
}

impl Session {
    fn answer_bytes(&self) -> usize {
        self.answer.as_ref().map_or(0, |answer| answer.len())
    }

    /// Whether this session has a later request than `other`, or the same request and an answer
    /// that `other` lacks.
    fn supersedes(&self, other: &Self) -> bool {
        (self.id, self.answer.is_some()) > (other.id, other.answer.is_some())
    }
}

/// The sessions that travel to the new owner with one page of a move.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SessionPage {
    sessions: Vec<Session>,
    horizon: u64,
}

/// The servers' side: the session table of a group, or of the controller.
///
/// Invariant: `by_age` and `dirty_clients` have exactly one element for each session.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Sessions {
    by_client: BTreeMap<u64, Session>,
    /// The order of eviction.
    by_age: BTreeSet<RequestId>,
    /// The clients, in the order in which their sessions last changed. A slot migration exports the sessions in this
    /// order.
    dirty_clients: DirtyKeys<u64>,
    /// The highest request number that was evicted from this table, or from the table of a group whose slots have
    /// migrated to this group.
    horizon: u64,
    /// The total length of the remembered answers.
    answer_bytes: usize,
    /// The number of sessions above which the oldest is evicted.
    capacity: usize,
}

impl Sessions {
    pub(crate) fn new(capacity: usize) -> Self {
        Self { capacity, ..Self::default() }
    }

    /// Runs `execute` and remembers its answer. For a duplicate of request `id`, returns the
    /// remembered answer instead.
    pub(crate) fn execute_once<A: Wire>(
        &mut self,
        id: RequestId,
        slot: u16,
        execute: impl FnOnce() -> A,
    ) -> Result<A, Refusal> {
        self.try_once(id, slot, execute, |_| false)
    }

    /// Like [`execute_once`](Self::execute_once), for a request that `execute` may decline to run for now. If
    /// `is_postponed` returns true for the answer, nothing is recorded, so a retry with the same id executes the
    /// request.
    pub(crate) fn try_once<A: Wire>(
        &mut self,
        id: RequestId,
        slot: u16,
        execute: impl FnOnce() -> A,
        is_postponed: impl FnOnce(&A) -> bool,
    ) -> Result<A, Refusal> {
        if let Some(session) = self.by_client.get(&id.client)
            && session.id >= id
        {
            return match &session.answer {
                Some(answer) if session.id == id => {
                    codec::decode(answer).map_err(|_| Refusal::Forgotten)
                }
                _ => Err(Refusal::Forgotten),
            };
        }
        if id.number <= self.horizon {
            return Err(Refusal::TooOld { horizon: self.horizon });
        }

        let answer = execute();
        if is_postponed(&answer) {
            return Ok(answer);
        }
        let encoded = codec::encode(&answer).ok().filter(|bytes| bytes.len() <= ANSWER_BYTES_MAX);
        self.insert(Session { id, slot, answer: encoded.as_deref().map(Bytes::from) });
        Ok(answer)
    }

    /// Exports sessions for a migration of `slots`. `version` is the sequence number of the last session change that was
    /// exported before. This exports the sessions that changed later, and advances `version` past them. Also returns
    /// whether all of them fit into the page.
    ///
    /// Only cached answers count towards `bytes_max`, and only sessions on `slots` are exported with their answers.
    /// Clients of other slots keep changing their sessions during a migration. If those sessions filled the pages, the
    /// migration might never finish.
    pub(crate) fn export(
        &self,
        slots: &Slots,
        version: &mut u64,
        bytes_max: usize,
    ) -> (SessionPage, bool) {
        let mut page = SessionPage { sessions: Vec::new(), horizon: self.horizon };
        let mut bytes = 0;

        for (session_version, client) in self.dirty_clients.since(*version) {
            let session = &self.by_client[client];
            let answer = session.answer.as_ref().filter(|_| slots.contains(&session.slot));
            if answer.is_some() && bytes >= bytes_max {
                return (page, false);
            }

            let exported = Session { answer: answer.cloned(), ..*session };
            bytes += exported.answer_bytes();
            page.sessions.push(exported);
            *version = session_version;
        }
        (page, true)
    }

    /// Merges sessions from another group into this table. A session is imported only if it is newer than this table's
    /// session for the same client. The horizon becomes the higher of the two groups' horizons.
    pub(crate) fn import(&mut self, page: SessionPage) {
        if !mistake!(LeavesHorizon) {
            self.horizon = self.horizon.max(page.horizon);
        }
        for session in page.sessions {
            let existing = self.by_client.get(&session.id.client);
            let is_ahead = existing.is_none_or(|existing| session.supersedes(existing));
            if is_ahead && !mistake!(LeavesSessions) {
                self.insert(session);
            }
        }
    }

    /// Replaces the session of a client.
    fn insert(&mut self, session: Session) {
        let client = session.id.client;
        self.remove(client);

        self.answer_bytes += session.answer_bytes();
        self.by_age.insert(session.id);
        self.dirty_clients.mark(&client);
        self.by_client.insert(client, session);

        self.evict_while_full();
    }

    fn evict_while_full(&mut self) {
        while self.by_client.len() > self.capacity || self.answer_bytes > TOTAL_ANSWER_BYTES_MAX {
            let oldest = *self.by_age.first().expect("an empty table is within its limits");
            self.horizon = self.horizon.max(oldest.number);
            self.remove(oldest.client);
        }
    }

    fn remove(&mut self, client: u64) {
        if let Some(session) = self.by_client.remove(&client) {
            self.answer_bytes -= session.answer_bytes();
            self.by_age.remove(&session.id);
            self.dirty_clients.remove(&client);
        }
    }
}
