//! Tests of the replicated clock with changing leaders and wrong wall clocks. The tests pass in the time, in
//! milliseconds, instead of waiting for it.

use std::time::Duration;

use oarlock_keyspace::clock::Clock;
use oarlock_raft::PeerId;

use super::*;

const HOUR: i64 = 3_600_000;
/// The Unix time at real time 0.
const UNIX: i64 = 2_000_000_000_000;

/// A node's clocks at the time `real`, if its wall clock is off by `wrong`.
fn at(real: i64, wrong: i64) -> Now {
    let time = |millis: i64| Duration::from_millis(millis.try_into().unwrap());
    Now { monotonic: time(real), wall: time(UNIX + real + wrong) }
}

/// A node that has applied `clock` at the time `real`.
fn node(clock: Clock, real: i64) -> NodeClock {
    let mut node = NodeClock::default();
    node.observe(Timing { clock, next_deadline: None }, at(real, 0));
    node
}

/// The replicated clock after the first leader has timestamped entries at the times 0 and `real`.
fn led_until(real: i64) -> Clock {
    let timestamps = [0, real].map(|real| NodeClock::default().timestamp(1, at(real, 0)));
    timestamps.iter().try_fold(Clock::default(), Clock::after).unwrap()
}

fn unix_millis(clock: Clock) -> i64 {
    clock.unix_micros().cast_signed() / 1000 - UNIX
}

/// A node in the random test.
#[derive(Default)]
struct RandomNode {
    clock: NodeClock,
    /// The real time at which its monotonic clock began.
    started: i64,
    /// The index of the last entry that it has applied.
    applied: usize,
}

#[test]
fn clock_never_goes_back_nor_runs_faster_than_real_time() {
    for seed in 0..500 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut nodes: [RandomNode; 3] = Default::default();
        // The replicated clock after each entry, and the real time of that entry.
        let mut log = vec![(Clock::default(), 0)];
        let mut real = 0;
        let mut term = 1;
        let mut leader = 0;

        for _ in 0..200 {
            real += random.i64(0..300);
            let now = nodes.each_ref().map(|node| at(real - node.started, random.i64(-HOUR..HOUR)));
            let n = random.usize(..3);
            let other = random.usize(..3);
            match random.u32(..12) {
                // The node wins an election.
                0 => {
                    term += 1;
                    leader = n;
                }
                // The node restarts.
                1 if n != leader => nodes[n] = RandomNode { started: real, ..Default::default() },
                // The node gets another node's report.
                2 => {
                    let report = nodes[other].clock.report(now[other]);
                    nodes[n].clock.hear(PeerId(0), report, now[n]);
                }
                // The node applies some entries.
                3..=8 => {
                    nodes[n].applied = random.usize(nodes[n].applied..log.len());
                    let timing = Timing { clock: log[nodes[n].applied].0, next_deadline: None };
                    nodes[n].clock.observe(timing, now[n]);
                }
                // The leader appends a timestamp.
                _ => {
                    let (last, then) = log[log.len() - 1];
                    let next =
                        last.after(&nodes[leader].clock.timestamp(term, now[leader])).unwrap();
                    let moved = next.micros - last.micros;
                    assert!((0..=1000 * (real - then)).contains(&moved), "seed {seed}: {moved}");
                    log.push((next, real));
                }
            }
        }
    }
}

#[test]
fn new_leader_counts_the_time_since_it_applied_a_timestamp() {
    let clock = led_until(1000);
    let next = |node: &NodeClock| clock.after(&node.timestamp(2, at(5000, HOUR))).unwrap().millis();
    assert_eq!(next(&node(clock, 1010)), 4990);
    assert_eq!(
        next(&node(led_until(0), 10)),
        4989,
        "a leader that has not applied the last timestamp"
    );

    let mut restarted = node(clock, 4900);
    assert_eq!(next(&restarted), 1100);
    restarted.hear(PeerId(1), node(clock, 1010).report(at(4950, 0)), at(4951, 0));
    assert_eq!(next(&restarted), 4989);
}

