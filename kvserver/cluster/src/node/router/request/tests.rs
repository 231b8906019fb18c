//! The rounds of one request, with a cluster view and group replies that the test supplies.

use std::assert_matches;
use std::mem;
use std::sync::{Arc, mpsc};

use oarlock_kvserver::resp::Protocol;
use oarlock_kvserver::sharding::BatchResult;
use oarlock_kvserver::{Answers, key_slot};

use super::*;
use crate::config::Change;
use crate::controller::cluster::ClusterController;
use crate::slots::SLOTS;

const SECOND: GroupId = GroupId(2);
const NOT_ROUTED: Answer = Answer::Error(OpError::NotRouted);

/// A key whose slot stays with the first group when the second is added, and one whose slot moves.
const STAYS: &str = "b";
const MOVES: &str = "a";

/// The view of a node while the second group gets its slots, or after that.
fn view(is_moving: bool) -> View {
    let mut controller = ClusterController::new();
    let next = controller.placement.settled.changed(&Change::join(SECOND, ["all nodes"])).unwrap();
    let owners = [STAYS, MOVES].map(|key| next.owner(key_slot(key.as_bytes())));
    assert_eq!(owners, [Some(FIRST), Some(SECOND)]);

    if is_moving {
        controller.placement.next = Some(next);
    } else {
        controller.placement.settled = next;
    }
    View { controller: Arc::new(controller), ..View::default() }
}

fn increment(key: &str) -> Op {
    Op::IncrBy { key: key.into(), by: 1 }
}

fn answers(answers: &[Answer]) -> ShardOutput {
    ShardOutput::Answers(answers.to_vec().into())
}

fn count_in(slots: Range<u16>, keys: i64) -> ShardOutput {
    let mut owned = SlotSet::default();
    owned.set(&slots, true);
    ShardOutput::Broadcast { owned, answer: Answer::Integer(keys) }
}

/// A request, the view by which it is routed, and the channel for its result.
struct Routing {
    request: PendingRequest,
    view: View,
    result: mpsc::Receiver<Result<Answers, ExecuteError>>,
}

impl Routing {
    /// A request whose operations need not be atomic.
    fn pipeline(ops: Vec<Op>, view: View) -> Self {
        Self::new(ops, Atomicity::Transactions(Vec::new()), view)
    }

    fn new(ops: Vec<Op>, atomicity: Atomicity, view: View) -> Self {
        let (sender, result) = mpsc::channel();
        let done = Box::new(move |result| sender.send(result).unwrap());
        let request = PendingRequest::new(ops, atomicity, Origin::local(done), view.is_moving());
        Self { request, view, result }
    }

    /// Runs one round of the request, and checks that it makes exactly the `expected` calls. Each expected call names
    /// its group, the positions of its operations in the request, and the result that the test returns for it. Returns
    /// whether another round follows.
    #[track_caller]
    fn round<const N: usize>(
        &mut self,
        expected: [(GroupId, &[usize], Result<ShardOutput, ExecuteError>); N],
    ) -> bool {
        let first = self.request.first_unanswered().expect("an operation is unanswered");
        let calls = self.request.next_calls(first, &self.view);
        let made: Vec<_> = calls.iter().map(|call| (call.group, &call.positions[..])).collect();
        assert_eq!(made, expected.iter().map(|call| (call.0, call.1)).collect::<Vec<_>>());

        let mut end = first + 1;
        for (group, positions, result) in expected {
            end = end.max(positions[positions.len() - 1] + 1);
            self.request.record(group, positions, result);
        }
        self.request.end_round(first..end).is_some()
    }

    fn finish(self) -> Result<Vec<Answer>, ExecuteError> {
        drop(self.request);
        self.result.try_recv().expect("a request sends its result").map(|it| it.to_vec())
    }
}

