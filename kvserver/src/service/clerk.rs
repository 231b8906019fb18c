//! The clerk, as the labs call a client outside the cluster. It makes one call at a time, and tries
//! one server after another until one answers.
//!
//! A clerk has its own session. It retries a request with the same request id, so each call takes
//! effect at most once. Calls that only read need no request id.

use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_front_end::ClerkError;
use oarlock_keyspace::{Answer, Answers, Condition, Op};
use oarlock_raft::Index;
use oarlock_rpc::{Call, Denial, End, codec};
use oarlock_sessions::table::{ClientId, Refused};

use crate::service::messages::{KV_REQUEST, KvCall, KvReply};
use crate::service::timing::RETRY_PAUSE;

/// How long the clerk waits for one server before it tries the next. A server that has lost its
/// majority may never answer.
const TRY_TIMEOUT: Duration = Duration::from_millis(500);

/// The largest factor by which the per-server timeout of a read grows. If a read times out at every server, the cause
/// may be a large reply that takes long to transfer. So the timeout doubles after each such pass over the servers.
const SLOW_READ_FACTOR_MAX: u32 = 8;

/// How long the clerk retries one request of a Redis command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);

/// A client of the store.
///
/// The credentials and the TLS settings belong to the connections (`End`) that the clerk is given: see
/// [`EndOptions`](oarlock_rpc::tcp::EndOptions). If the servers deny a call, the call fails without waiting for its
/// deadline, and [`denial`](Self::denial) returns the reason. The methods that otherwise retry forever panic in that
/// case.
pub struct Clerk {
    ends: Vec<Arc<dyn End>>,
    /// The index in `ends` of the server to try first: the one that answered last.
    leader: usize,
    client: ClientId,
    next_seq: u64,
    /// Whether [`open_session`](Self::open_session) has succeeded.
    has_session: bool,
    denial: Option<Denial>,
    pub(crate) try_timeout: Duration,
    pub(crate) command_timeout: Duration,
}

impl Clerk {
    /// A clerk of the servers behind `ends`, in any order.
    pub fn new(ends: Vec<Arc<dyn End>>) -> Self {
        assert!(!ends.is_empty(), "a clerk needs at least one server");
        Self {
            ends,
            leader: 0,
            client: ClientId::random(0),
            next_seq: 1,
            has_session: false,
            denial: None,
            try_timeout: TRY_TIMEOUT,
            command_timeout: COMMAND_TIMEOUT,
        }
    }

    /// Sets how long the clerk waits for one server before it tries the next. Default: 500 ms.
    #[must_use]
    pub fn with_try_timeout(mut self, timeout: Duration) -> Self {
        self.try_timeout = timeout;
        self
    }

    /// Sets how long [`command`](Self::command) and [`pop`](Self::pop) try to reach the store. The time
    /// for which they wait for data does not count. Default: 5 s.
    #[must_use]
    pub fn with_command_timeout(mut self, timeout: Duration) -> Self {
        self.command_timeout = timeout;
        self
    }

    /// Replaces the list of servers, for example after a membership change. The clerk keeps its session. If the server
    /// that answered last is among `ends`, the clerk tries that server first.
    pub fn set_servers(&mut self, ends: Vec<Arc<dyn End>>) {
        assert!(!ends.is_empty(), "a clerk needs at least one server");
        let last = &self.ends[self.leader];
        self.leader = ends.iter().position(|end| Arc::ptr_eq(end, last)).unwrap_or(0);
        self.ends = ends;
    }

    /// The denial that ended the last call, if any: a wrong password, for example.
    pub fn denial(&self) -> Option<&Denial> {
        self.denial.as_ref()
    }

    /// The value of `key`, or the empty string if the key does not exist. Retries forever.
    pub fn get(&mut self, key: &str) -> String {
        match self.execute_forever(Op::Get { key: key.into() }) {
            Answer::Bytes(value) => String::from_utf8_lossy(&value).into_owned(),
            Answer::Nil => String::new(),
            other => panic!("Get of {key:?} was answered {other:?}"),
        }
    }

    /// Sets `key` to `value`. Retries forever.
    ///
    /// # Panics
    ///
    /// If the key or the value is too large, if the store is above its `maxmemory`, or if a node denies the request,
    /// for example because a standby has replaced the cluster. It also panics if the store evicts this clerk's session
    /// during the call to make space for other clients, because the result can then never be known.
    pub fn put(&mut self, key: &str, value: &str) {
        self.execute_forever(Op::Put { key: key.into(), value: value.into() });
    }

    /// Appends `value` to the value of `key`, or creates the key. Retries forever.
    ///
    /// # Panics
    ///
    /// In the same cases as [`Clerk::put`].
    pub fn append(&mut self, key: &str, value: &str) {
        self.execute_forever(Op::Append { key: key.into(), value: value.into() });
    }

    /// The value of `key`, if the key exists. Retries until `deadline`.
    pub fn get_until(
        &mut self,
        key: &[u8],
        deadline: Instant,
    ) -> Result<Option<Vec<u8>>, ClerkError> {
        match self.execute_one(Op::Get { key: key.into() }, Some(deadline))? {
            Answer::Bytes(value) => Ok(Some(value.into_vec())),
            _ => Ok(None),
        }
    }

