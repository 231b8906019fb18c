//! For how long a node keeps feeds, withheld messages and news.

use std::sync::mpsc::channel;
use std::time::Instant;

use oarlock_keyspace::Bytes;
use oarlock_rpc::codec;

use super::journal::{Bulletin, HOLD, Journal, News};
use super::*;

/// A message with a payload of `len` bytes, as it arrives from another node.
fn message_of(len: usize) -> Message {
    let fields = (Bytes::from("news"), Bytes::from(vec![0; len]), false);
    let encoded = codec::encode_as::<Bulletin>(&fields).unwrap();
    codec::decode_as::<Bulletin, Message>(&encoded).unwrap()
}

#[test]
fn a_feed_closes_when_its_last_user_leaves() {
    let listeners = Listeners::default();
    let [first, last] = [(); 2].map(|()| listeners.feeds.open(0, |_| {}));

    drop(first);
    assert!(listeners.is_in_use());
    drop(last);
    assert!(!listeners.is_in_use());
}

#[test]
fn only_messages_that_are_still_withheld_count_towards_the_limit() {
    const MESSAGES_ABOVE_LIMIT: u64 = 20;

    let listeners = Listeners::default();
    let (sender, received) = channel();
    let _user = listeners.feeds.open(0, move |broadcast| match broadcast {
        Broadcast::Messages(_) => sender.send("message").unwrap(),
        Broadcast::Gap(why) => sender.send(why).unwrap(),
    });
    let messages = Arc::from([message_of(1 << 20)]);

    for changes in 1..=MESSAGES_ABOVE_LIMIT {
        listeners.on_relayed_messages(&messages, changes);
        assert_eq!(received.try_recv().ok(), None, "message {changes} is withheld");
        listeners.on_settings(changes);
        assert_eq!(received.try_recv(), Ok("message"));
    }

    for _ in 0..MESSAGES_ABOVE_LIMIT {
        listeners.on_relayed_messages(&messages, u64::MAX);
    }
    assert_eq!(received.try_recv(), Ok(LACKS_USERS));
}

#[test]
fn a_journal_keeps_recent_news_for_a_reader_that_is_between_two_questions() {
    let start = Instant::now();
    let journal = Journal::default();
    journal.append(News { index: 1, positions: vec![7], ..News::default() });

    journal.expire(start + HOLD);
    assert_eq!(journal.read(Some(0)).news.len(), 1);
}
