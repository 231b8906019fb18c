//! The labs' clerk: a client with one call at a time, which tries every server until one answers.
//!
//! It has a session of its own and sends a request again under the same number, so that each call
//! takes effect once however often it was sent. Calls that only read need no number.

use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_keyspace::{Answer, Answers, Condition, Op};
use oarlock_raft::Index;
use oarlock_rpc::{Call, End, codec};

use crate::error::ClerkError;
use crate::service::messages::{KV_REQUEST, KvCall, KvReply};
use crate::sessions::table::ClientId;
use crate::sessions::table::Refused;

/// How long one server may take before the next is asked. A server that has lost its majority may
/// never answer.
const TRY_TIMEOUT: Duration = Duration::from_millis(500);

/// The pause after all servers were asked in vain.
const PAUSE: Duration = Duration::from_millis(30);

/// A client of the store.
pub struct Clerk {
    ends: Vec<Arc<dyn End>>,
    /// The server to ask first: the one that answered last.
    leader: usize,
    client: ClientId,
    next_seq: u64,
    /// Whether the store knows the session, or said what it is to be called.
    is_open: bool,
    try_timeout: Duration,
}

impl Clerk {
    /// A clerk of the servers behind `ends`, in any order.
    pub fn new(ends: Vec<Arc<dyn End>>) -> Self {
        assert!(!ends.is_empty(), "a clerk needs a server");
        let client = ClientId::random(0);
        Self { ends, leader: 0, client, next_seq: 1, is_open: false, try_timeout: TRY_TIMEOUT }
    }

    /// Gives a server `timeout` to answer before the next is asked. Default: 500 ms.
    #[must_use]
    pub fn with_try_timeout(mut self, timeout: Duration) -> Self {
        self.try_timeout = timeout;
        self
    }

    /// The value of `key`, or the empty string without one. Tries for ever.
    pub fn get(&mut self, key: &str) -> String {
        match self.for_ever(Op::Get { key: key.into() }) {
            Answer::Bytes(value) => String::from_utf8_lossy(&value).into_owned(),
            Answer::Nil => String::new(),
            other => panic!("Get of {key:?} was answered {other:?}"),
        }
    }

    /// Sets `key` to `value`. Tries for ever.
    ///
    /// # Panics
    ///
    /// If the store refuses it (it is too large), or if its fate can never be known: the session
    /// was evicted in the middle of the call, by more clients than a store remembers.
    pub fn put(&mut self, key: &str, value: &str) {
        self.for_ever(Op::Put { key: key.into(), value: value.into() });
    }

    /// Appends `value` to the value of `key`, or sets it. Tries for ever.
    ///
    /// # Panics
    ///
    /// As [`Clerk::put`].
    pub fn append(&mut self, key: &str, value: &str) {
        self.for_ever(Op::Append { key: key.into(), value: value.into() });
    }

    /// The value of `key`, if there is one. Tries until `deadline`.
    pub fn get_until(
        &mut self,
        key: &[u8],
        deadline: Instant,
    ) -> Result<Option<Vec<u8>>, ClerkError> {
        match self.one(Op::Get { key: key.into() }, Some(deadline))? {
            Answer::Bytes(value) => Ok(Some(value.into_vec())),
            _ => Ok(None),
        }
    }

    /// Sets `key` to `value`. Tries until `deadline`.
    pub fn put_until(
        &mut self,
        key: &[u8],
        value: &[u8],
        deadline: Instant,
    ) -> Result<(), ClerkError> {
        self.one(Op::Put { key: key.into(), value: value.into() }, Some(deadline)).map(drop)
    }

    /// Appends `value` to the value of `key`, or sets it; the new length. Tries until `deadline`.
    pub fn append_until(
        &mut self,
        key: &[u8],
        value: &[u8],
        deadline: Instant,
    ) -> Result<u64, ClerkError> {
        match self.one(Op::Append { key: key.into(), value: value.into() }, Some(deadline))? {
            Answer::Integer(len) => Ok(u64::try_from(len).unwrap_or(0)),
            other => unreachable!("an append is answered with a length, not {other:?}"),
        }
    }

    /// Sets `key` to `value`, which expires after `time_to_live`. Tries until `deadline`.
    pub fn put_expiring_until(
        &mut self,
        key: &[u8],
        value: &[u8],
        time_to_live: Duration,
        deadline: Instant,
    ) -> Result<(), ClerkError> {
        let (key, value, expiry) = (key.into(), value.into(), time_to_live.into());
        let op = Op::SetExpiring { key, value, condition: Condition::Always, get: false, expiry };
        self.one(op, Some(deadline)).map(drop)
    }

    /// Lets `key` expire after `time_to_live`; whether it exists. Tries until `deadline`.
    pub fn expire_until(
        &mut self,
        key: &[u8],
        time_to_live: Duration,
        deadline: Instant,
    ) -> Result<bool, ClerkError> {
        let (key, expiry) = (key.into(), time_to_live.into());
        let op = Op::Expire { key, condition: Condition::Always, expiry };
        Ok(self.one(op, Some(deadline))? == Answer::Integer(1))
    }

