//! Which commands share a request, and how long they wait for others.

use std::sync::Arc;

use oarlock_keyspace::Answer;
use parking_lot::Mutex;

use super::closed_loop::{ClosedLoopDetector, PROMPT};
use super::*;
use crate::resp::Done;
use crate::resp::event_queue::poller::Poller;
use crate::resp::pipeline::positions::Positions;
use crate::status::NodeStatus;

/// Answers requests only when the test says so.
#[derive(Default)]
struct HeldStore {
    /// Each unanswered request, as its number of operations and its callback.
    unanswered: Mutex<Vec<(usize, Done)>>,
}

impl Store for HeldStore {
    fn execute_with(&self, ops: Vec<Op>, done: Done) {
        self.unanswered.lock().push((ops.len(), done));
    }

    fn execute_batch(&self, request: BatchRequest, done: crate::error::BatchDone) {
        self.execute_with(request.ops, Box::new(|result| done(BatchResult::Whole(result))));
    }

    /// A deletion goes to the group whose number is its count of keys. `GETDEL` stands for the call of an unknown script.
    fn destination_of(&self, ops: &[Op]) -> Destination {
        match ops {
            [Op::Del { keys }, ..] => Destination::Group(keys.len() as u64),
            [Op::GetDel { .. }, ..] => Destination::GroupAfterSearch(2),
            _ => Destination::OnlyGroup,
        }
    }

    fn status(&self) -> NodeStatus {
        unreachable!("the batch asks for no status")
    }
}

impl HeldStore {
    /// Drops all unanswered requests, and returns the number of operations that each had.
    fn requests(&self) -> Vec<usize> {
        std::mem::take(&mut *self.unanswered.lock()).into_iter().map(|(ops, _)| ops).collect()
    }

    fn answer_all(&self) {
        for (ops, done) in std::mem::take(&mut *self.unanswered.lock()) {
            done(Ok(vec![Answer::Integer(i64::try_from(ops).unwrap()); ops].into()));
        }
    }
}

const EXPECTED: Forecast = Forecast { was_expected: true, next_is_expected: true };
const UNEXPECTED: Forecast = Forecast { was_expected: false, next_is_expected: false };

struct Fixture {
    store: Arc<HeldStore>,
    events: Arc<EventQueue>,
    batches: Batches,
    /// The forecast that goes with each pushed command.
    forecast: Forecast,
    now: Instant,
}

impl Fixture {
    fn new() -> Self {
        let store = Arc::new(HeldStore::default());
        let events = Arc::new(EventQueue::new(Poller::new().unwrap()));
        let batches = Batches::new(Arc::clone(&store) as Arc<dyn Store>, Arc::clone(&events));
        Self { store, events, batches, forecast: EXPECTED, now: Instant::now() }
    }

    fn push(&mut self, token: u64, request: StoreRequest) {
        self.batches.push(token, request, self.forecast, self.now).unwrap();
    }

    fn submit(&mut self) {
        self.batches.submit(self.now);
    }

    /// Takes the store's answers as the event loop does. Returns each connection's token with its
    /// number of answers.
    fn answered(&mut self) -> Vec<(u64, Result<usize, ExecuteError>)> {
        let answered = self.events.take().map_or_else(Vec::new, |events| events.answered);
        for one in &answered {
            self.batches.on_answered(one, self.now);
        }
        let parts = answered.iter().flat_map(AnsweredBatch::answers_by_connection);
        parts.map(|(token, result)| (token, result.map(<[_]>::len).map_err(Clone::clone))).collect()
    }
}

fn request(op: Op, count: usize, sharing: Sharing) -> StoreRequest {
    let answer_bytes_max = op.answer_bytes_max() * count;
    let ops = vec![op; count];
    StoreRequest {
        ops: ops.into(),
        bytes: 100 * count,
        answer_bytes_max,
        sharing,
        transactions: Positions::default(),
        caller: None,
        flags: oarlock_keyspace::ClientFlags::default(),
    }
}

