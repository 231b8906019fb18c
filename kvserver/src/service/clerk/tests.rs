//! A clerk and one server that loses calls, replies and sessions.

use std::collections::VecDeque;

use oarlock_keyspace::OpError;
use oarlock_rpc::codec::Wire;
use oarlock_rpc::{Completion, Method};
use parking_lot::Mutex;

use super::*;
use crate::machine::KvMachine;
use crate::service::messages::Request;
use crate::sessions::table::Limits;

/// What the server does with a call.
#[derive(Clone, Copy)]
enum Fate {
    /// The call is lost.
    Lose,
    /// It is executed, but the reply is lost.
    LoseReply,
    /// It is executed, the reply is lost, and then another client evicts the session.
    LoseReplyAndSession,
    /// It is not executed, and the server says so.
    NotLeader,
}

/// A server that remembers one session only.
struct Server {
    state: Mutex<State>,
}

struct State {
    machine: KvMachine,
    index: u64,
    fates: VecDeque<Fate>,
}

impl Server {
    fn new(fates: &[Fate]) -> Arc<Self> {
        let machine = KvMachine::new(Limits { sessions: 1, ..Limits::default() });
        let state = State { machine, index: 0, fates: fates.iter().copied().collect() };
        Arc::new(Self { state: Mutex::new(state) })
    }

    fn clerk(self: &Arc<Self>) -> Clerk {
        Clerk::new(vec![Arc::clone(self) as Arc<dyn End>])
    }

    /// A clerk that has a session, and the fates of its next calls.
    fn known_clerk(self: &Arc<Self>, fates: &[Fate]) -> Clerk {
        let mut clerk = self.clerk();
        clerk.put("other", "");
        self.state.lock().fates.extend(fates);
        clerk
    }

    /// Another client writes, which evicts the session of the client before.
    fn evict(&self) {
        self.state.lock().evict();
    }
}

impl State {
    fn evict(&mut self) {
        let client = ClientId::random(self.index);
        self.execute(Request { client, seq: 1, acked_below: 1, ops: vec![] });
    }

    fn execute(&mut self, request: Request) -> KvReply {
        self.index += 1;
        match self.machine.apply_at(self.index, request) {
            Ok(answers) => KvReply::Answers(answers),
            Err(refused) => KvReply::Refused(refused),
        }
    }
}

impl End for Server {
    fn start(&self, method: Method, args: Vec<u8>, done: Completion) {
        assert_eq!(method, KV_REQUEST);
        let call: KvCall = codec::decode(&args).unwrap();
        let mut state = self.state.lock();
        let fate = state.fates.pop_front();
        let reply = match fate {
            Some(Fate::Lose) => return done.complete(None),
            Some(Fate::NotLeader) => KvReply::NotLeader { leader: None },
            _ if call.is_read() => KvReply::Answers(state.machine.read(&call.request.ops)),
            _ => state.execute(call.request),
        };
        if matches!(fate, Some(Fate::LoseReplyAndSession)) {
            state.evict();
        }
        drop(state);
        let lost = matches!(fate, Some(Fate::LoseReply | Fate::LoseReplyAndSession));
        done.complete((!lost).then(|| codec::encode(&reply).unwrap()));
    }
}

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(5)
}

fn at_once() -> Instant {
    Instant::now() + Duration::from_millis(10)
}

#[test]
fn a_lost_reply_is_asked_for_again_and_nothing_executes_twice() {
    let server = Server::new(&[Fate::LoseReply, Fate::LoseReply]);
    let mut clerk = server.clerk();
    assert_eq!(clerk.append_until(b"k", b"ab", soon()), Ok(2));
    assert_eq!(clerk.append_until(b"k", b"c", soon()), Ok(3));
    assert_eq!(clerk.get("k"), "abc");
}