    /// How long `key` has to live, if it exists and expires. Tries until `deadline`.
    pub fn time_to_live_until(
        &mut self,
        key: &[u8],
        deadline: Instant,
    ) -> Result<Option<Duration>, ClerkError> {
        match self.one(Op::TimeToLive { key: key.into() }, Some(deadline))? {
            Answer::Integer(millis) => Ok(millis.try_into().ok().map(Duration::from_millis)),
            other => unreachable!("a time to live is a number, not {other:?}"),
        }
    }

    /// Executes `ops` together, in order, and at most once. Tries until `deadline`.
    pub fn execute_until(
        &mut self,
        ops: Vec<Op>,
        deadline: Instant,
    ) -> Result<Answers, ClerkError> {
        self.execute(ops, Some(deadline))
    }

    pub(super) fn one(&mut self, op: Op, deadline: Option<Instant>) -> Result<Answer, ClerkError> {
        match self.execute(vec![op], deadline)?.first() {
            Some(Answer::Error(error)) => Err((*error).into()),
            Some(answer) => Ok(answer.clone()),
            None => unreachable!("a server gives one answer for each operation"),
        }
    }

    fn for_ever(&mut self, op: Op) -> Answer {
        self.one(op, None).unwrap_or_else(|error| panic!("a request was not executed: {error}"))
    }

    fn execute(&mut self, ops: Vec<Op>, deadline: Option<Instant>) -> Result<Answers, ClerkError> {
        let mut call = KvCall::reading(ops);
        let needs_session = !call.is_read();
        if needs_session && !self.is_open {
            // A store that has forgotten sessions refuses one of which it never heard, and says how to begin another. A
            // write may do so only if no earlier try can have been executed, but the first try may have been lost at a
            // server that is down. A request without operations always may.
            let mut nothing = KvCall::reading(Vec::new());
            self.number(&mut nothing);
            match self.try_all(&nothing, deadline) {
                Ok(Outcome::Answers(_)) => {}
                Ok(Outcome::NoSession(renew_at)) => self.renew(renew_at),
                Err(_) => return Err(ClerkError::NotExecuted),
            }
            self.is_open = true;
        }
        loop {
            if needs_session {
                self.number(&mut call);
            }
            match self.try_all(&call, deadline)? {
                Outcome::Answers(answers) => return Ok(answers),
                Outcome::NoSession(renew_at) => self.renew(renew_at),
            }
        }
    }

    /// Gives `call` the next number. One call at a time: all calls before it are answered or given up.
    fn number(&mut self, call: &mut KvCall) {
        let (request, seq) = (&mut call.request, self.next_seq);
        (request.client, request.seq, request.acked_below) = (self.client, seq, seq);
        self.next_seq += 1;
    }

    fn renew(&mut self, born: Index) {
        (self.client, self.next_seq) = (ClientId::random(born), 1);
    }

    /// Asks one server after the other until one has an outcome.
    fn try_all(&mut self, call: &KvCall, deadline: Option<Instant>) -> Result<Outcome, ClerkError> {
        let args = codec::encode(call).map_err(|_| ClerkError::TooLarge)?;
        let mut may_have_taken_effect = false;
        for tries in 1u64.. {
            let now = Instant::now();
            if deadline.is_some_and(|deadline| now >= deadline) {
                break;
            }
            let until = earlier(now + self.try_timeout, deadline);
            let reply = self.ends[self.leader].call(KV_REQUEST, args.clone()).wait_until(until);
            let reply = reply.ok().flatten().and_then(|bytes| codec::decode(&bytes).ok());
            match reply {
                Some(KvReply::Answers(answers)) => return Ok(Outcome::Answers(answers)),
                Some(KvReply::Refused(Refused::NoSession { renew_at }))
                    if !may_have_taken_effect || call.request.ops.is_empty() =>
                {
                    return Ok(Outcome::NoSession(renew_at));
                }
                Some(KvReply::Refused(_)) => return Err(ClerkError::UnknownResult),
                Some(KvReply::TooLarge) => return Err(ClerkError::TooLarge),
                None
                | Some(
                    KvReply::Unknown { .. } | KvReply::Stopped { may_have_taken_effect: true },
                ) => {
                    may_have_taken_effect = !call.is_read();
                }
                // This try is not executed.
                Some(_) => {}
            }
            self.leader = (self.leader + 1) % self.ends.len();
            if tries.is_multiple_of(self.ends.len() as u64) {
                pause_until(earlier(Instant::now() + PAUSE, deadline));
            }
        }
        let unknown = may_have_taken_effect.then_some(ClerkError::UnknownResult);
        Err(unknown.unwrap_or(ClerkError::NotExecuted))
    }
}

/// What the servers made of a call.
enum Outcome {
    Answers(Answers),
    /// It was surely not executed, and its session is gone. A new session may begin at this index.
    NoSession(Index),
}

fn earlier(at: Instant, deadline: Option<Instant>) -> Instant {
    deadline.map_or(at, |deadline| deadline.min(at))
}

/// Waits for a call that is never answered.
pub(super) fn pause_until(deadline: Instant) {
    let (call, unanswered) = Call::pair();
    assert!(call.wait_until(deadline).is_err(), "only the deadline ends the wait");
    drop(unanswered);
}

#[cfg(test)]
mod tests;