fn reads(count: usize) -> StoreRequest {
    request(Op::DbSize, count, Sharing::Reads)
}

fn put() -> Op {
    Op::Put { key: b"k".to_vec().into(), value: b"v".to_vec().into() }
}

fn writes(count: usize) -> StoreRequest {
    request(put(), count, Sharing::Writes)
}

#[virtual_time::test]
fn first_command_goes_at_once_and_later_ones_together() {
    let mut fixture = Fixture::new();
    fixture.push(1, writes(1));
    fixture.submit();
    assert_eq!(fixture.store.unanswered.lock().len(), 1);
    fixture.push(2, writes(1));
    fixture.push(3, reads(2));
    fixture.push(4, writes(3));
    fixture.submit();
    fixture.push(5, writes(1));
    fixture.push(6, writes(1));
    fixture.submit();
    let sizes: Vec<usize> = fixture.store.unanswered.lock().iter().map(|(ops, _)| *ops).collect();
    assert_eq!(sizes, [1, 4, 2], "commands 5 and 6 are held back: two writes are in flight");
    fixture.store.answer_all();
    let mut answered = fixture.answered();
    answered.sort_by_key(|(token, _)| *token);
    assert_eq!(answered, [(1, Ok(1)), (2, Ok(1)), (3, Ok(2)), (4, Ok(3))]);
    fixture.now += ARRIVAL_GAP_MAX;
    fixture.submit();
    assert_eq!(fixture.store.requests(), [2]);
}

/// A fixture in which three clients have just been answered together.
fn three_answered(forecast: Forecast) -> Fixture {
    let mut fixture = Fixture { forecast, ..Fixture::new() };
    (1..=3).for_each(|token| fixture.push(token, writes(1)));
    fixture.submit();
    assert_eq!(fixture.store.unanswered.lock().len(), 1);
    fixture.store.answer_all();
    assert_eq!(fixture.answered().len(), 3);
    fixture
}

#[virtual_time::test]
fn first_command_waits_for_the_clients_that_were_answered_with_it() {
    let mut fixture = three_answered(EXPECTED);
    for token in 1..=3 {
        assert_eq!(fixture.store.requests(), [0; 0], "more clients are expected");
        fixture.push(token, writes(1));
        fixture.submit();
        fixture.now += ARRIVAL_GAP_MAX / 2;
    }
    assert_eq!(fixture.store.requests(), [3], "all expected clients have arrived");
}

#[virtual_time::test]
fn enough_commands_go_at_once_and_the_other_clients_are_still_expected() {
    for (clients, commands_each) in [(ENOUGH_CLIENTS, 1), (2, ENOUGH_COMMANDS / 2)] {
        let mut fixture = Fixture::new();
        fixture.batches.queues[RequestKind::Writes as usize].expected_clients = clients + 2;
        for token in 0..clients as u64 {
            assert_eq!(fixture.store.requests(), [0; 0]);
            fixture.push(token, writes(commands_each));
            fixture.batches.submit_if_enough(fixture.now);
        }
        assert_eq!(fixture.store.requests(), [clients * commands_each]);

        fixture.push(100, writes(1));
        assert_eq!(fixture.batches.deadline(), Some(fixture.now + ARRIVAL_GAP_MAX));
    }
}

#[virtual_time::test]
fn commands_wait_a_millisecond_at_most_for_other_clients() {
    let mut fixture = three_answered(EXPECTED);
    fixture.push(1, writes(1));
    assert_eq!(fixture.batches.deadline(), Some(fixture.now + ARRIVAL_GAP_MAX));
    fixture.now += ARRIVAL_GAP_MAX;
    fixture.submit();
    assert_eq!(fixture.store.requests(), [1], "no other command arrived within the gap");

    let mut fixture = three_answered(EXPECTED);
    fixture.push(1, writes(1));
    let first_came = fixture.now;
    fixture.now += GATHER_MAX * 9 / 10;
    fixture.push(2, writes(1));
    assert_eq!(fixture.batches.deadline(), Some(first_came + GATHER_MAX));
}

