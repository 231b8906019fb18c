//! Exactly once, across groups.
//!
//! A client has one request under way, and gives each a higher number than the last. A group remembers each client's
//! highest executed number with its answer, and executes only higher ones.
//!
//! **Moves.** The numbers of *all* clients go along with every move, and the answers of those whose last request was for
//! the moving slots. It would not do to send only these sessions: a client may have gone on to another slot, while a
//! late copy of its earlier request is still on its way to the new owner.
//!
//! **Eviction.** A full table drops the session with the lowest number, and from then on refuses new requests with
//! numbers up to that one, its *horizon*. The horizon goes along, too. So for each executed request the owner of its slot
//! has a session or a horizon that is at least as high.
//!
//! The sessions of `oarlock-kvserver` measure age by the index of one log, which means nothing in another group. Here a
//! number is the client's time in microseconds, so that the lowest is the oldest in every group. Safety does not depend
//! on clocks: a client whose clock is behind is told the horizon, and counts on from there.

use std::collections::{BTreeMap, BTreeSet};

use oarlock_kvserver::Bytes;
use oarlock_rpc::codec::{self, Wire};
use serde::{Deserialize, Serialize};

use crate::dirty_keys::DirtyKeys;
use crate::error::Error;
use crate::mistake::mistake;
use crate::slots::Slots;

/// The most sessions of a table,
pub(crate) const SESSIONS_MAX: usize = 10_000;
/// the most bytes of all their answers,
const ANSWERS_BYTES_MAX: usize = 16 << 20;
/// and the longest answer that is kept.
const ANSWER_BYTES_MAX: usize = 1 << 20;

/// Names a request, however often and wherever it is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RequestId {
    number: u64,
    client: u64,
}

/// Why a request is not executed, now or later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// The table cannot tell whether the request was executed before.
    TooOld { horizon: u64 },
    /// The request, or a later one of its client, was executed, and the answer is not kept.
    Forgotten,
}

/// The client's side: numbers its requests.
#[derive(Debug)]
pub struct Numbering(RequestId);

impl Numbering {
    /// For the client with this identity, which no other client has.
    pub fn new(client: u64) -> Self {
        Self(RequestId { number: 0, client })
    }

    /// Names the next request.
    pub fn next(&mut self, now_micros: u64) -> RequestId {
        self.0.number = now_micros.max(self.0.number.saturating_add(1));
        self.0
    }

    /// A new name for a refused request, unless an earlier try of it may have taken effect.
    pub fn renew(
        &mut self,
        refusal: Refusal,
        may_have_taken_effect: bool,
    ) -> Result<RequestId, Error> {
        let Refusal::TooOld { horizon } = refusal else { return Err(Error::UnknownResult) };
        // The horizon rises while the request travels: a second of room.
        let id = self.next(horizon.saturating_add(1_000_000));
        if may_have_taken_effect { Err(Error::UnknownResult) } else { Ok(id) }
    }
}

/// The last executed request of a client.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Session {
    id: RequestId,
    slot: u16,
    answer: Option<Bytes>,
}

impl Session {
    fn answer_bytes(&self) -> usize {
        self.answer.as_ref().map_or(0, |answer| answer.len())
    }
}

/// Sessions on their way to another group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SessionPage {
    sessions: Vec<Session>,
    horizon: u64,
}

/// The servers' side. Invariants: `by_age` and `journal` hold exactly the sessions; `bytes` is the sum of their answers.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Sessions {
    by_client: BTreeMap<u64, Session>,
    by_age: BTreeSet<RequestId>,
    journal: DirtyKeys<u64>,
    horizon: u64,
    bytes: usize,
    len_max: usize,
}

impl Sessions {
    pub(crate) fn new(len_max: usize) -> Self {
        Self { len_max, ..Self::default() }
    }

    /// Runs `execute` unless request `id` has been executed; returns the answer of that one time.
    pub(crate) fn once<A: Wire>(
        &mut self,
        id: RequestId,
        slot: u16,
        execute: impl FnOnce() -> A,
    ) -> Result<A, Refusal> {
        if let Some(session) = self.by_client.get(&id.client).filter(|session| session.id >= id) {
            let answer = session.answer.as_ref().filter(|_| session.id == id);
            return answer.and_then(|bytes| codec::decode(bytes).ok()).ok_or(Refusal::Forgotten);
        }
        if id.number <= self.horizon {
            return Err(Refusal::TooOld { horizon: self.horizon });
        }
        let answer = execute();
        let kept = codec::encode(&answer).ok().filter(|bytes| bytes.len() <= ANSWER_BYTES_MAX);
        self.insert(Session { id, slot, answer: kept.as_deref().map(Bytes::from) });
        Ok(answer)
    }

    /// The sessions that changed after `stamp`, which advances, and whether these are all. Only answers count towards
    /// `bytes_max`: clients of other slots go on during a move, and must not keep it from ending.
    pub(crate) fn export(
        &self,
        slots: &Slots,
        stamp: &mut u64,
        bytes_max: usize,
    ) -> (SessionPage, bool) {
        let mut page = SessionPage { sessions: Vec::new(), horizon: self.horizon };
        let mut bytes = 0;
        for (changed, client) in self.journal.since(*stamp) {
            let session = &self.by_client[client];
            let answer = session.answer.as_ref().filter(|_| slots.contains(&session.slot));
            if answer.is_some() && bytes >= bytes_max {
                return (page, false);
            }
            let session = Session { answer: answer.cloned(), ..*session };
            bytes += session.answer_bytes();
            page.sessions.push(session);
            *stamp = changed;
        }
        (page, true)
    }

    /// Adds what another group knows.
    pub(crate) fn merge(&mut self, page: SessionPage) {
        if !mistake!(LeavesHorizon) {
            self.horizon = self.horizon.max(page.horizon);
        }
        let knowledge = |session: &Session| (session.id, session.answer.is_some());
        for session in page.sessions {
            let ours = self.by_client.get(&session.id.client).map(knowledge);
            if ours < Some(knowledge(&session)) && !mistake!(LeavesSessions) {
                self.insert(session);
            }
        }
    }

    fn insert(&mut self, session: Session) {
        let client = session.id.client;
        self.remove(client);
        self.bytes += session.answer_bytes();
        self.by_age.insert(session.id);
        self.journal.note(&client);
        self.by_client.insert(client, session);
        while self.by_client.len() > self.len_max || self.bytes > ANSWERS_BYTES_MAX {
            let oldest = *self.by_age.first().expect("an empty table is within its limits");
            self.horizon = self.horizon.max(oldest.number);
            self.remove(oldest.client);
        }
    }

    fn remove(&mut self, client: u64) {
        if let Some(session) = self.by_client.remove(&client) {
            self.bytes -= session.answer_bytes();
            self.by_age.remove(&session.id);
            self.journal.remove(&client);
        }
    }
}
