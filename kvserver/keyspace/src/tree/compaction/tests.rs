//! The bytes written, the number of files and the disk space over many snapshots.

use super::*;

const MIB: u64 = 1 << 20;

/// The cost of a series of snapshots.
struct Cost {
    mean_written_mib: u64,
    files_max: usize,
    /// The largest disk space, in percent of the state's size.
    space_percent_max: u64,
}

/// Simulates `count` snapshots of a state of `live` MiB. Before each snapshot `new` MiB are
/// written, of which `growth` MiB are new keys.
fn simulate(mut live: u64, new: u64, growth: u64, count: u64) -> Cost {
    let mut files = vec![live * MIB];
    let mut total_written = 0;
    let mut files_max = 0;
    let mut space_percent_max = 0;
    for _ in 0..count {
        live += growth;
        let kept = files_kept(&files, new * MIB, live * MIB);
        // The worst case: the compacted files have no key in common.
        let written =
            if kept == 0 { live * MIB } else { files[kept..].iter().sum::<u64>() + new * MIB };
        files.truncate(kept);
        files.push(written);

        total_written += written;
        files_max = files_max.max(files.len());
        space_percent_max = space_percent_max.max(files.iter().sum::<u64>() * 100 / (live * MIB));
    }
    Cost { mean_written_mib: total_written / count / MIB, files_max, space_percent_max }
}

#[test]
fn large_state_is_not_rewritten_for_every_snapshot() {
    for (live, new, growth, at_most) in
        [(1000, 300, 0, 700), (4000, 300, 0, 1200), (10_000, 300, 0, 2000), (1000, 300, 300, 1800)]
    {
        let Cost { mean_written_mib, files_max, space_percent_max } =
            simulate(live, new, growth, 200);
        assert!(mean_written_mib <= at_most, "{live}: {mean_written_mib} MiB for each {new}");
        assert!(files_max <= FILES_MAX, "{live}: {files_max} files");
        assert!(space_percent_max <= 150, "{live}: {space_percent_max} % of the state's size");
    }
}

#[test]
fn small_or_mostly_deleted_state_is_written_as_a_whole() {
    assert_eq!(files_kept(&[60 * MIB], MIB, 60 * MIB), 0);
    assert_eq!(files_kept(&[1000 * MIB], MIB, 1000 * MIB), 1);
    assert_eq!(files_kept(&[1000 * MIB], MIB, 500 * MIB), 0, "half was deleted");
    assert_eq!(files_kept(&[], 1000 * MIB, 1000 * MIB), 0);
    assert_eq!(files_kept(&[u64::MAX, u64::MAX], u64::MAX, u64::MAX), 0);
}

/// Like [`simulate`] with compactions in the background, each of which reads four bytes for a byte of a snapshot.
fn simulate_with_compactions(mut live: u64, new: u64, growth: u64, count: u64) -> Cost {
    let file = |mib| FileSize { bytes: mib * MIB, sections: 1, is_busy: false };
    let mib_of = |files: &[FileSize]| files.iter().map(|file| file.bytes / MIB).sum::<u64>();
    let mut files = vec![file(live)];
    // The files of each compaction, the size of its result, and the snapshot with which it has ended.
    let mut compactions: Vec<(Range<usize>, u64, u64)> = Vec::new();
    let mut cost = Cost { mean_written_mib: 0, files_max: 0, space_percent_max: 0 };
    for now in 0..count {
        let lens: Vec<u64> = files.iter().map(|file| file.bytes).collect();
        assert_eq!(
            files_kept_with_background_compaction(&lens, new * MIB, live * MIB),
            files.len()
        );
        while let Some(nth) = compactions.iter().position(|(.., end)| *end <= now) {
            let (range, result, _) = compactions.remove(nth);
            for (later, ..) in &mut compactions[nth..] {
                *later = later.start + 1 - range.len()..later.end + 1 - range.len();
            }
            files.splice(range, [file(result)]);
            cost.mean_written_mib += result;
        }

        for (nth, file) in files.iter_mut().enumerate() {
            file.is_busy = compactions.iter().any(|(range, ..)| range.contains(&nth));
        }
        let due =
            plan(&files, live * MIB, DiskRoom::UNLIMITED, || unreachable!("the disk has room"));
        if let Some(CompactionPlan::Join(Range { start: first, .. })) = due {
            let read = mib_of(&files[first..]);
            compactions.retain(|(range, ..)| range.end <= first);
            compactions.push((first..files.len(), read.min(live), now + read.div_ceil(4 * new)));
        }
        live += growth;
        files.push(file(new));
        cost.files_max = cost.files_max.max(files.len());
        cost.space_percent_max = cost.space_percent_max.max(mib_of(&files) * 100 / live);
    }
    Cost { mean_written_mib: new + cost.mean_written_mib / count, ..cost }
}

#[test]
fn compactions_in_the_background_keep_up_so_that_a_snapshot_writes_only_its_changes() {
    for (live, growth) in
        [(500, 0), (5000, 0), (20_000, 0), (56_000, 0), (80_000, 0), (500, 40), (5000, 20)]
    {
        let Cost { mean_written_mib, files_max, space_percent_max } =
            simulate_with_compactions(live, 40, growth, 4000);
        assert!(mean_written_mib <= 10 * 40, "{live}: {mean_written_mib} MiB");
        assert!(files_max <= 2 * MANY_SECTIONS, "{live}: {files_max} files");
        assert!(space_percent_max <= 210, "{live}: {space_percent_max} % of the state's size");
    }
}

/// Overwrites random keys of a state of `live` MiB on a disk of 1000, 20 MiB for each snapshot. A compaction ends with
/// the snapshot that begins it. Returns the most that the disk has held, counting both the output of a compaction and
/// its inputs.
fn peak_mib_on_a_small_disk(live: u64) -> u64 {
    const DISK_BYTES: u64 = 1000 * MIB;
    const NEW_BYTES: u64 = 20 * MIB;

    // The length of each file, and how much of it is needed.
    let mut files: Vec<(u64, u64)> = Vec::new();
    let mut peak_bytes = 0;
    for _ in 0..1000 {
        let whole: u64 = files.iter().map(|(_, needed)| needed).sum();
        let used: u64 = files.iter().map(|(bytes, _)| bytes).sum();
        let room = DiskRoom::new(DISK_BYTES - used, DISK_BYTES - used, used);
        let size = |&(bytes, _): &(u64, u64)| FileSize { bytes, sections: 1, is_busy: false };
        let sizes: Vec<_> = files.iter().map(size).collect();

        let due = plan(&sizes, whole, room, || files.iter().map(|(_, needed)| *needed).collect());
        if let Some(CompactionPlan::Join(range) | CompactionPlan::Purge(range)) = due {
            let result = files[range.clone()].iter().map(|(_, needed)| needed).sum();
            assert!(result <= room.file_bytes_max(), "{result}");
            peak_bytes = peak_bytes.max(used + result);
            files.splice(range, [(result, result)]);
        }
        for (_, needed) in files.iter_mut().filter(|_| whole >= live * MIB) {
            *needed -= *needed * NEW_BYTES / whole;
        }
        files.push((NEW_BYTES, NEW_BYTES));
        assert!(files.len() < UNCOMPACTED_FILES_MAX, "{files:?}");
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