#[test]
fn only_a_refused_operation_is_sent_again_and_its_two_possible_owners_are_asked_in_turn() {
    let mut routing = Routing::pipeline(vec![increment(STAYS), increment(MOVES)], view(true));
    assert!(routing.round([(FIRST, &[0, 1], Ok(answers(&[Answer::Integer(1), NOT_ROUTED])))]));
    assert!(routing.round([(SECOND, &[1], Ok(answers(&[NOT_ROUTED])))]));
    assert!(routing.round([(FIRST, &[1], Ok(answers(&[NOT_ROUTED])))]));
    assert!(!routing.round([(SECOND, &[1], Ok(answers(&[Answer::Integer(7)])))]));
    assert_eq!(routing.finish(), Ok(vec![Answer::Integer(1), Answer::Integer(7)]));
}

#[test]
fn a_slot_without_an_owner_fails_the_request_which_is_unknown_only_after_a_write() {
    for (other, is_unknown) in [(Op::StrLen { key: STAYS.into() }, false), (increment(STAYS), true)]
    {
        let mut routing = Routing::pipeline(vec![other, increment(MOVES)], view(true));
        assert!(routing.round([(FIRST, &[0, 1], Ok(answers(&[Answer::Integer(1), NOT_ROUTED])))]));

        *routing.request.misses.since.as_mut().expect("the round has missed") -= 2 * SLOT_TIMEOUT;
        assert!(!routing.round([(SECOND, &[1], Ok(answers(&[NOT_ROUTED])))]));

        let error = routing.finish().unwrap_err();
        assert_eq!(error.may_have_taken_effect(), is_unknown, "{error}");
        assert_eq!(error.to_string().contains("between two groups"), !is_unknown, "{error}");
    }
}

#[test]
fn a_group_without_a_client_is_asked_again_and_any_other_error_ends_the_request() {
    let mut routing = Routing::pipeline(vec![increment(MOVES)], view(false));
    assert!(routing.round([(SECOND, &[0], Err(ExecuteError::Stopped))]));
    assert!(!routing.round([(SECOND, &[0], Err(ExecuteError::Busy))]));
    assert_eq!(routing.finish(), Err(ExecuteError::Busy));
}

#[test]
fn a_broadcast_has_its_own_round_which_is_repeated_until_each_slot_is_covered_once() {
    const HALF: u16 = SLOTS / 2;
    let ops = vec![increment(STAYS), Op::DbSize, increment(STAYS)];
    let mut routing = Routing::pipeline(ops, view(true));
    assert!(routing.round([(FIRST, &[0], Ok(answers(&[Answer::Integer(1)])))]));

    // First a slot is at neither group, and then at both.
    for (second_from, keys) in [(HALF + 1, 100), (HALF - 1, 200), (HALF, 3)] {
        assert!(routing.round([
            (FIRST, &[1], Ok(count_in(0..HALF, 2))),
            (SECOND, &[1], Ok(count_in(second_from..SLOTS, keys))),
        ]));
    }
    assert!(!routing.round([(FIRST, &[2], Ok(answers(&[Answer::Integer(2)])))]));
    assert_eq!(routing.finish(), Ok([1, 5, 2].map(Answer::Integer).to_vec()));
}

#[test]
fn a_postponed_operation_postpones_the_unsent_ones_of_its_own_client_only() {
    let needs_slow_slot = Answer::Error(OpError::NeedsSlowSlot);
    let mut batch = Batch::default();
    batch.push(2, false);
    batch.push(1, false);
    let ops = vec![increment(STAYS), Op::DbSize, increment(MOVES)];

    let mut routing = Routing::new(ops, Atomicity::Batch(batch), view(false));
    assert!(routing.round([(FIRST, &[0], Ok(answers(std::slice::from_ref(&needs_slow_slot))))]));
    assert!(!routing.round([(SECOND, &[2], Ok(answers(&[Answer::Integer(1)])))]));
    let deferred = Answer::Error(OpError::Deferred);
    assert_eq!(routing.finish(), Ok(vec![needs_slow_slot, deferred, Answer::Integer(1)]));
}