#[virtual_time::test]
fn no_command_waits_for_clients_that_pause_between_commands() {
    let mut fixture = three_answered(UNEXPECTED);
    fixture.push(1, writes(1));
    fixture.submit();
    assert_eq!(fixture.store.requests(), [1]);
}

#[virtual_time::test]
fn single_client_never_waits() {
    let mut fixture = Fixture::new();
    for _ in 0..3 {
        fixture.push(1, writes(1));
        fixture.submit();
        assert_eq!(fixture.store.unanswered.lock().len(), 1);
        fixture.store.answer_all();
        assert_eq!(fixture.answered().len(), 1);
    }

    // The client does not wait either when it is late once.
    fixture.forecast.next_is_expected = false;
    fixture.push(1, writes(1));
    fixture.submit();
    assert_eq!(fixture.store.unanswered.lock().len(), 1);
}

#[virtual_time::test]
fn commands_are_held_back_ten_milliseconds_at_most() {
    let mut fixture = Fixture::new();
    for token in 0..5 {
        fixture.push(token, reads(1));
        fixture.submit();
    }
    assert_eq!(fixture.store.unanswered.lock().len(), 2);
    assert_eq!(fixture.batches.deadline(), Some(fixture.now + HOLD_MAX));
    fixture.now += HOLD_MAX;
    fixture.submit();
    let sizes: Vec<usize> = fixture.store.unanswered.lock().iter().map(|(ops, _)| *ops).collect();
    assert_eq!(sizes, [1, 1, 3]);
    assert_eq!(fixture.batches.deadline(), None);
}

#[virtual_time::test]
fn requests_are_bounded_in_operations_and_bytes() {
    let mut fixture = Fixture::new();
    let alone = request(Op::DbSize, 2, Sharing::None);
    for (token, request) in [(1, reads(1)), (2, alone), (3, reads(1)), (4, reads(1))] {
        fixture.push(token, request);
    }
    fixture.now += HOLD_MAX;
    fixture.submit();
    assert_eq!(fixture.store.requests(), [1, 2, 2], "a request that may not be shared goes alone");

    let mut fixture = Fixture::new();
    (0..5).for_each(|token| fixture.push(token, writes(400)));
    fixture.now += HOLD_MAX;
    fixture.submit();
    assert_eq!(fixture.store.requests(), [800, 800, 400], "operations");

    let mut fixture = Fixture::new();
    (0..3)
        .for_each(|token| fixture.push(token, StoreRequest { bytes: BYTES_MAX / 2, ..writes(1) }));
    fixture.now += HOLD_MAX;
    fixture.submit();
    assert_eq!(fixture.store.requests(), [2, 1], "bytes");
}

#[virtual_time::test]
fn failed_or_dropped_request_fails_for_all_its_clients() {
    let mut fixture = Fixture::new();
    fixture.push(1, writes(1));
    fixture.push(2, writes(2));
    fixture.submit();
    let (_, done) = fixture.store.unanswered.lock().pop().unwrap();
    done(Err(ExecuteError::Busy));
    assert_eq!(fixture.answered(), [(1, Err(ExecuteError::Busy)), (2, Err(ExecuteError::Busy))]);
    fixture.push(3, reads(1));
    fixture.submit();
    drop(fixture.store.requests());
    assert_eq!(fixture.answered(), [(3, Err(ExecuteError::Stopped))]);
}

