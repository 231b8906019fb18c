//! The queue of turns, with stated times.

use oarlock_raft::PeerId;

use super::*;

fn clock() -> impl Fn(u64) -> Instant {
    let start = Instant::now();
    move |millis| start + Duration::from_millis(millis)
}

fn on(nodes: &[u64]) -> Hosts {
    Hosts::Only(nodes.iter().copied().map(PeerId).collect())
}

fn begun(number: TurnNumber, request: char) -> Begun<char> {
    Begun { number, request }
}

#[test]
fn requests_get_their_turns_one_at_a_time_in_the_order_of_arrival() {
    let at = clock();
    let mut turns = Queue::default();
    assert_eq!(turns.arrive('a', Hosts::All, at(0)), Arrival::Begins(begun(1, 'a')));
    assert_eq!(turns.arrive('b', Hosts::All, at(1)), Arrival::Waits);
    assert_eq!(turns.arrive('c', Hosts::All, at(2)), Arrival::Waits);
    assert_eq!(turns.end(1, at(100)), Handover { begun: vec![begun(2, 'b')], refused: vec![] });

    assert_eq!(turns.arrive('a', Hosts::All, at(101)), Arrival::Waits);
    assert_eq!(turns.end(2, at(200)).begun, [begun(3, 'c')]);
    assert_eq!(turns.end(3, at(300)).begun, [begun(4, 'a')]);
    assert_eq!(turns.end(4, at(400)).begun, []);
    assert_eq!(turns.arrive('d', Hosts::All, at(500)), Arrival::Begins(begun(5, 'd')));
}

#[test]
fn a_request_is_refused_before_its_client_would_time_out() {
    let at = clock();
    let mut turns = Queue::default();
    for (request, millis) in [('a', 0), ('b', 1), ('c', 2), ('d', 800)] {
        turns.arrive(request, Hosts::All, at(millis));
    }
    assert_eq!(turns.end(1, at(900)), Handover { begun: vec![begun(2, 'b')], refused: vec!['c'] });
    assert_eq!(turns.end(2, at(1900)), Handover { begun: vec![], refused: vec!['d'] });
}

#[test]
fn a_full_queue_refuses_at_once_and_only_for_its_nodes() {
    let at = clock();
    let mut turns = Queue::default();
    for request in 0..=WAITING_MAX {
        turns.arrive(request, on(&[1]), at(0));
    }
    assert_eq!(turns.arrive(999, on(&[1]), at(0)), Arrival::Refused(999));
    assert_eq!(turns.arrive(999, Hosts::All, at(0)), Arrival::Refused(999));
    assert!(matches!(turns.arrive(999, on(&[2]), at(0)), Arrival::Begins(_)));
}

#[test]
fn requests_without_a_common_node_have_their_turns_side_by_side() {
    let at = clock();
    let mut turns = Queue::default();
    assert_eq!(turns.arrive('a', on(&[1, 2]), at(0)), Arrival::Begins(begun(1, 'a')));
    assert_eq!(turns.arrive('b', on(&[3, 4]), at(1)), Arrival::Begins(begun(2, 'b')));
    assert_eq!(turns.arrive('c', on(&[4, 5]), at(2)), Arrival::Waits);

    // The length of a turn says nothing about the wait on other nodes.
    assert_eq!(turns.end(1, at(900)), Handover { begun: vec![], refused: vec![] });
    assert_eq!(turns.end(2, at(901)).begun, [begun(3, 'c')]);
}

#[test]
fn a_request_for_all_nodes_is_not_overtaken_and_its_end_begins_several() {
    let at = clock();
    let mut turns = Queue::default();
    turns.arrive('a', on(&[1]), at(0));
    for (request, hosts) in [('w', Hosts::All), ('b', on(&[2])), ('c', on(&[1]))] {
        assert_eq!(turns.arrive(request, hosts, at(1)), Arrival::Waits);
    }
    assert_eq!(turns.end(1, at(10)).begun, [begun(2, 'w')]);
    assert_eq!(turns.end(2, at(20)).begun, [begun(3, 'b'), begun(4, 'c')]);
}

#[test]
fn a_request_begins_when_the_only_one_ahead_of_it_is_refused() {
    let at = clock();
    let mut turns = Queue::default();
    turns.arrive('a', on(&[1]), at(0));
    turns.arrive('b', on(&[1]), at(1));
    turns.arrive('c', on(&[1, 2]), at(2));
    turns.arrive('d', on(&[2]), at(800));
    let begun = vec![begun(2, 'b'), begun(3, 'd')];
    assert_eq!(turns.end(1, at(900)), Handover { begun, refused: vec!['c'] });
}
