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

/// Like [`simulate`] with merges in the background, each of which reads four bytes for a byte of a snapshot.
fn simulate_with_merges(mut live: u64, new: u64, growth: u64, count: u64) -> Cost {
    let part = |mib| PartSize { bytes: mib * MIB, sections: 1, is_busy: false };
    let mib_of = |parts: &[PartSize]| parts.iter().map(|part| part.bytes / MIB).sum::<u64>();
    let mut parts = vec![part(live)];
    // The parts of each merge, the size of its result, and the snapshot with which it has ended.
    let mut merges: Vec<(Range<usize>, u64, u64)> = Vec::new();
    let mut cost = Cost { mean_written_mib: 0, parts_max: 0, space_percent_max: 0 };
    for now in 0..count {
        let lens: Vec<u64> = parts.iter().map(|part| part.bytes).collect();
        assert_eq!(parts_kept_with_background_merges(&lens, new * MIB, live * MIB), parts.len());
        while let Some(nth) = merges.iter().position(|(.., end)| *end <= now) {
            let (range, result, _) = merges.remove(nth);
            for (later, ..) in &mut merges[nth..] {
                *later = later.start + 1 - range.len()..later.end + 1 - range.len();
            }
            parts.splice(range, [part(result)]);
            cost.mean_written_mib += result;
        }

        for (nth, part) in parts.iter_mut().enumerate() {
            part.is_busy = merges.iter().any(|(range, ..)| range.contains(&nth));
        }
        let due =
            plan(&parts, live * MIB, DiskRoom::UNLIMITED, || unreachable!("the disk has room"));
        if let Some(MergePlan::Join(Range { start: first, .. })) = due {
            let read = mib_of(&parts[first..]);
            merges.retain(|(range, ..)| range.end <= first);
            merges.push((first..parts.len(), read.min(live), now + read.div_ceil(4 * new)));
        }
        live += growth;
        parts.push(part(new));
        cost.parts_max = cost.parts_max.max(parts.len());
        cost.space_percent_max = cost.space_percent_max.max(mib_of(&parts) * 100 / live);
    }
    Cost { mean_written_mib: new + cost.mean_written_mib / count, ..cost }
}

#[test]
fn merges_in_the_background_keep_up_so_that_a_snapshot_writes_only_its_changes() {
    for (live, growth) in
        [(500, 0), (5000, 0), (20_000, 0), (56_000, 0), (80_000, 0), (500, 40), (5000, 20)]
    {
        let Cost { mean_written_mib, parts_max, space_percent_max } =
            simulate_with_merges(live, 40, growth, 4000);
        assert!(mean_written_mib <= 10 * 40, "{live}: {mean_written_mib} MiB");
        assert!(parts_max <= 2 * MANY_SECTIONS, "{live}: {parts_max} parts");
        assert!(space_percent_max <= 210, "{live}: {space_percent_max} % of the state's size");
    }
}

/// Overwrites random keys of a state of `live` MiB on a disk of 1000, 20 MiB for each snapshot. A merge ends with the
/// snapshot that begins it. Returns the most that the disk has held, counting both the output of a merge and its
/// inputs.
fn peak_mib_on_a_small_disk(live: u64) -> u64 {
    const DISK_BYTES: u64 = 1000 * MIB;
    const NEW_BYTES: u64 = 20 * MIB;

    // The length of each part, and how much of it is needed.
    let mut parts: Vec<(u64, u64)> = Vec::new();
    let mut peak_bytes = 0;
    for _ in 0..1000 {
        let whole: u64 = parts.iter().map(|(_, needed)| needed).sum();
        let used: u64 = parts.iter().map(|(bytes, _)| bytes).sum();
        let room = DiskRoom::new(DISK_BYTES - used, DISK_BYTES - used, used);
        let size = |&(bytes, _): &(u64, u64)| PartSize { bytes, sections: 1, is_busy: false };
        let sizes: Vec<_> = parts.iter().map(size).collect();

        let due = plan(&sizes, whole, room, || parts.iter().map(|(_, needed)| *needed).collect());
        if let Some(MergePlan::Join(range) | MergePlan::Purge(range)) = due {
            let result = parts[range.clone()].iter().map(|(_, needed)| needed).sum();
            assert!(result <= room.part_bytes_max(), "{result}");
            peak_bytes = peak_bytes.max(used + result);
            parts.splice(range, [(result, result)]);
        }
        for (_, needed) in parts.iter_mut().filter(|_| whole >= live * MIB) {
            *needed -= *needed * NEW_BYTES / whole;
        }
        parts.push((NEW_BYTES, NEW_BYTES));
        assert!(parts.len() < UNMERGED_PARTS_MAX, "{parts:?}");
    }
    peak_bytes / MIB
}

#[test]
fn compaction_fits_on_the_disk_even_if_the_state_fills_more_than_half_of_it() {
    for (live, at_most) in [(340, 540), (580, 830), (700, 980)] {
        let peak_mib = peak_mib_on_a_small_disk(live);
        assert!(peak_mib <= at_most, "{live} MiB take {peak_mib}");
    }
}
