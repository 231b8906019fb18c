//! The queue of turns, with stated times.

use super::*;

fn clock() -> impl Fn(u64) -> Instant {
    let start = Instant::now();
    move |millis| start + Duration::from_millis(millis)
}

/// The request that begins, and those that are refused.
fn outcome(Handover { begun, refused }: Handover<char>) -> (Option<char>, String) {
    (begun.map(|it| it.request), refused.into_iter().collect())
}

fn begins(request: char) -> (Option<char>, String) {
    (Some(request), String::new())
}

const NOTHING: (Option<char>, String) = (None, String::new());

#[test]
fn requests_get_their_turns_one_at_a_time_in_the_order_of_arrival() {
    let at = clock();
    let mut turns = Queue::default();
    assert_eq!(outcome(turns.arrive('a', 1, at(0))), begins('a'));
    assert_eq!(outcome(turns.arrive('b', 2, at(1))), NOTHING);
    assert_eq!(outcome(turns.arrive('c', 1, at(2))), NOTHING);

    assert_eq!(outcome(turns.end(1, false, at(2000))), begins('b'));
    assert_eq!(outcome(turns.end(2, false, at(4000))), begins('c'));
    assert_eq!(outcome(turns.end(1, false, at(4001))), NOTHING);
    assert_eq!(outcome(turns.arrive('d', 1, at(4002))), begins('d'));
}

#[test]
fn behind_wasted_turns_a_request_is_refused_before_its_client_would_time_out() {
    let at = clock();
    let mut turns = Queue::default();
    for (request, millis) in [('a', 0), ('b', 1), ('c', 2), ('d', 800)] {
        turns.arrive(request, 1, at(millis));
    }
    assert_eq!(outcome(turns.end(1, true, at(900))), (Some('b'), "c".into()));
    assert_eq!(outcome(turns.end(1, true, at(1900))), (None, "d".into()));
}

#[test]
fn a_full_queue_refuses_at_once() {
    let at = clock();
    let mut turns = Queue::default();
    for _ in 0..=WAITING_MAX {
        assert_eq!(turns.arrive('a', 1, at(0)).refused, []);
    }
    assert_eq!(outcome(turns.arrive('z', 1, at(0))), (None, "z".into()));
}

#[test]
fn a_turn_of_minutes_holds_up_only_its_own_group() {
    let at = clock();
    let mut turns = Queue::default();
    for (request, group) in [('a', 1), ('b', 1), ('c', 2)] {
        turns.arrive(request, group, at(0));
    }
    assert_eq!(turns.begin_next(at(4999)), None);
    assert_eq!(turns.begin_next(at(5000)), Some(Begun { group: 2, request: 'c' }));

    assert_eq!(outcome(turns.end(2, true, at(6000))), NOTHING);
    assert_eq!(outcome(turns.end(1, false, at(120_000))), begins('b'));
}