#[test]
fn a_group_that_fails_takes_no_answer_from_the_commands_for_another() {
    let no_leader = ExecuteError::NoLeader { reason: "none".to_owned() };
    let refusal = ". Part of this pipeline was executed, and the rest has failed: no leader: none";
    let answered = |answers: &[Answer]| Ok(Answers::from(answers.to_vec()));
    let length = Op::StrLen { key: MOVES.into() };

    for (error, explanation) in [(no_leader, refusal), (UNKNOWN_RESULT, "")] {
        let clients = [
            vec![increment(STAYS)],
            vec![increment(MOVES)],
            vec![increment(STAYS), increment(MOVES)],
            vec![length.clone()],
        ];
        let mut batch = Batch::default();
        for ops in &clients {
            batch.push(ops.len(), false);
        }
        let (sender, result) = mpsc::channel();
        let done = OnResult::ByClient(Box::new(move |result| sender.send(result).unwrap()));
        let origin = Origin { id: None, callers: None, admitted_at: None, done };
        let request = PendingRequest::new(clients.concat(), Atomicity::Batch(batch), origin, false);

        let mut routing = Routing { request, view: view(false), result: mpsc::channel().1 };
        assert!(!routing.round([
            (FIRST, &[0, 2], Ok(answers(&[Answer::Integer(1), Answer::Integer(2)]))),
            (SECOND, &[1, 3, 4], Err(error.clone())),
        ]));
        drop(routing);

        let BatchResult::ByClient(results) = result.try_recv().unwrap() else {
            panic!("all clients share the error {error}");
        };
        let unknown = format!("-UNKNOWNRESULT {UNKNOWN_RESULT}{explanation}\r\n");
        let pipeline_reply =
            answered(&[Answer::Integer(2), Answer::Reply(unknown.as_str().into())]);
        assert_eq!(results[..3], [answered(&[Answer::Integer(1)]), Err(error), pipeline_reply]);
        assert_matches!(results[3], Err(ExecuteError::NoLeader { .. }), "{:?}", results[3]);
    }
}

#[test]
fn the_users_are_read_from_another_group_while_the_first_has_no_leader_and_changed_only_there() {
    let op = |line: &str, writes| {
        let words = line.split(' ').map(Into::into).collect();
        Op::Command { db: 0, protocol: Protocol::Resp2, writes, words }
    };
    for (op, leaderless, asked) in [
        (op("ACL SINCE 0", false), vec![], FIRST),
        (op("ACL SINCE 0", false), vec![FIRST], SECOND),
        (op("ACL SINCE 0", false), vec![FIRST, SECOND], FIRST),
        (op("ACL DELUSER app", true), vec![FIRST], FIRST),
    ] {
        let mut routing = Routing::pipeline(vec![op], View { leaderless, ..view(false) });
        assert!(!routing.round([(asked, &[0], Err(ExecuteError::Busy))]));
    }
}

#[test]
fn the_users_are_not_taken_from_a_group_that_has_given_up_all_its_slots() {
    let words = ["ACL", "SINCE", "0"].map(Into::into).into();
    let read = Op::Command { db: 0, protocol: Protocol::Resp2, writes: false, words };
    let stale_view = View { leaderless: vec![FIRST], ..view(false) };

    let without_slots = |users| {
        Ok(ShardOutput::Broadcast { owned: SlotSet::default(), answer: Answer::Integer(users) })
    };

    let mut routing = Routing::pipeline(vec![read.clone()], stale_view.clone());
    assert!(routing.round([(SECOND, &[0], without_slots(1))]));
    assert!(!routing.round([(FIRST, &[0], without_slots(2))]));
    assert_eq!(routing.finish(), Ok(vec![Answer::Integer(2)]));

    let mut routing = Routing::pipeline(vec![read], stale_view);
    assert!(!routing.round([(SECOND, &[0], Ok(count_in(0..1, 1)))]));
}

