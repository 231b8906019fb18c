//! Tests of clock ticks, on complete nodes and the simulated network. Also tests of how a new leader waits for the
//! other nodes' clocks, in which the test passes in the time.

use std::assert_matches;

use oarlock_keyspace::clock::Clock;

use super::*;
use crate::KvOptions;
use crate::server::tests::{Cluster, steady};
use crate::service::maintenance::Maintenance;

#[virtual_time::test]
fn leader_ticks_until_the_last_key_has_expired() {
    let cluster = Cluster::new(3, steady());
    let mut clerk = cluster.clerk("clerk");
    let deadline = Instant::now() + Duration::from_secs(30);

    let hour = Duration::from_secs(3600);
    clerk.put_expiring_until(b"k", b"v", hour, deadline).unwrap();
    let left = clerk.time_to_live_until(b"k", deadline).unwrap().unwrap();
    assert!((hour / 2..=hour).contains(&left), "{left:?}");

    let short = Duration::from_millis(50);
    let began = Instant::now();
    assert!(clerk.expire_until(b"k", short, deadline).unwrap());
    // Reads append no entries, so only a tick can make the key expire.
    while clerk.get_until(b"k", deadline).unwrap().is_some() {}
    assert!(began.elapsed() >= short);

    let leader = &cluster.servers[cluster.leader()];
    assert_eq!(leader.client().key_counts().expired, 1);

    // The leader does not change, so this waits for longer than the interval between two ticks.
    let last = leader.status().last_index;
    let replicated = leader.replicated();
    replicated.wait_for_leader(replicated.leader(), Instant::now() + Duration::from_millis(700));
    assert_eq!(leader.status().last_index, last, "an idle cluster appends nothing");
}

#[virtual_time::test]
fn new_leader_notes_a_stall_before_its_first_tick_can_end_a_lock() {
    let cluster = Cluster::new(3, KvOptions::default());
    let deadline = Instant::now() + Duration::from_secs(30);
    let wait_for = |what: &str, holds: &dyn Fn() -> bool| {
        while !holds() {
            assert!(Instant::now() < deadline, "{what} does not come");
            std::thread::sleep(Duration::from_millis(10));
        }
    };
    wait_for("the level", &|| {
        (0..3).all(|id| cluster.node(id).level_manager.level.get() >= Maintenance::LEVEL)
    });

    let lease = Duration::from_secs(4);
    cluster.clerk("holder").put_expiring_until(b"lock", b"token", lease, deadline).unwrap();
    for server in &cluster.servers {
        wait_for("the lock", &|| server.client().key_counts().keys[0] == 1);
    }

    // The leader steps down before the stall is long enough for a `Stall` entry.
    for id in 0..3 {
        cluster.connect(id, false);
        cluster.node(id).workload.set_slow_request(true);
    }
    std::thread::sleep(lease);
    (0..3).for_each(|id| cluster.connect(id, true));

    wait_for("the pause", &|| cluster.node(0).limits.capacity.state.is_expiry_paused());
    assert_eq!(cluster.servers[0].client().key_counts().expired, 0);
}

/// The state of a leader of term 1 that has two other nodes. A request is waiting for this leader to timestamp it.
fn waiting_leader(is_first_group: bool, clock: Clock) -> State {
    let mut state = State { is_first_group, leads_in: Some(1), ..State::default() };
    state.clock.observe(Timing { clock, next_deadline: None }, at(Duration::ZERO));
    assert_eq!(state.timestamp(1, at(Duration::ZERO)), Err(NoTimestamp::NotYet));
    state
}

fn at(monotonic: Duration) -> Now {
    Now { monotonic, wall: monotonic }
}

/// Runs clock polls until the queue is woken. Only the first `answering` of the other nodes reply. Returns the
/// timestamp or the error that the waiting request then gets, and the number of polls.
fn poll_until_done(state: &mut State, answering: u64) -> (Result<Timestamp, NoTimestamp>, u32) {
    let mut now = at(Duration::ZERO);
    loop {
        match state.take_task(now) {
            None => now = at(state.next_task_at(now)),
            Some(ClockTask::Poll { term }) => {
                state.begin_poll(term, [PeerId(0), PeerId(1)]);
                for node in (0..answering).map(PeerId) {
                    state.clock.hear(node, NodeClock::default().report(now), now);
                }
                state.review_wait(now);
            }
            Some(ClockTask::WakeQueue) => return (state.timestamp(1, now), state.polls.in_term),
            Some(ClockTask::Tick(_)) => panic!("the request comes before a tick"),
        }
    }
}

#[virtual_time::test]
fn new_leader_stamps_nothing_before_it_knows_which_clocks_count() {
    let mut state = waiting_leader(true, Clock::default());
    state.review_wait(at(Duration::ZERO));
    assert!(!state.may_timestamp(at(Duration::ZERO)));
    assert_matches!(poll_until_done(&mut state, 1), (Ok(_), 1));

    state.note_leading(2);
    state.begin_poll(1, []);
    state.review_wait(at(Duration::ZERO));
    assert!(!state.may_timestamp(at(Duration::ZERO)), "that poll began in the earlier term");
}

#[virtual_time::test]
fn leader_that_hears_no_clock_waits_briefly_if_the_state_has_a_unix_time() {
    let mut state = waiting_leader(false, Clock { term: 1, ..Clock::default() });
    let (timestamp, polls) = poll_until_done(&mut state, 0);
    assert!(timestamp.is_ok());
    assert_eq!(polls, DOUBTING_POLLS_MAX + 1);
}

#[virtual_time::test]
fn new_group_that_hears_no_clock_refuses_its_requests() {
    let mut state = waiting_leader(false, Clock::default());
    assert_eq!(poll_until_done(&mut state, 0).0, Err(NoTimestamp::NoOtherClock));
}

#[virtual_time::test]
fn first_group_that_cannot_poll_other_clocks_eventually_uses_its_own_clock() {
    let mut state = waiting_leader(true, Clock::default());
    let (timestamp, polls) = poll_until_done(&mut state, 0);
    assert!(timestamp.is_ok());
    assert_eq!(polls, UNANSWERED_POLLS_MAX + 1);
}
