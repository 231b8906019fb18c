//! How fast a large snapshot is written.

use super::*;

const MIB: u64 = 1 << 20;
const LIMIT: u64 = 384 * MIB;
const TOTAL: u64 = 1024 * MIB;
const WORK: Duration = Duration::from_millis(2);

fn pace(began_at: u64) -> Pace {
    let why = SnapshotReason::LogIsLong { limit: LIMIT };
    #[expect(clippy::disallowed_methods, reason = "it is not looked at")]
    let resumed_at = Instant::now();
    Pace { why, index: 1, total: TOTAL, began_at, resumed_at }
}

/// Simulates writing a snapshot of 1 GiB in steps of 2 MiB, while the log grows by `log_grows`
/// bytes per second. Returns the log's final size, the total time, the shortest pause and the
/// longest pause. Pauses in the first and the last tenth of the snapshot are ignored.
fn written_while(began_at: u64, log_grows: u64) -> (u64, Duration, Duration, Duration) {
    const STEP: u64 = 2 * MIB;
    let pace = pace(began_at);
    let grown = |now: Duration| u128::from(log_grows) * now.as_micros() / 1_000_000;
    let log = |now| began_at + u64::try_from(grown(now)).expect("it is not written for years");
    let mut now = Duration::ZERO;
    let mut rests = Vec::new();
    for written in (1..=TOTAL / STEP).map(|steps| steps * STEP) {
        now += WORK;
        let rest = pace.pause_after(WORK, written, log(now), 0, true);
        rests.push(rest);
        now += rest;
    }

    let middle = || rests[rests.len() / 10..rests.len() * 9 / 10].iter().copied();
    let least = middle().min();
    let most = middle().max();
    (log(now), now, least.expect("there are some"), most.expect("there are some"))
}

#[test]
fn a_snapshot_is_spread_evenly_over_the_growth_of_the_log() {
    for began_at in [LIMIT, LIMIT * 9 / 8] {
        for mib_a_second in [20, 40, 60] {
            let (log, _, least, most) = written_while(began_at, mib_a_second * MIB);
            let meant = longest(began_at);
            let margin = meant - began_at;
            assert!((meant - margin / 5..=meant + margin / 10).contains(&log), "{log} of {meant}");
            let spread = most.saturating_sub(least);
            assert!(spread <= Duration::from_millis(4), "from {least:?} to {most:?}");
        }
    }
}

#[test]
fn without_writes_the_writer_pauses_long_but_finishes() {
    let (_, took, least, most) = written_while(LIMIT, 0);
    assert_eq!((least, most), (WORK * 10, WORK * 10));
    assert!(took < WORK * 512 * 11, "{took:?}");
    let long = pace(LIMIT).pause_after(Duration::from_secs(1), TOTAL / 2, LIMIT, 0, true);
    assert_eq!(long, PAUSE_MAX);
}

#[test]
fn a_late_writer_does_not_pause() {
    let (_, took, ..) = written_while(LIMIT, 1 << 40);
    assert_eq!(took, WORK * 512);
}

#[test]
fn a_writer_does_not_pause_while_the_applier_uses_up_its_allowance() {
    assert_eq!(pace(LIMIT).pause_after(WORK, TOTAL / 2, LIMIT, 700, true), Duration::ZERO);
}

#[test]
fn a_snapshot_that_frees_space_does_not_pause() {
    let rest = |pace: &Pace, has_room| pace.pause_after(WORK, TOTAL / 2, LIMIT, 0, has_room);
    let log_pace = pace(LIMIT);
    assert_eq!((rest(&log_pace, true), rest(&log_pace, false)), (WORK * 10, Duration::ZERO));
    let disk_pace = Pace { why: SnapshotReason::DiskIsFull, ..log_pace };
    assert_eq!(rest(&disk_pace, true), Duration::ZERO);
}

#[test]
fn extreme_sizes_do_not_overflow() {
    assert_eq!(pause_percent(permille(2 * MIB, 0), 0), 200, "more than was thought");
    assert_eq!(pause_percent(permille(u64::MAX, 1), permille_used(0, u64::MAX, 1)), 0);
    assert_eq!(permille_used(0, 5, longest(0)), u32::MAX);
    assert_eq!(longest(u64::MAX), u64::MAX);
}

#[test]
fn a_short_log_stays_short() {
    assert_eq!(longest(8 * MIB), 9 * MIB);
    assert!((longest(LIMIT) - LIMIT).abs_diff(LIMIT * 4 / 10) < 10);
}
