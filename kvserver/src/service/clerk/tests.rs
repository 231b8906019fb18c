//! A clerk and one server that loses calls, replies and sessions.

use std::collections::VecDeque;

use oarlock_keyspace::OpError;
use oarlock_rpc::codec::Wire;
use oarlock_rpc::{Completion, Method};
use oarlock_sessions::table::Limits;
use parking_lot::Mutex;

use super::*;
use crate::machine::KvMachine;
use crate::service::messages::Request;

/// What goes wrong with one call.
#[derive(Clone, Copy)]
enum Fault {
    /// The call never reaches the server.
    LoseCall,
    /// The call is executed, but its reply is lost.
    LoseReply,
    /// The call is executed, its reply is lost, and then another client evicts the session.
    LoseReplyAndSession,
    /// The server replies that it is not the leader.
    NotLeader,
}

/// A server whose session table has room for one session.
struct Server {
    state: Mutex<State>,
}

struct State {
    machine: KvMachine,
    index: u64,
    /// One fault for each of the next calls. Later calls succeed.
    faults: VecDeque<Fault>,
}

impl Server {
    fn new(faults: &[Fault]) -> Arc<Self> {
        let machine = KvMachine::new(Limits { sessions: 1, ..Limits::default() });
        let state = State { machine, index: 0, faults: faults.iter().copied().collect() };
        Arc::new(Self { state: Mutex::new(state) })
    }

    fn clerk(self: &Arc<Self>) -> Clerk {
        Clerk::new(vec![Arc::clone(self) as Arc<dyn End>])
    }

    /// A clerk that has opened its session. Its next calls meet `faults`.
    fn clerk_with_session(self: &Arc<Self>, faults: &[Fault]) -> Clerk {
        let mut clerk = self.clerk();
        clerk.put("other", "");
        self.state.lock().faults.extend(faults);
        clerk
    }

    /// Lets a new client write, which evicts the previous client's session.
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
        let fault = state.faults.pop_front();
        let reply = match fault {
            Some(Fault::LoseCall) => return done.complete(None),
            Some(Fault::NotLeader) => KvReply::NotLeader { leader: None },
            _ if call.is_read() => KvReply::Answers(state.machine.read(&call.request.ops)),
            _ => state.execute(call.request),
        };

        if matches!(fault, Some(Fault::LoseReplyAndSession)) {
            state.evict();
        }
        drop(state);
        let lost = matches!(fault, Some(Fault::LoseReply | Fault::LoseReplyAndSession));
        done.complete((!lost).then(|| codec::encode(&reply).unwrap()));
    }
}

fn long_deadline() -> Instant {
    Instant::now() + Duration::from_secs(5)
}

fn short_deadline() -> Instant {
    Instant::now() + Duration::from_millis(10)
}

#[virtual_time::test]
fn call_whose_reply_is_lost_is_retried_and_executed_once() {
    let server = Server::new(&[Fault::LoseReply, Fault::LoseReply]);
    let mut clerk = server.clerk();
    assert_eq!(clerk.append_until(b"k", b"ab", long_deadline()), Ok(2));
    assert_eq!(clerk.append_until(b"k", b"c", long_deadline()), Ok(3));
    assert_eq!(clerk.get("k"), "abc");
}

#[virtual_time::test]
fn error_at_the_deadline_says_whether_the_call_may_have_taken_effect() {
    let mut clerk = Server::new(&[Fault::NotLeader; 9]).clerk();
    assert_eq!(clerk.put_until(b"k", b"v", short_deadline()), Err(ClerkError::NotExecuted));

    // The session is never opened, so the write is never sent.
    let mut clerk = Server::new(&[Fault::LoseReply; 9]).clerk();
    assert_eq!(clerk.put_until(b"k", b"v", short_deadline()), Err(ClerkError::NotExecuted));

    let mut clerk = Server::new(&[]).clerk_with_session(&[Fault::LoseReply; 9]);
    let error = clerk.put_until(b"k", b"v", short_deadline()).unwrap_err();
    assert!(error.may_have_taken_effect() && error.is_retry_useful(), "{error}");

    // A read never has an effect.
    assert_eq!(clerk.get_until(b"k", short_deadline()), Err(ClerkError::NotExecuted));
}

#[virtual_time::test]
fn a_session_lost_between_calls_is_renewed() {
    let server = Server::new(&[]);
    let mut clerk = server.clerk();
    assert_eq!(clerk.append_until(b"k", b"a", long_deadline()), Ok(1));
    server.evict();
    assert_eq!(clerk.append_until(b"k", b"b", long_deadline()), Ok(2));
    assert_eq!(clerk.append_until(b"k", b"c", long_deadline()), Ok(3));
}

