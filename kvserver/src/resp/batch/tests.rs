//! Which commands share a request, and how long they wait for others.

use std::sync::Arc;

use oarlock_keyspace::{ANSWER_BYTES_MAX, Answer};
use parking_lot::Mutex;

use super::*;
use crate::resp::Done;
use crate::resp::event_queue::Poller;
use crate::status::NodeStatus;

/// Answers requests only when the test says so.
#[derive(Default)]
struct HeldStore {
    asked: Mutex<Vec<(usize, Done)>>,
}

impl Store for HeldStore {
    fn execute_with(&self, ops: Vec<Op>, done: Done) {
        self.asked.lock().push((ops.len(), done));
    }

    fn status(&self) -> NodeStatus {
        unreachable!("the batch asks for no status")
    }
}

impl HeldStore {
    /// How many operations each request had since the last call. The requests are dropped.
    fn requests(&self) -> Vec<usize> {
        std::mem::take(&mut *self.asked.lock()).into_iter().map(|(ops, _)| ops).collect()
    }

    fn answer_all(&self) {
        for (ops, done) in std::mem::take(&mut *self.asked.lock()) {
            done(Ok(vec![Answer::Integer(i64::try_from(ops).unwrap()); ops].into()));
        }
    }
}

const ALWAYS: Returns = Returns { was_expected: true, will: true };
const NEVER: Returns = Returns { was_expected: false, will: false };

struct Bench {
    store: Arc<HeldStore>,
    events: Arc<EventQueue>,
    batches: Batches,
    /// Whether the clients are expected to send their next command at once.
    returns: Returns,
    now: Instant,
}

impl Bench {
    fn new() -> Self {
        let store = Arc::new(HeldStore::default());
        let events = Arc::new(EventQueue::new(Poller::new().unwrap()));
        let batches = Batches::new(Arc::clone(&store) as Arc<dyn Store>, Arc::clone(&events));
        Self { store, events, batches, returns: ALWAYS, now: Instant::now() }
    }

    fn push(&mut self, token: u64, ask: StoreRequest) {
        self.batches.push(token, ask, self.returns, self.now).unwrap();
    }

    fn submit(&mut self) {
        self.batches.submit(self.now);
    }

    /// The connections that were answered, and how many answers each got.
    fn answered(&mut self) -> Vec<(u64, Result<usize, ExecuteError>)> {
        let answered = self.events.take().map_or_else(Vec::new, |events| events.answered);
        for one in &answered {
            self.batches.note(one, self.now);
        }
        let parts = answered.iter().flat_map(Answered::parts);
        parts.map(|(token, result)| (token, result.map(<[_]>::len).map_err(Clone::clone))).collect()
    }
}

fn ask(op: Op, count: usize, sharing: Sharing) -> StoreRequest {
    let answer_bytes_max = op.answer_bytes_max() * count;
    let ops = vec![op; count];
    StoreRequest {
        ops: ops.into(),
        bytes: 100 * count,
        answer_bytes_max,
        sharing,
        is_transaction: false,
    }
}

fn reads(count: usize) -> StoreRequest {
    ask(Op::DbSize, count, Sharing::Reads)
}

fn put() -> Op {
    Op::Put { key: b"k".to_vec().into(), value: b"v".to_vec().into() }
}

fn writes(count: usize) -> StoreRequest {
    ask(put(), count, Sharing::Writes)
}

#[test]
fn first_command_goes_at_once_and_later_ones_together() {
    let mut bench = Bench::new();
    bench.push(1, writes(1));
    bench.submit();
    assert_eq!(bench.store.asked.lock().len(), 1);
    bench.push(2, writes(1));
    bench.push(3, reads(2));
    bench.push(4, writes(3));
    bench.submit();
    bench.push(5, writes(1));
    bench.push(6, writes(1));
    bench.submit();
    let asked: Vec<usize> = bench.store.asked.lock().iter().map(|(ops, _)| *ops).collect();
    assert_eq!(asked, [1, 4, 2], "the last two wait for sharing");
    bench.store.answer_all();
    let mut answered = bench.answered();
    answered.sort_by_key(|(token, _)| *token);
    assert_eq!(answered, [(1, Ok(1)), (2, Ok(1)), (3, Ok(2)), (4, Ok(3))]);
    bench.now += QUIET;
    bench.submit();
    assert_eq!(bench.store.requests(), [2]);
}

/// Three clients that were just answered together.
fn three_answered(returns: Returns) -> Bench {
    let mut bench = Bench { returns, ..Bench::new() };
    (1..=3).for_each(|token| bench.push(token, writes(1)));
    bench.submit();
    assert_eq!(bench.store.asked.lock().len(), 1);
    bench.store.answer_all();
    assert_eq!(bench.answered().len(), 3);
    bench
}

#[test]
fn first_command_waits_for_the_clients_that_were_answered_with_it() {
    let mut bench = three_answered(ALWAYS);
    for token in 1..=3 {
        assert_eq!(bench.store.requests(), [0; 0], "others may come");
        bench.push(token, writes(1));
        bench.submit();
        bench.now += QUIET / 2;
    }
    assert_eq!(bench.store.requests(), [3], "all have come");
}

#[test]
fn commands_wait_a_millisecond_at_most_for_other_clients() {
    let mut bench = three_answered(ALWAYS);
    bench.push(1, writes(1));
    assert_eq!(bench.batches.deadline(), Some(bench.now + QUIET));
    bench.now += QUIET;
    bench.submit();
    assert_eq!(bench.store.requests(), [1], "no other client has asked for a moment");

    let mut bench = three_answered(ALWAYS);
    bench.push(1, writes(1));
    let first_came = bench.now;
    bench.now += RETURN_MAX * 9 / 10;
    bench.push(2, writes(1));
    assert_eq!(bench.batches.deadline(), Some(first_came + RETURN_MAX), "long enough");
}