#[virtual_time::test]
fn waiting_commands_are_bounded_in_bytes() {
    let mut fixture = Fixture::new();
    let large = || StoreRequest { bytes: BYTES_MAX, ..writes(1) };
    let mut taken = 0;
    while fixture.batches.push(0, large(), UNEXPECTED, fixture.now).is_ok() {
        taken += 1;
    }
    assert_eq!(taken, WAITING_BYTES_MAX / BYTES_MAX + 1);
    fixture.push(1, reads(1));
    fixture.submit();
    assert!(
        fixture.batches.push(0, large(), UNEXPECTED, fixture.now).is_ok(),
        "there is room again"
    );
}

/// Simulates `count` commands, each of which arrives `after` a reply that `took` this long. Returns
/// for each command whether the next one is expected.
fn send_commands(
    detector: &mut ClosedLoopDetector,
    count: usize,
    after: Duration,
    took: Duration,
) -> Vec<bool> {
    let now = Instant::now();
    let send_one = |_| {
        detector.on_answer(now, took);
        detector.on_command(now + after).next_is_expected
    };
    (0..count).map(send_one).collect()
}

#[virtual_time::test]
fn client_in_a_closed_loop_is_expected_until_it_is_late_twice() {
    let mut detector = ClosedLoopDetector::default();
    assert!(!detector.on_command(Instant::now()).next_is_expected, "a new client is not expected");
    assert_eq!(send_commands(&mut detector, 4, PROMPT, Duration::ZERO), [false, true, true, true]);

    let late = PROMPT * 3;
    assert_eq!(send_commands(&mut detector, 1, late, PROMPT * 2), [true]);
    let second_late = detector.on_command(Instant::now() + late);
    assert_eq!(second_late, Forecast { was_expected: true, next_is_expected: false });
    assert_eq!(send_commands(&mut detector, 1, late, PROMPT * 2), [false]);

    // A pause counts as prompt if the previous command took as long.
    assert_eq!(send_commands(&mut detector, 2, late, late), [false, true]);
}

#[virtual_time::test]
fn reads_wait_for_the_result_budget_and_fail_when_the_request_before_them_times_out() {
    let mut fixture = Fixture::new();
    fixture.batches.set_result_budget(30 << 20);
    for token in [1, 2, 3, 5] {
        fixture.push(token, request(Op::Get { key: "k".into() }, 100, Sharing::None));
    }
    fixture.push(4, writes(1));
    fixture.now += HOLD_MAX;
    fixture.submit();
    fixture.store.answer_all();
    assert_eq!(fixture.answered(), [(4, Ok(1)), (1, Ok(100))]);

    fixture.submit();
    assert_eq!(fixture.store.unanswered.lock().len(), 1);
    assert_eq!(fixture.batches.deadline(), None, "the store may work for any time");

    let no_leader = ExecuteError::NoLeader { reason: String::new() };
    let (_, done) = fixture.store.unanswered.lock().pop().unwrap();
    done(Err(no_leader.clone()));
    assert_eq!(fixture.answered(), [(2, Err(no_leader))]);
    fixture.submit();
    assert_eq!(fixture.store.unanswered.lock().len(), 1);
    assert_eq!(fixture.answered(), [(5, Err(ExecuteError::Busy))]);
}

#[virtual_time::test]
fn new_commands_do_not_wait_behind_postponed_ones() {
    let mut fixture = Fixture::new();
    fixture.batches.set_result_budget(0);
    for token in 1..=3 {
        fixture.batches.push_again(token, reads(1000), UNEXPECTED, fixture.now).unwrap();
    }
    fixture.push(4, reads(1));
    fixture.submit();
    assert_eq!(fixture.store.requests(), [1, 1000]);
}

#[virtual_time::test]
fn each_group_has_requests_of_its_own_and_waits_for_no_other() {
    let for_group = |group| request(Op::Del { keys: vec!["k".into(); group] }, 1, Sharing::Writes);
    let mut fixture = Fixture { forecast: UNEXPECTED, ..Fixture::new() };
    for (token, group) in (1..).zip([1, 2, 1, 2, 2]) {
        fixture.push(token, for_group(group));
    }
    fixture.submit();
    assert_eq!(fixture.store.requests(), [2, 3]);

    fixture.push(6, StoreRequest { sharing: Sharing::SlowSlot, ..for_group(3) });
    fixture.push(7, for_group(3));
    fixture.submit();
    assert_eq!(fixture.store.requests(), [1, 1], "beside other groups, and beside a turn");
}