#[test]
fn at_the_deadline_the_error_says_whether_it_may_have_taken_effect() {
    let mut clerk = Server::new(&[Fate::NotLeader; 9]).clerk();
    assert_eq!(clerk.put_until(b"k", b"v", at_once()), Err(ClerkError::NotExecuted));
    let mut clerk = Server::new(&[Fate::LoseReply; 9]).clerk();
    assert_eq!(clerk.put_until(b"k", b"v", at_once()), Err(ClerkError::NotExecuted), "nor sent");
    let mut clerk = Server::new(&[]).known_clerk(&[Fate::LoseReply; 9]);
    let error = clerk.put_until(b"k", b"v", at_once()).unwrap_err();
    assert!(error.may_have_taken_effect() && error.is_retry_useful(), "{error}");
    assert_eq!(clerk.get_until(b"k", at_once()), Err(ClerkError::NotExecuted), "reads never do");
}

#[test]
fn a_session_lost_between_calls_is_renewed() {
    let server = Server::new(&[]);
    let mut clerk = server.clerk();
    assert_eq!(clerk.append_until(b"k", b"a", soon()), Ok(1));
    server.evict();
    assert_eq!(clerk.append_until(b"k", b"b", soon()), Ok(2));
    assert_eq!(clerk.append_until(b"k", b"c", soon()), Ok(3));
}

#[test]
fn a_session_found_lost_after_an_attempt_that_was_not_executed_is_renewed() {
    let server = Server::new(&[]);
    let mut clerk = server.known_clerk(&[]);
    server.evict();
    server.state.lock().fates.push_back(Fate::NotLeader);
    assert_eq!(clerk.append_until(b"k", b"a", soon()), Ok(1));
}

#[test]
fn session_lost_during_a_call_makes_its_result_unknown() {
    let server = Server::new(&[]);
    let mut clerk = server.known_clerk(&[Fate::LoseReplyAndSession]);
    assert_eq!(clerk.append_until(b"k", b"a", soon()), Err(ClerkError::UnknownResult));
    assert_eq!(clerk.get("k"), "a", "it did take effect, once");
    assert_eq!(clerk.append_until(b"k", b"b", soon()), Ok(2), "the next call begins anew");
}

#[test]
fn new_clerk_writes_after_evictions_though_its_first_server_is_down() {
    let server = Server::new(&[]);
    server.clerk().put("k", "a");
    server.evict();
    server.state.lock().fates.push_back(Fate::Lose);
    assert_eq!(server.clerk().append_until(b"k", b"b", soon()), Ok(2));
}

#[test]
fn refused_operation_is_not_tried_again() {
    let mut clerk = Server::new(&[]).clerk();
    clerk.put("k", "text");
    let add = vec![Op::IncrBy { key: "k".into(), by: 1 }];
    let answers = clerk.execute_until(add, soon()).unwrap();
    assert_eq!(answers[0], Answer::Error(OpError::NotAnInteger));
    let long = vec![b'x'; oarlock_keyspace::KEY_BYTES_MAX + 1];
    let error = clerk.put_until(&long, b"", soon()).unwrap_err();
    assert_eq!(error, ClerkError::Op(OpError::KeyTooLong));
    let large = vec![b'x'; KvCall::MAX_BYTES];
    assert_eq!(clerk.put_until(b"k", &large, soon()), Err(ClerkError::TooLarge));
}

#[test]
fn a_lock_has_one_holder_and_each_holder_a_greater_number() {
    let (server, minute) = (Server::new(&[]), Duration::from_secs(60));
    let (mut clerk, mut other) = (server.known_clerk(&[Fate::LoseReply]), server.clerk());
    let mut first = clerk.try_lock(b"lock", minute, soon()).unwrap().expect("it is free");
    assert!(first.valid_until() < Instant::now() + minute);
    assert!(other.try_lock(b"lock", minute, soon()).unwrap().is_none());
    assert_eq!(clerk.renew_lock(&mut first, soon()), Ok(true));

    other.execute_until(vec![Op::Del { keys: vec!["lock".into()] }], soon()).unwrap();
    let second = other.lock_until(b"lock", Duration::MAX, soon()).unwrap().expect("it is free");
    assert!(second.fencing_number() > first.fencing_number());
    assert_eq!(clerk.renew_lock(&mut first, soon()), Ok(false));
    assert!(first.valid_until() <= Instant::now());
    assert_eq!(clerk.unlock(first, soon()), Ok(false));
    assert_eq!(other.unlock(second, soon()), Ok(true));
}
