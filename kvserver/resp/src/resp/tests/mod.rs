//! The front end on a store in this process: conversations byte by byte, and real clients on real
//! sockets.

mod back_pressure;
mod caching;
mod conversations;
mod data;
mod disconnects;
mod handshakes;
mod hang_ups;
mod joined;
mod late_handshakes;
mod leases;
mod line_client;
mod machine;
mod memory;
mod other_nodes;
mod pipelines;
mod port;
#[cfg(feature = "scripts")]
mod recorded;
mod settings;
mod sockets;
mod stepped;
mod subscribers;
mod tools;
mod users;
mod waits;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use oarlock_keyspace::{Answer, Answers};
use oarlock_raft::PeerId;
use parking_lot::Mutex;

use self::machine::TestMachine;
use super::*;
use crate::error::{BatchResult, ExecuteError};
use crate::status::{MemberRole, MemberStatus, NodeRole};

/// A store of one state machine without Raft. A test can make its requests fail, or delay them.
#[derive(Default)]
struct TestStore {
    state: Mutex<TestState>,
}

#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "each test sets the switches that it needs")]
struct TestState {
    machine: TestMachine,
    /// The log index of the last write.
    index: u64,
    /// The time since the start. Only the test advances it.
    passed: Duration,
    /// The number of operations of each executed request.
    requests: Vec<usize>,
    /// The errors with which the next requests fail.
    failures: VecDeque<ExecuteError>,
    /// Whether the next request, which has one operation, is told that it needs the slow-command slot.
    needs_slow_slot: bool,
    /// Whether the last operation of the next request is postponed.
    postpones_last: bool,
    /// Delays the answer to every request.
    delay: Option<Duration>,
    /// How long a call of `status` blocks its thread. This makes a command such as `INFO` take virtual time.
    status_time: Option<Duration>,
    /// Withholds the answer to the next request until the test waits at this barrier too.
    release: Option<Arc<std::sync::Barrier>>,
    /// Blocks the thread that sends the next request. The test's first wait at this barrier returns
    /// when that thread is blocked, and its second wait lets the thread continue.
    gate: Option<Arc<std::sync::Barrier>>,
    /// The names of the threads that sent requests.
    callers: Vec<String>,
    /// Whether this node has not applied any change of the settings yet.
    is_lagging: bool,
    /// If present, the calls of `catch_up` wait here for the test.
    catching_up: Option<Vec<CaughtUp>>,
    is_eviction_behind: bool,
    /// If set, eviction is behind only in the group of this slot.
    only_slot_behind: Option<u16>,
    has_no_leader: bool,
    listens_on_all: bool,
    has_two_groups: bool,
    pause_end: Option<Instant>,
    /// The reason why the store refuses the commands above feature level 1.
    level_obstacle: Option<String>,
}

impl Store for TestStore {
    fn execute_with(&self, ops: Vec<Op>, done: Done) {
        let caller = std::thread::current().name().unwrap_or_default().to_owned();
        self.state.lock().callers.push(caller);

        let gate = self.state.lock().gate.take();
        if let Some(gate) = gate {
            gate.wait();
            gate.wait();
        }

        let (delay, release) = {
            let mut state = self.state.lock();
            (state.delay, state.release.take())
        };
        let result = self.execute_now(ops);
        if delay.is_none() && release.is_none() {
            return done(result);
        }

        let thread = std::thread::Builder::new().name("answers".to_owned());
        let thread = thread.spawn(move || {
            if let Some(release) = release {
                release.wait();
            } else if let Some(delay) = delay {
                // Sleep, by waiting for a call that is never answered.
                let (call, unanswered) = oarlock_rpc::Call::pair();
                assert!(call.wait_until(std::time::Instant::now() + delay).is_err());
                drop(unanswered);
            }
            done(result);
        });
        thread.expect("the test can start a thread");
    }

    fn execute_batch(&self, request: BatchRequest, done: BatchDone) {
        let BatchRequest { mut ops, batch, .. } = request;
        ops.push(Op::Batch(batch));
        self.execute_with(ops, Box::new(|result| done(BatchResult::Whole(result))));
    }

    fn settings(&self) -> oarlock_keyspace::Settings {
        let state = self.state.lock();
        if state.is_lagging {
            oarlock_keyspace::Settings::default()
        } else {
            state.machine.keyspace.settings().clone()
        }
    }

    fn back_pressure_until(&self, slot: u16, _: (u64, Waker)) -> Option<Instant> {
        let state = self.state.lock();
        let is_behind = state.is_eviction_behind || state.only_slot_behind == Some(slot);
        is_behind.then(|| Instant::now() + Duration::from_secs(2))
    }

    fn last_pause_end(&self, _: Instant) -> Option<Instant> {
        self.state.lock().pause_end
    }

    fn slot_leaders(&self) -> Option<Vec<(Range<u16>, PeerId)>> {
        self.state
            .lock()
            .has_two_groups
            .then(|| vec![(0..8192, PeerId(1)), (8192..16384, PeerId(3))])
    }

