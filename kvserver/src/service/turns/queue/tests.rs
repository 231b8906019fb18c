//! The queue of turns, with stated times.

use super::*;

fn clock() -> impl Fn(u64) -> Instant {
    let start = Instant::now();
    move |millis| start + Duration::from_millis(millis)
}

#[test]
fn requests_get_their_turns_one_at_a_time_in_the_order_of_arrival() {
    let at = clock();
    let mut turns = Queue::default();
    assert_eq!(turns.arrive('a', at(0)), Arrival::Begins('a'));
    assert_eq!(turns.arrive('b', at(1)), Arrival::Waits);
    assert_eq!(turns.arrive('c', at(2)), Arrival::Waits);
    assert_eq!(turns.end(at(100)), Handover { next: Some('b'), refused: vec![] });

    assert_eq!(turns.arrive('a', at(101)), Arrival::Waits);
    assert_eq!(turns.end(at(200)).next, Some('c'));
    assert_eq!(turns.end(at(300)).next, Some('a'));
    assert_eq!(turns.end(at(400)).next, None);
    assert_eq!(turns.arrive('d', at(500)), Arrival::Begins('d'));
}

#[test]
fn a_request_is_refused_before_its_client_would_time_out() {
    let at = clock();
    let mut turns = Queue::default();
    for (request, millis) in [('a', 0), ('b', 1), ('c', 2), ('d', 800)] {
        turns.arrive(request, at(millis));
    }
    assert_eq!(turns.end(at(900)), Handover { next: Some('b'), refused: vec!['c'] });
    assert_eq!(turns.end(at(1900)), Handover { next: None, refused: vec!['d'] });
}

#[test]
fn a_full_queue_refuses_at_once() {
    let at = clock();
    let mut turns = Queue::default();
    for request in 0..=WAITING_MAX {
        turns.arrive(request, at(0));
    }
    assert_eq!(turns.arrive(999, at(0)), Arrival::Refused(999));
}
