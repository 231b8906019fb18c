//! How long peers wait before they campaign.

use super::*;

fn timer() -> (ElectionTimer, Options, Instant) {
    let now = crate::peer::Shared::now();
    let options = Options { seed: 1, ..Options::default() };
    (ElectionTimer::start(PeerId(2), &options, now), options, now)
}

/// The shortest and the longest of a thousand timeouts.
fn drawn(timer: &mut ElectionTimer, options: &Options, now: Instant) -> (Duration, Duration) {
    let drawn = (0..1000).map(|_| {
        timer.draw(options, true, now);
        timer.timeout
    });
    drawn.fold((Duration::MAX, Duration::ZERO), |(min, max), t| (min.min(t), max.max(t)))
}

/// After all nodes were killed there is no leader to wait for, so the first timeout is short. A
/// peer that has voted gives the candidate a full timeout.
#[test]
fn a_peer_that_has_just_started_waits_for_a_heartbeat_or_two() {
    let (mut timer, options, now) = timer();
    let interval = options.heartbeat_interval;
    let shortest = *options.election_timeout.start();
    let (min, max) = drawn(&mut timer, &options, now);
    assert!(interval <= min && max <= interval * 3, "{min:?} to {max:?}");
    assert!(max > interval * 5 / 2, "chance decides");
    let late = now + *options.election_timeout.end() * START_UP_TIMEOUTS;
    assert!(drawn(&mut timer, &options, late).0 >= shortest, "no other peer is there");
    timer.postpone(&options, true, now);
    assert!(timer.deadline >= now + shortest, "it has voted for a candidate");
}

#[test]
fn time_outs_are_drawn_from_the_whole_range() {
    let (mut timer, options, now) = timer();
    timer.start_up_until = None;
    let shortest = *options.election_timeout.start();
    let longest = *options.election_timeout.end();
    let near = longest.saturating_sub(shortest) / 10;
    let (min, max) = drawn(&mut timer, &options, now);
    assert!(shortest <= min && min < shortest + near, "{min:?}");
    assert!(longest < max + near && max <= longest, "{max:?}");
}

#[test]
fn a_peer_with_a_full_disk_campaigns_later_than_the_others() {
    let (mut timer, options, now) = timer();
    timer.draw(&options, false, now);
    assert!(timer.deadline >= now + *options.election_timeout.end() * 2);
}

#[test]
fn the_wait_after_a_leader_disconnects_is_short_even_with_rare_heartbeats() {
    let (mut timer, _, now) = timer();
    timer.deadline = now + Duration::from_secs(5);
    assert!(timer.on_hang_up(Duration::from_secs(1), now));
    assert!(timer.deadline <= now + AFTER_HANG_UP_MAX);
}