/// A write to `group` that shares its request with no other command.
fn lone_write(group: usize) -> StoreRequest {
    request(Op::Del { keys: vec!["k".into(); group] }, group, Sharing::None)
}

/// Sends requests to group 1, which never answers, until the queue has reached one of its limits.
fn stalled_by_first_group(result_budget: usize) -> Fixture {
    let mut fixture = Fixture { forecast: UNEXPECTED, ..Fixture::new() };
    fixture.batches.set_result_budget(result_budget);
    for token in 100..=100 + IN_FLIGHT_MAX as u64 {
        fixture.push(token, lone_write(1));
    }
    fixture.now += HOLD_MAX;
    fixture.submit();
    assert_eq!(fixture.batches.deadline(), None);
    fixture
}

#[virtual_time::test]
fn a_slow_group_that_has_used_up_the_limits_does_not_block_the_other_groups() {
    for result_budget in [0, usize::MAX] {
        let mut fixture = stalled_by_first_group(result_budget);
        let _unanswered = std::mem::take(&mut *fixture.store.unanswered.lock());
        fixture.push(1, lone_write(3));
        assert_eq!(fixture.batches.deadline(), Some(fixture.now + SLOW_REQUEST_MIN));

        fixture.now += SLOW_REQUEST_MIN + HOLD_MAX;
        fixture.push(2, lone_write(2));
        fixture.now += HOLD_MAX;
        fixture.push(3, lone_write(3));
        // The groups that reply send one request at a time, oldest first.
        for (token, ops) in [(1, 3), (2, 2), (3, 3)] {
            fixture.submit();
            fixture.store.answer_all();
            assert_eq!(fixture.answered(), [(token, Ok(ops))]);
        }
        assert_eq!(fixture.batches.deadline(), None);
    }
}

#[virtual_time::test]
fn each_slow_group_exceeds_the_limits_by_one_request_at_most() {
    let mut fixture = stalled_by_first_group(0);
    for (token, group) in (1..).zip([2, 2, 3, 3]) {
        fixture.push(token, lone_write(group));
    }
    for in_flight in [2, 3, 3] {
        fixture.now += SLOW_REQUEST_MIN;
        fixture.submit();
        assert_eq!(fixture.store.unanswered.lock().len(), in_flight);
    }
    assert_eq!(fixture.batches.deadline(), None);
}

#[virtual_time::test]
fn a_very_large_request_does_not_exceed_the_limits_to_pass_a_slow_group() {
    let mut fixture = Fixture::new();
    fixture.batches.set_result_budget(0);
    for group in [1, 2] {
        fixture.push(0, StoreRequest { bytes: COUNTED_BYTES_MAX + 1, ..lone_write(group) });
    }
    fixture.submit();
    assert_eq!(fixture.store.unanswered.lock().len(), 1);
    assert_eq!(fixture.batches.deadline(), None);
}

fn call_of_unknown_script() -> StoreRequest {
    request(Op::GetDel { key: "k".into() }, 1, Sharing::Writes)
}

#[virtual_time::test]
fn the_call_of_an_unknown_script_passes_a_slow_command_in_another_group() {
    let mut fixture = Fixture { forecast: UNEXPECTED, ..Fixture::new() };
    fixture.batches.set_result_budget(0);
    fixture.push(1, StoreRequest { sharing: Sharing::SlowSlot, ..call_of_unknown_script() });
    fixture.submit();
    fixture.push(2, call_of_unknown_script());
    assert_eq!(fixture.batches.deadline(), Some(fixture.now + SLOW_REQUEST_MIN));
}