#[test]
fn a_transaction_over_two_slots_and_a_flush_during_a_move_reach_no_group() {
    let ops = vec![increment(STAYS), increment(MOVES)];
    let routing = Routing::new(ops.clone(), Atomicity::whole(&ops), view(false));
    assert_eq!(routing.request.first_unanswered(), None);
    assert_eq!(routing.finish(), Ok(vec![Answer::Error(OpError::CrossSlot); 2]));

    let words = vec!["FLUSHALL".into()];
    let flush = Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words };
    let at_rest = Routing::pipeline(vec![flush.clone()], view(false));
    assert_eq!(at_rest.request.first_unanswered(), Some(0));
    assert_eq!(at_rest.finish(), Err(ExecuteError::Stopped));

    let during_move = Routing::pipeline(vec![flush], view(true));
    assert_eq!(during_move.finish(), Ok(vec![Answer::Reply(FLUSH_REFUSED.into())]));
}

fn front_end_routing(ops: Vec<Op>) -> Routing {
    let mut batch = Batch::default();
    batch.push(ops.len(), false);
    let mut routing = Routing::new(ops, Atomicity::Batch(batch), view(false));
    routing.request.admitted_at = Some(Instant::now());
    routing
}

#[test]
fn a_late_call_postpones_only_the_operations_of_its_group() {
    let mut routing = front_end_routing(vec![increment(MOVES), increment(STAYS)]);
    let executed = Ok(answers(&[Answer::Integer(1)]));
    assert!(!routing.round([(FIRST, &[1], executed), (SECOND, &[0], Ok(answers(&[])))]));
    assert_eq!(routing.finish(), Ok(vec![Answer::Error(OpError::Deferred), Answer::Integer(1)]));
}

/// Sets up a write to a migrating slot. Its first call reached a group that did not serve the slot. Its second call was
/// returned unexecuted after `delay`, because the request had waited too long.
fn late_write_to_a_moving_slot(delay: Duration) -> Routing {
    let mut routing = front_end_routing(vec![increment(MOVES)]);
    routing.view = view(true);
    assert!(routing.round([(FIRST, &[0], Ok(answers(&[NOT_ROUTED])))]));
    *routing.request.misses.since.as_mut().expect("the round has missed") -= delay;
    assert!(routing.round([(SECOND, &[0], Ok(answers(&[])))]));

    let calls = routing.request.next_calls(0, &routing.view);
    let ShardCommand::Ops { ops, .. } = &calls[0].command else { panic!("not a call for a slot") };
    assert!(ops[0].1.is_read(), "a late write must not be sent");
    assert_eq!(
        scope_of(&ops[0].1),
        Ok(Scope::Any),
        "a node refuses a gateway's key of another slot"
    );
    routing
}

#[test]
fn a_write_that_becomes_late_while_its_slot_has_no_owner_still_times_out() {
    let mut routing = late_write_to_a_moving_slot(2 * SLOT_TIMEOUT);
    assert!(!routing.round([(SECOND, &[0], Ok(answers(&[NOT_ROUTED])))]));
    assert!(routing.finish().unwrap_err().to_string().contains("between two groups"));
}

#[test]
fn a_write_that_becomes_late_while_its_slot_has_no_owner_goes_back_once_the_slot_is_served() {
    let mut routing = late_write_to_a_moving_slot(Duration::ZERO);
    assert!(routing.round([(SECOND, &[0], Ok(answers(&[NOT_ROUTED])))]));
    assert!(!routing.round([(FIRST, &[0], Ok(answers(&[Answer::Integer(0)])))]));
    assert_eq!(routing.finish(), Ok(vec![Answer::Error(OpError::Deferred)]));
}

#[test]
fn a_late_call_that_outlasts_the_time_out_does_not_fail_a_write_whose_slot_is_served() {
    let mut routing = late_write_to_a_moving_slot(2 * SLOT_TIMEOUT);
    assert!(!routing.round([(SECOND, &[0], Ok(answers(&[Answer::Integer(0)])))]));
    assert_eq!(routing.finish(), Ok(vec![Answer::Error(OpError::Deferred)]));
}