    /// Sets `key` to `value`. Retries until `deadline`.
    pub fn put_until(
        &mut self,
        key: &[u8],
        value: &[u8],
        deadline: Instant,
    ) -> Result<(), ClerkError> {
        self.execute_one(Op::Put { key: key.into(), value: value.into() }, Some(deadline)).map(drop)
    }

    /// Appends `value` to the value of `key`, or creates the key, and returns the new length.
    /// Retries until `deadline`.
    pub fn append_until(
        &mut self,
        key: &[u8],
        value: &[u8],
        deadline: Instant,
    ) -> Result<u64, ClerkError> {
        match self
            .execute_one(Op::Append { key: key.into(), value: value.into() }, Some(deadline))?
        {
            Answer::Integer(len) => Ok(u64::try_from(len).unwrap_or(0)),
            other => unreachable!("an append is answered with a length, not {other:?}"),
        }
    }

    /// Sets `key` to `value`, and lets the key expire after `time_to_live`. Retries until
    /// `deadline`.
    pub fn put_expiring_until(
        &mut self,
        key: &[u8],
        value: &[u8],
        time_to_live: Duration,
        deadline: Instant,
    ) -> Result<(), ClerkError> {
        let op = Op::SetExpiring {
            key: key.into(),
            value: value.into(),
            condition: Condition::Always,
            get: false,
            expiry: time_to_live.into(),
        };
        self.execute_one(op, Some(deadline)).map(drop)
    }

    /// Lets `key` expire after `time_to_live`, and returns whether the key exists. Retries until
    /// `deadline`.
    pub fn expire_until(
        &mut self,
        key: &[u8],
        time_to_live: Duration,
        deadline: Instant,
    ) -> Result<bool, ClerkError> {
        let expiry = time_to_live.into();
        let op = Op::Expire { key: key.into(), condition: Condition::Always, expiry };
        Ok(self.execute_one(op, Some(deadline))? == Answer::Integer(1))
    }

    /// The time until `key` expires, or `None` if the key does not exist or has no deadline.
    /// Retries until `deadline`.
    pub fn time_to_live_until(
        &mut self,
        key: &[u8],
        deadline: Instant,
    ) -> Result<Option<Duration>, ClerkError> {
        match self.execute_one(Op::TimeToLive { key: key.into() }, Some(deadline))? {
            Answer::Integer(millis) => Ok(millis.try_into().ok().map(Duration::from_millis)),
            other => unreachable!("a time to live is a number, not {other:?}"),
        }
    }

    /// Executes `ops` atomically, in order, and at most once. Retries until `deadline`.
    pub fn execute_until(
        &mut self,
        ops: Vec<Op>,
        deadline: Instant,
    ) -> Result<Answers, ClerkError> {
        self.execute(ops, Some(deadline))
    }

    /// Executes one operation. An error answer becomes [`ClerkError::Op`].
    pub(super) fn execute_one(
        &mut self,
        op: Op,
        deadline: Option<Instant>,
    ) -> Result<Answer, ClerkError> {
        match self.execute(vec![op], deadline)?.first() {
            Some(Answer::Error(error)) => Err((*error).into()),
            Some(answer) => Ok(answer.clone()),
            None => unreachable!("a server gives one answer for each operation"),
        }
    }

    fn execute_forever(&mut self, op: Op) -> Answer {
        self.execute_one(op, None).unwrap_or_else(|error| match &self.denial {
            Some(denial) => panic!("a request was denied: {denial}"),
            None => panic!("a request was not executed: {error}"),
        })
    }

    /// The server that comes `steps` after the one that answered last.
    pub(crate) fn server_after_last(&self, steps: usize) -> Arc<dyn End> {
        Arc::clone(&self.ends[(self.leader + steps) % self.ends.len()])
    }

    pub(crate) fn execute(
        &mut self,
        ops: Vec<Op>,
        deadline: Option<Instant>,
    ) -> Result<Answers, ClerkError> {
        let mut call = KvCall::reading(ops);
        let needs_session = !call.is_read();
        if needs_session && !self.has_session {
            self.open_session(deadline)?;
        }

        loop {
            if needs_session {
                self.assign_request_id(&mut call);
            }
            match self.try_servers(&call, deadline)? {
                Response::Answers(answers) => return Ok(answers),
                Response::NoSession { renew_at } => self.renew_session(renew_at),
            }
        }
    }

    /// Sends an empty request, to learn whether the store accepts this clerk's id.
    ///
    /// Once a store has evicted any session, it cannot tell a new client id from an evicted one. It then refuses the
    /// id, and returns a log index from which the clerk creates an acceptable id. It is better to learn this from an
    /// empty request, which can always be resent. A write may be resent under a new id only if no earlier attempt was
    /// executed, and a single lost reply makes that unknown.
    fn open_session(&mut self, deadline: Option<Instant>) -> Result<(), ClerkError> {
        let mut empty = KvCall::reading(Vec::new());
        self.assign_request_id(&mut empty);
        match self.try_servers(&empty, deadline) {
            Ok(Response::Answers(_)) => {}
            Ok(Response::NoSession { renew_at }) => self.renew_session(renew_at),
            // The caller's own request has not been sent.
            Err(_) => return Err(ClerkError::NotExecuted),
        }
        self.has_session = true;
        Ok(())
    }