    fn check_level(&self, needed: Level) -> Result<(), String> {
        self.state.lock().level_obstacle.clone().filter(|_| needed > Level::ONE).map_or(Ok(()), Err)
    }

    fn listeners(&self) -> Option<Arc<Listeners>> {
        Some(Arc::clone(&self.state.lock().machine.audience.listeners))
    }

    fn catch_up(&self, done: CaughtUp) {
        match &mut self.state.lock().catching_up {
            Some(waiting) => waiting.push(done),
            None => done(Ok(())),
        }
    }

    fn status(&self) -> NodeStatus {
        let status_time = self.state.lock().status_time;
        if let Some(time) = status_time {
            std::thread::sleep(time);
        }

        let state = self.state.lock();
        let totals = state.machine.keyspace.tree.counted();
        let host = |id| if state.listens_on_all { String::new() } else { format!("10.0.0.{id}") };
        let member = |id: u64| MemberStatus {
            id: PeerId(id),
            role: MemberRole::Voter,
            peer_addr: None,
            client_addr: Some(format!("{}:6379", host(id))),
            match_index: None,
            last_contact: None,
        };
        NodeStatus {
            id: PeerId(2),
            role: NodeRole::Follower,
            term: 7,
            leader: (!state.has_no_leader).then_some(PeerId(3)),
            commit_index: state.index,
            last_applied: state.index,
            last_index: state.index,
            first_index: 1,
            raft_state_bytes: 100,
            has_room: true,
            trouble: None,
            write_takes: Duration::from_micros(250),
            keys: totals.sum(0..oarlock_keyspace::DATABASES).records,
            data_bytes: totals.data_bytes(),
            sessions: 1,
            members: vec![member(1), member(2), member(3)],
        }
    }
}

impl TestStore {
    fn execute(&self, ops: Vec<Op>) -> Result<Answers, ExecuteError> {
        let (promise, awaited) = oarlock_rpc::promise();
        self.execute_with(ops, Box::new(move |result| promise.keep(result)));
        awaited.wait().unwrap()
    }

    /// Executes a request on the calling thread, unless the test has queued a failure.
    fn execute_now(&self, ops: Vec<Op>) -> Result<Answers, ExecuteError> {
        let mut state = self.state.lock();
        if std::mem::take(&mut state.needs_slow_slot) {
            return Ok(vec![oarlock_keyspace::Answer::Error(
                oarlock_keyspace::OpError::NeedsSlowSlot,
            )]
            .into());
        }
        if std::mem::take(&mut state.postpones_last) {
            drop(state);
            let mut answers =
                self.execute_now(Batch::split(&ops).0.split_last().unwrap().1.to_vec())?.to_vec();
            answers.push(oarlock_keyspace::Answer::Error(oarlock_keyspace::OpError::Deferred));
            return Ok(answers.into());
        }
        if let Some(error) = state.failures.pop_front() {
            return Err(error);
        }
        state.requests.push(Batch::split(&ops).0.len());

        let passed = state.passed;
        if ops.iter().all(Op::is_read) {
            return Ok(state.machine.read(&ops, passed));
        }
        state.index += 1;
        let index = state.index;
        Ok(state.machine.apply(index, &ops, passed))
    }
}

/// A front end, its store, and one conversation.
struct TestClient {
    store: Arc<TestStore>,
    connection: Connection,
    front: Arc<FrontEnd>,
}

impl TestClient {
    fn new() -> Self {
        Self::with(RespOptions::default())
    }

    fn with(options: RespOptions) -> Self {
        let store = Arc::new(TestStore::default());
        let front = FrontEnd::new(Arc::clone(&store) as Arc<dyn Store>, options);
        let connection = front.connect().unwrap();
        Self { store, connection, front }
    }

    /// Sends each line as an inline command, and returns all replies.
    fn send_lines(&mut self, lines: &str) -> String {
        let bytes: String = lines.lines().map(|line| line.trim().to_owned() + "\r\n").collect();
        self.send(bytes.as_bytes()).0
    }

    /// Sends raw bytes. Returns all replies, and whether the conversation needs input or is closed.
    fn send(&mut self, bytes: &[u8]) -> (String, Flow) {
        let (replies, flow) = self.send_bytes(bytes);
        (String::from_utf8(replies).unwrap(), flow)
    }

    /// Like [`send`](Self::send), for replies that need not be text.
    fn send_bytes(&mut self, bytes: &[u8]) -> (Vec<u8>, Flow) {
        self.connection.feed(bytes);
        let mut replies = Vec::new();
        loop {
            let mut out = Vec::new();
            let flow = self.connection.advance(&mut out);
            replies.append(&mut out);
            if flow != Flow::More {
                return (replies, flow);
            }
        }
    }

    fn fail_next(&self, error: ExecuteError) {
        self.store.state.lock().failures.push_back(error);
    }

    /// The number of operations of each request to the store since the last call.
    fn requests(&self) -> Vec<usize> {
        std::mem::take(&mut self.store.state.lock().requests)
    }
}