#[test]
fn timestamp_of_an_earlier_term_is_refused() {
    let clock = Clock { term: 2, ..led_until(1000) };
    assert_eq!(clock.after(&NodeClock::default().timestamp(1, at(2000, 0))), None);
}

#[test]
fn unix_time_follows_the_wall_clocks_of_a_majority() {
    // Returns the replicated Unix time after one second. `own` is the error of the leader's wall clock, and `others`
    // has the errors of the other nodes' clocks.
    let after = |own, others: &[i64]| {
        let mut leader = node(led_until(0), 0);
        leader.set_members([PeerId(0), PeerId(1)]);
        for (peer, wrong) in (0..).zip(others) {
            leader.hear(PeerId(peer), NodeClock::default().report(at(5, *wrong)), at(5, own));
        }
        let clock = led_until(0).after(&leader.timestamp(2, at(1000, own))).unwrap();
        assert_eq!(clock.millis(), 1000, "no wall clock expires a key");
        unix_millis(clock)
    };
    assert_eq!(after(HOUR, &[]), 1000);
    assert_eq!(after(HOUR, &[0]), 1000);
    assert_eq!(after(-HOUR, &[0, 20]), 1000);
    assert_eq!(after(HOUR, &[HOUR / 2, -HOUR]), 1000);
    assert_eq!(after(0, &[HOUR, HOUR]), 1000 + HOUR, "as after an outage");
    assert_eq!(after(-1500, &[-1500]), 500, "Unix time slows down instead of going back");
}

#[test]
fn tick_is_due_only_while_a_key_has_a_deadline() {
    let pause = |next_deadline, real| {
        let mut leader = NodeClock::default();
        leader.observe(Timing { clock: led_until(1000), next_deadline }, at(1000, 0));
        assert_eq!(leader.must_timestamp(&[]), next_deadline.is_some());
        leader.next_tick(1, at(real, 0)).map(|pause| pause.as_millis())
    };
    assert_eq!(pause(None, HOUR), None);
    assert_eq!(pause(Some(1100), 1040), Some(61));
    assert_eq!(pause(Some(1100), 1200), Some(0));
    assert_eq!(pause(Some(u64::MAX), 1040), Some(460));
    assert_eq!(pause(Some(7), 1000), Some(5), "keys that are overdue remain to be deleted");
}

/// Creates the clock of a leader with `others` other nodes, whose own wall clock is off by `own`. The leader has
/// applied `clock`. At time 1000, it has received one report for each element of `heard`, from a clock that is off by
/// that amount.
fn leader_among(others: u64, clock: Clock, own: i64, heard: &[i64]) -> NodeClock {
    let mut leader = node(clock, 0);
    leader.set_members((0..others).map(PeerId));
    for (peer, wrong) in (0..).zip(heard) {
        leader.hear(PeerId(peer), NodeClock::default().report(at(1000, *wrong)), at(1000, own));
    }
    leader
}

/// Returns the error of the replicated Unix time after a timestamp from the leader that `leader_among` creates.
/// `before` is the error before that timestamp, or `None` if the Unix time was not set yet.
fn error_after(others: u64, before: Option<i64>, own: i64, heard: &[i64]) -> i64 {
    let set =
        |wrong| Clock::default().after(&NodeClock::default().timestamp(1, at(0, wrong))).unwrap();
    let clock = before.map_or_default(set);
    let timestamp = leader_among(others, clock, own, heard).timestamp(2, at(1000, own));
    unix_millis(clock.after(&timestamp).unwrap()) - 1000
}

#[test]
fn no_single_wall_clock_sets_unix_time_forward() {
    for others in 1..=6 {
        for heard_count in 1..=others as usize {
            for wrong_one in 0..=heard_count {
                let mut clocks = vec![0; heard_count + 1];
                clocks[wrong_one] = HOUR;
                for before in [None, Some(0), Some(-5 * HOUR)] {
                    let error = error_after(others, before, clocks[0], &clocks[1..]);
                    assert!(error <= 0, "{others} others, {clocks:?}, {before:?}: {error}");
                }
            }
        }
    }
}

