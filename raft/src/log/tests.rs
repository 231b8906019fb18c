//! The log in memory.

use super::*;

fn entry(index: Index, term: Term) -> Entry {
    Entry { id: EntryId::new(index, term), tag: 0, data: vec![0; 10].into() }
}

/// A log whose entries have these terms, from index 1 on.
fn log(terms: &[Term]) -> Log {
    let entries = terms.iter().zip(1..).map(|(&term, index)| entry(index, term)).collect();
    Log::recovered(EntryId::default(), entries)
}

#[test]
fn an_empty_log_ends_at_its_base() {
    let log = Log::recovered(EntryId::new(7, 2), Vec::new());
    assert_eq!(log.last(), EntryId::new(7, 2));
    assert!(log.holds(EntryId::new(7, 2)) && !log.holds(EntryId::new(7, 1)));
    assert_eq!(log.id_at(6), None);
}

#[test]
#[should_panic(expected = "append 3@1 after 1@1")]
fn a_gap_is_refused() {
    log(&[1]).append(entry(3, 1));
}

#[test]
#[should_panic(expected = "append 2@1 after 1@2")]
fn a_decreasing_term_is_refused() {
    log(&[2]).append(entry(2, 1));
}

#[test]
fn compaction_keeps_later_entries_only_if_the_log_holds_the_base() {
    for index in 1..=4 {
        let mut held = log(&[2, 2, 2, 2]);
        let (was_held, gone) = held.compact(EntryId::new(index, 2));
        assert!(was_held);
        assert!(gone.iter().map(|entry| entry.id.index).eq(1..=index));
        assert_eq!((held.base(), held.last()), (EntryId::new(index, 2), EntryId::new(4, 2)));
        assert_eq!(held.entries_bytes(), (4 - index) * entry(4, 2).logical_bytes());
    }

    let mut conflicting = log(&[1, 1, 2, 2]);
    assert!(!conflicting.compact(EntryId::new(3, 3)).0);
    assert_eq!(conflicting.last(), EntryId::new(3, 3));
    assert_eq!(conflicting.entries_bytes(), 0);
}

#[test]
fn a_slice_is_bounded_by_count_and_bytes_but_includes_its_first_entry() {
    let log = log(&[1, 1, 1, 1]);
    let indexes = |slice: Vec<Entry>| slice.iter().map(|e| e.id.index).collect::<Vec<_>>();
    assert_eq!(indexes(log.slice(2, 9, 1000)), [2, 3, 4]);
    assert_eq!(indexes(log.slice(2, 2, 1000)), [2, 3]);
    assert_eq!(indexes(log.slice(1, 9, 20)), [1, 2]);
    assert_eq!(indexes(log.slice(1, 9, 1)), [1]);
    assert_eq!(indexes(log.slice(5, 9, 1000)), []);
}

#[test]
fn bytes_are_counted_over_a_range_after_the_base() {
    let mut log = log(&[1, 1, 1, 1]);
    log.compact(EntryId::new(1, 1));
    assert_eq!(log.bytes_between(1, 4), 3 * entry(1, 1).logical_bytes());
    assert_eq!(log.bytes_between(2, 3), entry(1, 1).logical_bytes());
    assert_eq!(log.bytes_between(4, 4), 0);
    let each = entry(1, 1).logical_bytes();
    let last = log.last().index;
    assert_eq!(log.first_index_of_last_bytes(each - 1), last + 1);
    assert_eq!(log.first_index_of_last_bytes(each), last);
    assert_eq!(log.first_index_of_last_bytes(u64::MAX), log.base().index + 1);
}

#[test]
fn conflict_hints_find_the_first_and_last_index_of_a_term() {
    let log = log(&[1, 1, 4, 4, 4, 5]);
    assert_eq!(log.first_index_of_term_at(5), 3);
    assert_eq!(log.first_index_of_term_at(2), 1);
    assert_eq!(log.last_index_up_to_term(4), 5);
    assert_eq!(log.last_index_up_to_term(3), 2);
    assert_eq!(log.last_index_up_to_term(0), 0);
}
