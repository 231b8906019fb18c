//! The bytes written, the number of parts and the disk space over many snapshots.

use super::*;

const MIB: u64 = 1 << 20;

/// The cost of a series of snapshots.
struct Cost {
    mean_written_mib: u64,
    parts_max: usize,
    /// The largest disk space, in percent of the state's size.
    space_percent_max: u64,
}

/// Simulates `count` snapshots of a state of `live` MiB. Before each snapshot `new` MiB are
/// written, of which `growth` MiB are new keys.
fn simulate(mut live: u64, new: u64, growth: u64, count: u64) -> Cost {
    let mut parts = vec![live * MIB];
    let mut total_written = 0;
    let mut parts_max = 0;
    let mut space_percent_max = 0;
    for _ in 0..count {
        live += growth;
        let kept = parts_kept(&parts, new * MIB, live * MIB);
        // The worst case: the merged parts have no key in common.
        let written =
            if kept == 0 { live * MIB } else { parts[kept..].iter().sum::<u64>() + new * MIB };
        parts.truncate(kept);
        parts.push(written);

        total_written += written;
        parts_max = parts_max.max(parts.len());
        space_percent_max = space_percent_max.max(parts.iter().sum::<u64>() * 100 / (live * MIB));
    }
    Cost { mean_written_mib: total_written / count / MIB, parts_max, space_percent_max }
}

#[test]
fn large_state_is_not_rewritten_for_every_snapshot() {
    for (live, new, growth, at_most) in
        [(1000, 300, 0, 700), (4000, 300, 0, 1200), (10_000, 300, 0, 2000), (1000, 300, 300, 1800)]
    {
        let Cost { mean_written_mib, parts_max, space_percent_max } =
            simulate(live, new, growth, 200);
        assert!(mean_written_mib <= at_most, "{live}: {mean_written_mib} MiB for each {new}");
        assert!(parts_max <= PARTS_MAX, "{live}: {parts_max} parts");
        assert!(space_percent_max <= 150, "{live}: {space_percent_max} % of the state's size");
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
