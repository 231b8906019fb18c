//! For how long a node keeps feeds and news, and how news travel.

use std::time::{Duration, Instant};

use oarlock_keyspace::{Change, Level};
use oarlock_rpc::codec;

use super::journal::{Journal, NewsBatch};
use super::*;

#[virtual_time::test]
fn a_feed_closes_when_its_last_user_leaves() {
    let listeners = Listeners::default();
    let [first, last] = [(); 2].map(|()| listeners.feeds.open(0, |_| {}));

    drop(first);
    assert!(listeners.is_in_use());
    drop(last);
    assert!(!listeners.is_in_use());
}

#[virtual_time::test]
fn a_journal_keeps_news_for_a_minute() {
    let journal = Journal::default();
    let before = Instant::now();
    journal.append(News { index: 1, positions: vec![7], ..News::default() });

    journal.expire(before + Duration::from_secs(59));
    assert_eq!(journal.read(Some(0)).news.len(), 1);
    journal.expire(Instant::now() + Duration::from_secs(60));
    assert_eq!(journal.read(Some(0)).after, 1);
}

#[virtual_time::test]
fn a_batch_with_changes_is_encoded_while_its_member_restores_a_snapshot() {
    let journal = Journal::default();
    let changes = vec![Change::Written("k".into(), None)];
    journal.append(News { index: 1, changes: Some(changes.clone()), ..News::default() });

    let bytes = codec::of_state(|| journal.read(Some(0)).encode(Level::THREE)).unwrap();
    assert_eq!(NewsBatch::decode(&bytes).unwrap().news[0].changes(), changes);
}