#[test]
fn no_command_waits_for_clients_that_pause_between_commands() {
    let mut bench = three_answered(NEVER);
    bench.push(1, writes(1));
    bench.submit();
    assert_eq!(bench.store.requests(), [1]);
}

#[test]
fn single_client_never_waits() {
    let mut bench = Bench::new();
    for _ in 0..3 {
        bench.push(1, writes(1));
        bench.submit();
        assert_eq!(bench.store.asked.lock().len(), 1);
        bench.store.answer_all();
        assert_eq!(bench.answered().len(), 1);
    }
    // Nor does it wait when it is slow for once.
    bench.returns.will = false;
    bench.push(1, writes(1));
    bench.submit();
    assert_eq!(bench.store.asked.lock().len(), 1);
}

#[test]
fn commands_are_held_back_ten_milliseconds_at_most() {
    let mut bench = Bench::new();
    for token in 0..5 {
        bench.push(token, reads(1));
        bench.submit();
    }
    assert_eq!(bench.store.asked.lock().len(), 2);
    assert_eq!(bench.batches.deadline(), Some(bench.now + HELD_MAX));
    bench.now += HELD_MAX;
    bench.submit();
    let asked: Vec<usize> = bench.store.asked.lock().iter().map(|(ops, _)| *ops).collect();
    assert_eq!(asked, [1, 1, 3]);
    assert_eq!(bench.batches.deadline(), None);
}

#[test]
fn requests_are_bounded_in_operations_bytes_and_answers() {
    let mut bench = Bench::new();
    let alone = ask(Op::DbSize, 2, Sharing::None);
    for (token, ask) in [(1, reads(1)), (2, alone), (3, reads(1)), (4, reads(1))] {
        bench.push(token, ask);
    }
    bench.now += HELD_MAX;
    bench.submit();
    assert_eq!(bench.store.requests(), [1, 2, 2]);
    let mut bench = Bench::new();
    (0..5).for_each(|token| bench.push(token, writes(400)));
    bench.now += HELD_MAX;
    bench.submit();
    assert_eq!(bench.store.requests(), [800, 800, 400], "operations");
    let mut bench = Bench::new();
    (0..3).for_each(|token| bench.push(token, StoreRequest { bytes: BYTES_MAX / 2, ..writes(1) }));
    bench.now += HELD_MAX;
    bench.submit();
    assert_eq!(bench.store.requests(), [2, 1], "bytes");
    let mut bench = Bench::new();
    let half =
        |sharing| StoreRequest { answer_bytes_max: ANSWER_BYTES_MAX / 2, ..ask(put(), 1, sharing) };
    (0..3).for_each(|token| bench.push(token, half(Sharing::Writes)));
    bench.now += HELD_MAX;
    bench.submit();
    assert_eq!(bench.store.requests(), [2, 1], "answers");
}

#[test]
fn failed_or_dropped_request_fails_for_all_its_clients() {
    let mut bench = Bench::new();
    bench.push(1, writes(1));
    bench.push(2, writes(2));
    bench.submit();
    let (_, done) = bench.store.asked.lock().pop().unwrap();
    done(Err(ExecuteError::Busy));
    assert_eq!(bench.answered(), [(1, Err(ExecuteError::Busy)), (2, Err(ExecuteError::Busy))]);
    bench.push(3, reads(1));
    bench.submit();
    drop(bench.store.requests());
    assert_eq!(bench.answered(), [(3, Err(ExecuteError::Stopped))]);
}

#[test]
fn waiting_commands_are_bounded_in_bytes() {
    let mut bench = Bench::new();
    let large = || StoreRequest { bytes: BYTES_MAX, ..writes(1) };
    let mut taken = 0;
    while bench.batches.push(0, large(), NEVER, bench.now).is_ok() {
        taken += 1;
    }
    assert_eq!(taken, WAITING_BYTES_MAX / BYTES_MAX + 1);
    bench.push(1, reads(1));
    bench.submit();
    assert!(bench.batches.push(0, large(), NEVER, bench.now).is_ok(), "there is room again");
}

/// Asks `count` times, always so long after an answer that took so long; whether it is expected.
fn ask_again(
    habit: &mut ClosedLoopDetector,
    count: usize,
    after: Duration,
    took: Duration,
) -> Vec<bool> {
    let now = Instant::now();
    let once = |_| {
        habit.answered(now, took);
        habit.asks(now + after).will
    };
    (0..count).map(once).collect()
}

#[test]
fn client_in_a_closed_loop_is_expected_until_it_is_late_twice() {
    let mut habit = ClosedLoopDetector::default();
    assert!(!habit.asks(Instant::now()).will, "nothing is known");
    assert_eq!(ask_again(&mut habit, 4, QUICK, Duration::ZERO), [false, true, true, true]);
    let late = QUICK * 3;
    assert_eq!(ask_again(&mut habit, 1, late, QUICK * 2), [true]);
    let at_last = habit.asks(Instant::now() + late);
    assert_eq!(at_last, Returns { was_expected: true, will: false }, "others have waited");
    assert_eq!(ask_again(&mut habit, 1, late, QUICK * 2), [false]);
    assert_eq!(ask_again(&mut habit, 2, late, late), [false, true], "answers take as long");
}