    /// Gives `call` the next request id. The call also acknowledges the results of all earlier calls, which is safe
    /// because a clerk makes one call at a time.
    fn assign_request_id(&mut self, call: &mut KvCall) {
        call.request.client = self.client;
        call.request.seq = self.next_seq;
        call.request.acked_below = self.next_seq;
        self.next_seq += 1;
    }

    /// Switches to a new client id whose session begins after the log index `born`.
    fn renew_session(&mut self, born: Index) {
        self.client = ClientId::random(born);
        self.next_seq = 1;
    }

    /// Sends `call` to one server after another, until one gives a final reply or `deadline`
    /// passes.
    ///
    /// If a server denies the call itself, for example for lack of a permission, the clerk gives up at once. If a
    /// server denies the connection, the clerk tries the others, because they may have a different password or
    /// certificate. It gives up after a pass in which every server has denied the connection or was down.
    fn try_servers(
        &mut self,
        call: &KvCall,
        deadline: Option<Instant>,
    ) -> Result<Response, ClerkError> {
        self.denial = None;
        let args = codec::encode(call).map_err(|_| ClerkError::TooLarge)?;
        let mut may_have_taken_effect = false;
        let mut round = Round::default();
        let mut factor = 1;
        for tries in 1u64.. {
            let now = Instant::now();
            if deadline.is_some_and(|deadline| now >= deadline) {
                break;
            }

            let until = earlier(now + factor * self.try_timeout, deadline);
            let end = &self.ends[self.leader];
            let reply = end.call(KV_REQUEST, args.clone()).reply_until(until);
            round.may_be_admitted |=
                reply.as_ref().is_ok_and(|reply| reply.is_some() || Instant::now() >= until);
            round.has_reply |= matches!(reply, Ok(Some(_)));
            match reply.map(|bytes| codec::decode(&bytes?).ok()) {
                Ok(Some(KvReply::Answers(answers))) => return Ok(Response::Answers(answers)),
                Ok(Some(KvReply::Refused(Refused::NoSession { renew_at })))
                    if !may_have_taken_effect || call.request.ops.is_empty() =>
                {
                    return Ok(Response::NoSession { renew_at });
                }
                Ok(Some(KvReply::Refused(_))) => return Err(ClerkError::UnknownResult),
                Ok(Some(KvReply::TooLarge)) => return Err(ClerkError::TooLarge),
                Ok(
                    None
                    | Some(
                        KvReply::Unknown { .. } | KvReply::Stopped { may_have_taken_effect: true },
                    ),
                ) => {
                    may_have_taken_effect = !call.is_read();
                }
                // This attempt was not executed.
                Ok(Some(_)) => {}
                Err(denial) if denial.is_of_connection() => _ = round.denial.get_or_insert(denial),
                Err(denial) => {
                    self.denial = Some(denial);
                    break;
                }
            }

            self.leader = (self.leader + 1) % self.ends.len();
            if tries.is_multiple_of(self.ends.len() as u64) {
                let Round { denial, may_be_admitted, has_reply } = std::mem::take(&mut round);
                let is_slow_read = call.is_read() && may_be_admitted && !has_reply;
                factor = if is_slow_read { SLOW_READ_FACTOR_MAX.min(2 * factor) } else { 1 };
                self.denial = denial.filter(|_| !may_be_admitted);
                if self.denial.is_some() {
                    break;
                }
                pause_until(earlier(Instant::now() + RETRY_PAUSE, deadline));
            }
        }

        Err(if may_have_taken_effect { ClerkError::UnknownResult } else { ClerkError::NotExecuted })
    }
}

/// The outcomes so far in the current round, in which each server is tried once.
#[derive(Default)]
struct Round {
    denial: Option<Denial>,
    /// Whether some server might still accept this clerk's credentials, because it has replied or its call has timed
    /// out. A server that is down does not count: a call to it fails at once instead of timing out.
    may_be_admitted: bool,
    has_reply: bool,
}

/// A final reply with which the clerk can continue.
enum Response {
    Answers(Answers),
    /// The store has no session for this clerk. The request can safely be resent under a new client id whose creation
    /// index (`born`) is `renew_at`.
    NoSession {
        renew_at: Index,
    },
}

/// The earlier of `at` and `deadline`.
pub(crate) fn earlier(at: Instant, deadline: Option<Instant>) -> Instant {
    deadline.map_or(at, |deadline| deadline.min(at))
}

/// Blocks until `deadline`, by waiting for a call that is never answered.
pub(crate) fn pause_until(deadline: Instant) {
    let (call, unanswered) = Call::pair();
    assert!(call.wait_until(deadline).is_err(), "only the deadline ends the wait");
    drop(unanswered);
}

#[cfg(test)]
mod tests;