#[test]
fn a_late_flush_goes_back_only_if_no_group_has_executed_it() {
    let words = vec!["FLUSHALL".into()];
    let protocol = oarlock_kvserver::resp::Protocol::Resp2;
    let flush = Op::Command { db: 0, protocol, writes: true, words };
    let late = || Ok(answers(&[]));

    let mut routing = front_end_routing(vec![flush.clone()]);
    assert!(!routing.round([(FIRST, &[0], late()), (SECOND, &[0], late())]));
    assert_eq!(routing.finish(), Ok(vec![Answer::Error(OpError::Deferred)]));

    let mut routing = front_end_routing(vec![flush]);
    assert!(routing.round([(FIRST, &[0], Ok(count_in(0..100, 0))), (SECOND, &[0], late())]));
    assert_eq!(routing.request.admitted_at(), None);
    assert!(!routing.round([(SECOND, &[0], Ok(count_in(100..crate::slots::SLOTS, 0)))]));
    assert!(!routing.finish().unwrap()[0].is_postponed());
}

const THIRD: GroupId = GroupId(3);

/// A client's `FLUSHDB` in a cluster of three groups. The view knows of no slot migration.
fn flush_of_three_groups() -> Routing {
    let words = vec!["FLUSHDB".into()];
    let flush = Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words };
    let mut routing = front_end_routing(vec![flush]);
    let placement = &mut Arc::make_mut(&mut routing.view.controller).placement;
    placement.settled = placement.settled.changed(&Change::join(THIRD, ["all nodes"])).unwrap();
    routing
}

fn flushed(slots: Range<u16>) -> Result<ShardOutput, ExecuteError> {
    broadcast_result(slots, Answer::Reply("+OK\r\n".into()))
}

/// The result of a group that takes part in a slot migration.
fn migrating() -> Result<ShardOutput, ExecuteError> {
    broadcast_result(0..0, NOT_ROUTED)
}

#[expect(clippy::unnecessary_wraps, reason = "`Routing::round` takes results")]
fn broadcast_result(slots: Range<u16>, answer: Answer) -> Result<ShardOutput, ExecuteError> {
    let mut owned = SlotSet::default();
    owned.set(&slots, true);
    Ok(ShardOutput::Broadcast { owned, answer })
}

#[test]
fn a_flush_that_races_with_a_migration_is_sent_again_only_to_the_groups_that_refused_it() {
    // In the second case, a migration has also taken slots from group 1 after its flush.
    for second_from in [100, 50] {
        let mut routing = flush_of_three_groups();
        assert!(routing.round([
            (FIRST, &[0], flushed(0..100)),
            (SECOND, &[0], migrating()),
            (THIRD, &[0], migrating()),
        ]));
        assert_eq!(routing.request.admitted_at(), None);
        assert!(routing.round([(SECOND, &[0], migrating()), (THIRD, &[0], flushed(200..SLOTS))]));
        assert!(!routing.round([(SECOND, &[0], flushed(second_from..200))]));
        assert_eq!(routing.finish(), Ok(vec![Answer::Reply("+OK\r\n".into())]));
    }
}

/// The slots that the next round probes for, one for each call. Panics if it would send the flush itself.
#[track_caller]
fn probed_slots(routing: &Routing) -> Vec<u16> {
    let slot_of_probe = |call: GroupCall| match &call.command {
        ShardCommand::Ops { ops, .. } if ops[0].1.is_read() => ops[0].0,
        _ => panic!("{:?} is flushed again", call.group),
    };
    routing.request.next_calls(0, &routing.view).into_iter().map(slot_of_probe).collect()
}

