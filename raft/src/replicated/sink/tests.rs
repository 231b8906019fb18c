//! When a snapshot is due.

use super::*;

#[test]
fn the_log_gets_four_times_as_large_as_the_snapshot_if_the_disk_has_room() {
    let worth = [0, 6400, u64::MAX].map(|free_bytes| log_worth_a_snapshot(100, free_bytes));
    assert_eq!(worth, [50, 200, 400]);
}

#[test]
fn the_limit_of_the_log_stays_within_its_bounds() {
    let limit = |least, worth_bytes, most| log_limit(least, worth_bytes, most, PeerId(0));
    let limits = [0, 16, 100, 500].map(|worth_bytes| limit(16, worth_bytes, 256));
    assert_eq!(limits, [16, 16, 100, 256]);
    assert_eq!(limit(1000, 5000, 0), 1000, "the labs' limit is one");
    assert_eq!(log_limit(1, 0, 0, PeerId(1)), 0, "so is any entry too much");
}

#[test]
fn a_snapshot_is_taken_early_once_most_of_a_large_state_is_deleted() {
    assert!(is_mostly_deleted(200, 70, 10));
    assert!(!is_mostly_deleted(200, 80, 10) && !is_mostly_deleted(40, 0, 10));
    assert!(!is_mostly_deleted(0, 0, 0) && !is_mostly_deleted(u64::MAX, u64::MAX, 1));
}

#[test]
fn nine_consecutive_peer_ids_get_different_log_limits() {
    for (first, least) in [(0, 1), (1, 1), (700, 1), (1, 1000)] {
        let worth_bytes = if least == 1 { 5000 } else { 10 };
        let limit = |me| log_limit(least, worth_bytes, 1000, PeerId(me));
        let mut limits: Vec<u64> = (first..first + 9).map(limit).collect();
        for trio in limits.windows(3) {
            let apart = |a: usize, b: usize| trio[a].abs_diff(trio[b]);
            assert!(apart(0, 1).min(apart(1, 2)).min(apart(0, 2)) >= 100, "{trio:?}");
        }
        limits.sort_unstable();
        limits.dedup();
        assert_eq!(limits.len(), 9);
        assert!(limits[0] >= 600 && limits[8] == 1000, "{limits:?}");
    }
}
