//! Which commands share a write.

use super::*;

#[test]
fn a_single_command_is_written_at_once() {
    #[expect(clippy::disallowed_methods, reason = "an origin for stated times")]
    let start = Instant::now();
    let mut gather = GroupCommit::new(Duration::ZERO, start);
    let mut now = start;
    // A single caller never waits, however quickly it sends its next command.
    for index in 1..4 {
        now += Duration::from_micros(50);
        assert!(gather.arrived(1, now), "the log writer is told");
        assert_eq!(gather.until(now), None);
        gather.taken(index);
    }
}

#[test]
fn slow_writes_are_forgotten_while_the_log_is_idle() {
    let (mut gather, start) = three_came(Duration::from_secs(1));
    gather.write_ends(start + Duration::from_secs(1));
    let after = |seconds| gather.recent_write_time(start + Duration::from_secs(seconds));
    assert!(after(20) > Duration::from_millis(900));
    assert_eq!(after(40), Duration::ZERO);
}

/// A group commit whose writes take `write_takes`, and whose last write was shared by three
/// callers. Also returns the time at which that write began.
fn three_came(write_takes: Duration) -> (GroupCommit, Instant) {
    #[expect(clippy::disallowed_methods, reason = "an origin for stated times")]
    let start = Instant::now();
    let mut gather = GroupCommit::new(Duration::ZERO, start);
    // The estimate of the write time needs many writes to settle.
    (0..50).for_each(|_| {
        gather.writing_since = Some(start);
        gather.write_ends(start + write_takes);
    });
    (0..3).for_each(|_| _ = gather.arrived(1, start));
    gather.taken(3);
    (gather, start)
}

#[test]
fn the_first_caller_waits_for_as_many_as_shared_the_last_sync() {
    let (mut gather, start) = three_came(Duration::from_micros(200));
    let quiet = gather.quiet();
    assert!((390..=400).contains(&quiet.as_micros()), "two writes: {quiet:?}");
    let at = |micros: u64| start + Duration::from_micros(micros);
    assert!(gather.arrived(1, at(1000)), "the log writer is told");
    assert!(!gather.arrived(1, at(1300)), "it looks again by itself");
    assert!(gather.is_batching());
    assert_eq!(gather.until(at(1300)), Some(at(1300) + quiet));
    assert!(gather.arrived(1, at(1600)), "that was the last: the log writer is told");
    assert_eq!(gather.until(at(1600)), None);
    assert!(!gather.is_batching());
}

#[test]
fn an_absent_caller_is_waited_for_once_and_briefly() {
    let (mut gather, start) = three_came(Duration::from_micros(200));
    gather.arrived(1, start);
    gather.arrived(1, start);
    assert_eq!(gather.until(start + gather.quiet()), None, "none has come for a moment");
    gather.taken(5);
    gather.arrived(1, start);
    assert!(gather.until(start).is_some());
    gather.arrived(1, start);
    assert_eq!(gather.until(start), None, "two are all there are now");

    let (mut gather, start) = three_came(Duration::from_secs(1));
    (0..50).for_each(|_| _ = gather.arrived(1, start));
    gather.taken(53);
    assert!(gather.arrived(1, start + BATCH_WAIT_MAX), "the log writer does not come");
    gather.taken(54);
    (0..50).for_each(|_| _ = gather.arrived(1, start));
    gather.taken(104);
    let later = |nth| start + QUIET_MAX * 6 / 10 * nth;
    (0..7).for_each(|nth| _ = gather.arrived(1, later(nth)));
    assert_eq!(gather.until(later(6)), Some(start + BATCH_WAIT_MAX), "not for ever");
    assert_eq!(gather.until(start + BATCH_WAIT_MAX), None);
}

#[test]
fn a_large_batch_is_written_at_once() {
    let (mut gather, start) = three_came(Duration::from_millis(1));
    gather.arrived(FULL_BATCH_ENTRIES - 1, start);
    assert!(gather.until(start).is_some() && gather.is_batching());
    assert!(gather.arrived(1, start), "the log writer is told");
    assert!(gather.until(start).is_none() && !gather.is_batching());
    gather.taken(3 + FULL_BATCH_ENTRIES);
    gather.arrived(1, start);
    assert!(gather.until(start).is_some(), "these are not many");
    (0..FULL_BATCH_ENTRIES * 2).for_each(|_| _ = gather.arrived(1, start));
    gather.taken(3 + FULL_BATCH_ENTRIES * 3);
    (0..FULL_BATCH_ENTRIES).for_each(|_| _ = gather.arrived(1, start));
    assert!(gather.until(start).is_some(), "callers with one each share their sync");
}

#[test]
fn no_caller_waits_if_writes_take_no_time() {
    let (mut gather, start) = three_came(Duration::from_micros(10));
    gather.arrived(1, start);
    assert_eq!(gather.until(start), None);
}

#[test]
fn with_linger_set_a_single_command_waits_too() {
    #[expect(clippy::disallowed_methods, reason = "an origin for stated times")]
    let start = Instant::now();
    let linger = Duration::from_millis(1);
    let mut gather = GroupCommit::new(linger, start);
    let come = start + Duration::from_millis(70);
    gather.arrived(1, come);
    assert_eq!(gather.until(come), Some(come + linger));
    gather.arrived(1, come + linger / 2);
    assert_eq!(gather.until(come + linger / 2), Some(come + linger), "not longer for others");
    assert_eq!(gather.until(come + linger), None);
}