#[test]
fn a_flush_is_not_repeated_while_the_view_lacks_a_group_that_has_taken_over_slots() {
    let mut routing = flush_of_three_groups();
    let current_view = mem::replace(&mut routing.view, view(false));
    assert!(routing.round([(FIRST, &[0], flushed(0..100)), (SECOND, &[0], flushed(100..200))]));

    for _ in 0..3 {
        assert_eq!(probed_slots(&routing), [200, 200]);
        assert!(routing.round([FIRST, SECOND].map(|it| (
            it,
            &[0][..],
            Ok(answers(&[NOT_ROUTED]))
        ))));
    }

    routing.view = current_view;
    assert!(!routing.round([(THIRD, &[0], flushed(200..SLOTS))]));
    assert_eq!(routing.finish(), Ok(vec![Answer::Reply("+OK\r\n".into())]));
}

#[test]
fn a_flush_is_repeated_only_at_a_group_that_has_received_slots_since_it_was_flushed() {
    let mut routing = flush_of_three_groups();
    assert!(routing.round([
        (FIRST, &[0], flushed(0..100)),
        (SECOND, &[0], migrating()),
        (THIRD, &[0], flushed(200..SLOTS)),
    ]));
    assert!(routing.round([(SECOND, &[0], flushed(150..200))]));

    assert_eq!(probed_slots(&routing), [100, 100, 100]);
    assert!(routing.round([
        (FIRST, &[0], Ok(answers(&[Answer::Reply("-ERR unknown command\r\n".into())]))),
        (SECOND, &[0], Ok(answers(&[NOT_ROUTED]))),
        (THIRD, &[0], Ok(answers(&[NOT_ROUTED]))),
    ]));

    // The flush has begun, so it is not postponed even if no group executes it in this round.
    let postponed = broadcast_result(0..150, Answer::Error(OpError::NeedsSlowSlot));
    assert!(routing.round([(FIRST, &[0], postponed)]));
    assert!(!routing.round([(FIRST, &[0], flushed(0..150))]));
    assert_eq!(routing.finish(), Ok(vec![Answer::Reply("+OK\r\n".into())]));
}

#[test]
fn a_flush_that_every_group_has_refused_is_reported_as_not_executed() {
    let mut routing = flush_of_three_groups();
    let refusals = || [FIRST, SECOND, THIRD].map(|group| (group, &[0][..], migrating()));
    assert!(routing.round(refusals()));
    assert!(routing.request.admitted_at().is_some());

    *routing.request.misses.since.as_mut().expect("the round has missed") -= 2 * SLOT_TIMEOUT;
    assert!(!routing.round(refusals()));
    assert!(!routing.finish().unwrap_err().may_have_taken_effect());
}

#[test]
fn a_flush_that_is_a_slow_command_in_one_group_is_completed_only_there() {
    let slow = |slots| broadcast_result(slots, Answer::Error(OpError::NeedsSlowSlot));

    let mut routing = flush_of_three_groups();
    assert!(routing.round([
        (FIRST, &[0], flushed(0..100)),
        (SECOND, &[0], slow(100..200)),
        (THIRD, &[0], Ok(answers(&[]))),
    ]));
    let calls = routing.request.next_calls(0, &routing.view);
    let are_slow: Vec<_> =
        calls.iter().map(|it| it.batch.as_ref().unwrap().takes_slow_slot).collect();
    assert_eq!(are_slow, [true, false]);
    assert!(
        !routing.round([(SECOND, &[0], flushed(100..200)), (THIRD, &[0], flushed(200..SLOTS))])
    );
    assert_eq!(routing.finish(), Ok(vec![Answer::Reply("+OK\r\n".into())]));

    // If no group has executed it, the front end sends it again as a slow command.
    let mut routing = flush_of_three_groups();
    assert!(!routing.round([
        (FIRST, &[0], slow(0..100)),
        (SECOND, &[0], slow(100..200)),
        (THIRD, &[0], slow(200..SLOTS)),
    ]));
    assert_eq!(routing.finish(), Ok(vec![Answer::Error(OpError::NeedsSlowSlot)]));
}