#[test]
fn the_earlier_wall_clock_wins_if_two_disagree() {
    for (own, other) in [(0, HOUR), (HOUR, 0)] {
        assert_eq!(error_after(1, Some(HOUR), own, &[other]), 0, "a node has joined a wrong one");
        assert_eq!(error_after(2, None, own, &[other]), 0, "the third node has not started");
        assert_eq!(error_after(2, Some(-60_000), own, &[other]), 0, "as after a restart");
        assert_eq!(error_after(2, Some(2 * HOUR), own, &[other]), 0, "both clocks refute that");
    }
}

#[test]
fn one_wall_clock_of_three_does_not_set_unix_time_back() {
    assert_eq!(error_after(2, Some(0), -HOUR, &[]), 0);
    assert_eq!(error_after(2, Some(0), -HOUR, &[0]), 0);
    assert_eq!(error_after(2, Some(0), 0, &[-HOUR]), 0);
    assert_eq!(error_after(2, Some(0), 0, &[-HOUR, 0]), 0);
}

#[test]
fn wall_clocks_that_were_wrong_at_different_times_form_no_majority() {
    let clock = led_until(0);
    let mut leader = leader_among(2, clock, 0, &[HOUR]);
    leader.hear(PeerId(1), NodeClock::default().report(at(60_000, 0)), at(60_000, 0));
    let timestamp = leader.timestamp(1, at(60_000, HOUR));
    assert_eq!(unix_millis(clock.after(&timestamp).unwrap()), 60_000);
}

#[test]
fn first_timestamp_needs_a_second_wall_clock_if_there_is_one() {
    let may_timestamp = |others, clock, heard: &[i64], real| {
        leader_among(others, clock, 0, heard).may_timestamp(at(real, 0))
    };
    assert!(may_timestamp(0, Clock::default(), &[], 1000));
    assert!(!may_timestamp(2, Clock::default(), &[], 1000));
    assert!(may_timestamp(2, Clock::default(), &[HOUR], 1000));
    assert!(!may_timestamp(2, Clock::default(), &[0], 60_000), "that report is too old");
    assert!(may_timestamp(2, led_until(0), &[], 1000));
}

#[test]
fn slow_report_does_not_confirm_a_leader_whose_clock_is_ahead() {
    for (own, clock) in [(400, led_until(0)), (1500, led_until(0)), (HOUR, Clock::default())] {
        let mut leader = leader_among(2, clock, own, &[0]);
        // The other node was paused between the question and its reading.
        let now = at(4000, own);
        let report = NodeClock::default().report(at(4000, 0));
        leader.hear_wall(PeerId(1), report, at(1000, own).monotonic, now);
        assert_eq!(
            unix_millis(clock.after(&leader.timestamp(1, now)).unwrap()),
            4000,
            "{own} ms ahead"
        );
    }
}

#[test]
fn slow_reports_do_not_move_unix_time() {
    for (round_trip, clock) in [(90, Clock::default()), (300, led_until(0)), (9000, led_until(0))] {
        let mut leader = leader_among(2, clock, 0, &[]);
        let report = NodeClock::default().report(at(1000, 0));
        let now = at(1000 + round_trip, 0);
        for peer in 0..2 {
            leader.hear_wall(PeerId(peer), report, at(1000, 0).monotonic, now);
        }
        assert_eq!(unix_millis(clock.after(&leader.timestamp(1, now)).unwrap()), 1000 + round_trip);
    }
}

#[test]
fn slow_reports_do_not_backdate_an_archived_entry_and_a_wrong_clock_does_not_date_it() {
    for (own, heard, date) in [(0, 2, 1700), (HOUR, 2, 1000), (200, 1, 1000)] {
        let clock = led_until(0);
        let mut leader = leader_among(2, clock, own, &[]);
        leader.dates_log = true;
        let report = NodeClock::default().report(at(1000, 0));
        let now = at(1700, own);
        for peer in 0..heard {
            leader.hear_wall(PeerId(peer), report, at(1000, 0).monotonic, now);
        }
        let timestamp = leader.timestamp(1, now);
        assert_eq!(timestamp.wall / 1000 - UNIX, date, "{own} ms ahead");
        assert_eq!(unix_millis(clock.after(&timestamp).unwrap()), 1700);
    }
}
