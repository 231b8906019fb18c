//! The queue of mutations, and the durable index.

use std::assert_matches;

use super::*;
use crate::types::EntryId;

fn entries(range: std::ops::RangeInclusive<Index>, term: u64) -> Vec<Entry> {
    range.map(|index| Entry { id: EntryId::new(index, term), tag: 0, data: [].into() }).collect()
}

fn only_batch(mutations: &mut Mutations) -> Batch {
    let mut work = mutations.take().expect("work");
    match (work.steps.len(), work.steps.pop()) {
        (1, Some(WriteStep::Persist(batch))) => batch,
        other => panic!("not one batch: {other:?}"),
    }
}

#[test]
fn entries_truncated_while_queued_are_never_written() {
    let mut mutations = Mutations::recovered(4);
    mutations.append(entries(5..=8, 1));
    mutations.truncate_from(7);
    mutations.append(entries(7..=7, 2));
    let batch = only_batch(&mut mutations);
    assert_eq!(batch.truncate_from, None, "entries 7 and 8 never reached the disk");
    assert_eq!(batch.entries, [entries(5..=6, 1), entries(7..=7, 2)].concat());
}

#[test]
fn a_truncation_below_the_batch_replaces_its_entries() {
    let mut mutations = Mutations::recovered(4);
    mutations.append(entries(5..=8, 1));
    mutations.truncate_from(3);
    mutations.append(entries(3..=3, 2));
    let batch = only_batch(&mut mutations);
    assert_eq!((batch.truncate_from, batch.entries), (Some(3), entries(3..=3, 2)));
}

#[test]
fn the_durable_index_follows_the_disk_and_falls_with_a_truncation() {
    let mut mutations = Mutations::recovered(2);
    mutations.append(entries(3..=5, 1));
    let first = mutations.take().expect("work").through;
    mutations.truncate_from(4);
    mutations.append(entries(4..=9, 2));
    mutations.on_durable(first);
    assert_eq!(mutations.durable_index(), 3, "4 and 5 of term 1 are no longer this log");
    let second = mutations.take().expect("work").through;
    mutations.on_durable(second);
    assert_eq!(mutations.durable_index(), 9);
}

#[test]
fn a_log_that_a_snapshot_replaces_is_not_on_disk_before_the_snapshot_is() {
    let mut mutations = Mutations::recovered(12);
    mutations.install(9, Some(3), VecDeque::new());
    assert_eq!(mutations.durable_index(), 3, "4 to 9 are on disk, but of another log");
    let through = mutations.take().expect("work").through;
    mutations.on_durable(through);
    assert_eq!(mutations.durable_index(), 9);
}

#[test]
fn a_snapshot_step_splits_batches() {
    let mut mutations = Mutations::recovered(2);
    mutations.append(entries(3..=3, 1));
    mutations.install(9, Some(2), VecDeque::new());
    mutations.append(entries(10..=10, 2));
    let work = mutations.take().expect("work");
    assert_matches!(
        work.steps[..],
        [WriteStep::Persist(_), WriteStep::Install(_), WriteStep::Persist(_)]
    );
    assert_eq!(mutations.durable_index(), 2);
    mutations.on_durable(work.through);
    assert_eq!(mutations.durable_index(), 10);
}
