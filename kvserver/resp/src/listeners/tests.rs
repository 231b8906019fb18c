//! How long a node keeps feeds and their events, and how those events are encoded.

use std::time::{Duration, Instant};

use oarlock_keyspace::Change;
use oarlock_rpc::codec;

use super::change_feed::{ChangeFeed, FeedBatch};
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
fn a_change_feed_retains_events_for_a_minute() {
    let change_feed = ChangeFeed::default();
    let before = Instant::now();
    change_feed.append(EntryEvents { index: 1, positions: vec![7], ..EntryEvents::default() });

    change_feed.expire(before + Duration::from_secs(59));
    assert_eq!(change_feed.read(Some(0)).events.len(), 1);
    change_feed.expire(Instant::now() + Duration::from_secs(60));
    assert_eq!(change_feed.read(Some(0)).after, 1);
}

#[virtual_time::test]
fn a_batch_with_changes_is_encoded_while_its_member_restores_a_snapshot() {
    let change_feed = ChangeFeed::default();
    let changes = vec![Change::Written("k".into(), None)];
    change_feed.append(EntryEvents {
        index: 1,
        changes: Some(changes.clone()),
        ..EntryEvents::default()
    });

    let bytes = codec::of_state(|| change_feed.read(Some(0)).encode()).unwrap();
    assert_eq!(FeedBatch::decode(&bytes).unwrap().events[0].changes(), changes);
}
