//! How much is written, and how many parts there are, over many snapshots.

use super::*;

const MIB: u64 = 1 << 20;

/// Takes `count` snapshots of a state of `live` MiB, `new` of which are written before each, and `more` of
/// those are new keys: how much is written for each, and the most parts and the most room, in percent of the state.
fn steady(mut live: u64, new: u64, more: u64, count: u64) -> (u64, usize, u64) {
    let (mut parts, mut sum, mut most, mut room) = (vec![live * MIB], 0, 0, 0);
    for _ in 0..count {
        live += more;
        let kept = parts_kept(&parts, new * MIB, live * MIB);
        // As if nothing was written twice, which is the worst case.
        let written =
            if kept == 0 { live * MIB } else { parts[kept..].iter().sum::<u64>() + new * MIB };
        parts.truncate(kept);
        parts.push(written);
        sum += written;
        most = most.max(parts.len());
        room = room.max(parts.iter().sum::<u64>() * 100 / (live * MIB));
    }
    (sum / count / MIB, most, room)
}

#[test]
fn large_state_is_not_rewritten_for_every_snapshot() {
    for (live, new, more, at_most) in
        [(1000, 300, 0, 700), (4000, 300, 0, 1200), (10_000, 300, 0, 2000), (1000, 300, 300, 1800)]
    {
        let (written, most, room) = steady(live, new, more, 200);
        assert!(written <= at_most, "{live}: {written} MiB for each {new}");
        assert!(most <= PARTS_MAX && room <= 150, "{live}: {most} parts, {room} % of room");
    }
}

#[test]
fn small_or_mostly_deleted_state_is_written_as_a_whole() {
    assert_eq!(parts_kept(&[60 * MIB], MIB, 60 * MIB), 0);
    assert_eq!(parts_kept(&[1000 * MIB], MIB, 1000 * MIB), 1);
    assert_eq!(parts_kept(&[1000 * MIB], MIB, 500 * MIB), 0, "half was deleted");
    assert_eq!(parts_kept(&[], 1000 * MIB, 1000 * MIB), 0);
    assert_eq!(parts_kept(&[u64::MAX, u64::MAX], u64::MAX, u64::MAX), 0);
}