#[virtual_time::test]
fn a_session_found_lost_after_an_attempt_that_was_not_executed_is_renewed() {
    let server = Server::new(&[]);
    let mut clerk = server.clerk_with_session(&[]);
    server.evict();
    server.state.lock().faults.push_back(Fault::NotLeader);
    assert_eq!(clerk.append_until(b"k", b"a", long_deadline()), Ok(1));
}

#[virtual_time::test]
fn session_lost_during_a_call_makes_its_result_unknown() {
    let server = Server::new(&[]);
    let mut clerk = server.clerk_with_session(&[Fault::LoseReplyAndSession]);
    assert_eq!(clerk.append_until(b"k", b"a", long_deadline()), Err(ClerkError::UnknownResult));
    assert_eq!(clerk.get("k"), "a", "the append took effect once");

    // The next call gets a new session.
    assert_eq!(clerk.append_until(b"k", b"b", long_deadline()), Ok(2));
}

#[virtual_time::test]
fn new_clerk_writes_after_evictions_though_its_first_server_is_down() {
    let server = Server::new(&[]);
    server.clerk().put("k", "a");
    server.evict();
    server.state.lock().faults.push_back(Fault::LoseCall);
    assert_eq!(server.clerk().append_until(b"k", b"b", long_deadline()), Ok(2));
}

#[virtual_time::test]
fn failed_operation_is_not_retried() {
    let mut clerk = Server::new(&[]).clerk();
    clerk.put("k", "text");
    let add = vec![Op::IncrBy { key: "k".into(), by: 1 }];
    let answers = clerk.execute_until(add, long_deadline()).unwrap();
    assert_eq!(answers[0], Answer::Error(OpError::NotAnInteger));

    let long = vec![b'x'; oarlock_keyspace::KEY_BYTES_MAX + 1];
    let error = clerk.put_until(&long, b"", long_deadline()).unwrap_err();
    assert_eq!(error, ClerkError::Op(OpError::KeyTooLong));

    let large = vec![b'x'; KvCall::MAX_BYTES];
    assert_eq!(clerk.put_until(b"k", &large, long_deadline()), Err(ClerkError::TooLarge));
}

#[virtual_time::test]
fn lock_has_one_holder_and_each_holder_gets_a_greater_fencing_number() {
    let minute = Duration::from_secs(60);
    let server = Server::new(&[]);
    let mut clerk = server.clerk_with_session(&[Fault::LoseReply]);
    let mut other = server.clerk();

    let mut first = clerk.try_lock(b"lock", minute, long_deadline()).unwrap().expect("it is free");
    assert!(first.valid_until() < Instant::now() + minute);
    assert!(other.try_lock(b"lock", minute, long_deadline()).unwrap().is_none());
    assert_eq!(clerk.renew_lock(&mut first, long_deadline()), Ok(true));

    other.execute_until(vec![Op::Del { keys: vec!["lock".into()] }], long_deadline()).unwrap();
    let second =
        other.lock_until(b"lock", Duration::MAX, long_deadline()).unwrap().expect("it is free");
    assert!(second.fencing_number() > first.fencing_number());
    assert_eq!(clerk.renew_lock(&mut first, long_deadline()), Ok(false));
    assert!(first.valid_until() <= Instant::now());
    assert_eq!(clerk.unlock(first, long_deadline()), Ok(false));
    assert_eq!(other.unlock(second, long_deadline()), Ok(true));
}

#[virtual_time::test]
fn a_reply_that_takes_longer_than_one_try_is_read_in_the_end() {
    struct Slow(Arc<Server>);

    impl End for Slow {
        fn start(&self, method: Method, args: Vec<u8>, done: Completion) {
            let server = Arc::clone(&self.0);
            std::thread::spawn(move || {
                std::thread::sleep(Duration::from_millis(300));
                server.start(method, args, done);
            });
        }
    }

    let server = Server::new(&[]);
    server.clerk().put("long", "value");
    let mut clerk =
        Clerk::new(vec![Arc::new(Slow(server))]).with_try_timeout(Duration::from_millis(100));
    let value = clerk.get_until(b"long", Instant::now() + Duration::from_secs(10));
    assert_eq!(value.unwrap().as_deref(), Some(&b"value"[..]));
}
