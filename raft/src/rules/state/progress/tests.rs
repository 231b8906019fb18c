//! The limits on the messages in flight to one follower.

use std::assert_matches;

use super::*;
use crate::types::Snapshot;

fn leader_view(now: Instant) -> LeaderView {
    LeaderView {
        now,
        base: EntryId::default(),
        last_index: 100,
        taken_index: 100,
        is_batching: false,
        held_until: None,
        commit_index: 0,
        is_instant: false,
        applied_index: 0,
        read_round: 0,
        round_after: now,
        heartbeat_interval: Duration::from_millis(50),
        commit_news_delay: Duration::from_millis(5),
        reply_timeout: Duration::from_millis(250),
        in_flight_max: 3,
        in_flight_bytes_max: 1000,
        sent_without_room: 0,
    }
}

fn entries(after: EntryId, count: u64, bytes: usize) -> Vec<Entry> {
    let id = |number| EntryId::new(after.index + number, 1);
    (1..=count)
        .map(|number| Entry { id: id(number), tag: 0, data: vec![7; bytes].into() })
        .collect()
}

/// Sends messages of `bytes` until the window is full, and returns them.
fn fill(follower: &mut Progress, bytes: usize, at: &LeaderView) -> Vec<SentAppend> {
    let mut sent = Vec::new();
    while !follower.is_window_full(at) {
        let prev = EntryId::new(follower.next_index - 1, 1);
        sent.push(follower.on_send(prev, &entries(prev, 2, bytes / 2), at));
    }
    sent
}

#[test]
fn the_window_is_bounded_in_messages_and_in_bytes() {
    #[expect(clippy::disallowed_methods, reason = "an origin for stated times")]
    let at = leader_view(Instant::now());
    let mut follower = Progress::new(1, at.now);
    let probe = follower.on_send(EntryId::default(), &[], &at);
    follower.on_match(&probe, 0, at.now);
    for (bytes, messages) in [(10, 3), (500, 2), (4000, 1)] {
        let sent = fill(&mut follower, bytes, &at);
        assert_eq!(sent.len(), messages, "of {bytes} bytes");
        assert!(!follower.has_unsent_updates(&at), "they wait for an answer");
        follower.on_match(&sent[0], sent[0].last_index, at.now);
        assert!(follower.has_unsent_updates(&at), "there is room for one more");
        for sent in &sent[1..] {
            follower.on_match(sent, sent.last_index, at.now);
        }
        assert_eq!((follower.in_flight, follower.in_flight_bytes), (0, 0));
    }

    // After a loss, the earlier messages no longer count as in flight.
    let sent = fill(&mut follower, 500, &at);
    follower.on_lost(&sent[0], Duration::ZERO, &at);
    assert_eq!((follower.in_flight, follower.in_flight_bytes), (0, 0));
    follower.on_match(&sent[1], sent[1].last_index, at.now);
    assert_eq!((follower.in_flight, follower.in_flight_bytes), (0, 0), "nor does its answer");
}

#[test]
fn a_commit_that_is_announced_does_not_wait_for_further_entries() {
    #[expect(clippy::disallowed_methods, reason = "an origin for stated times")]
    let at = LeaderView { last_index: 1, ..leader_view(Instant::now()) };
    let mut follower = Progress::new(1, at.now);
    let start = EntryId::default();
    let probe = follower.on_send(start, &[], &at);
    follower.on_match(&probe, 0, at.now);
    let sent = follower.on_send(start, &entries(start, 1, 10), &at);
    follower.on_match(&sent, 1, at.now);

    let committed = LeaderView { commit_index: 1, ..at };
    assert!(!follower.has_unsent_updates(&committed));
    follower.end_commit_update_delay(at.now);
    assert!(follower.has_unsent_updates(&committed));
}

#[test]
fn no_old_snapshot_is_kept_for_a_follower_that_is_gone() {
    #[expect(clippy::disallowed_methods, reason = "an origin for stated times")]
    let began = leader_view(Instant::now());
    let mut follower = Progress::new(1, began.now);
    let meta =
        oarlock_storage::SnapshotMeta { last_included: EntryId::new(50, 1), ..Default::default() };
    follower.begin_transfer(Snapshot::new(meta, std::sync::Arc::new(vec![7; 100])));
    let base = EntryId::new(50, 1);
    let mut after = |seconds| {
        let now = began.now + Duration::from_secs(seconds);
        // Heartbeats continue during the transfer.
        follower.last_sent = now;
        follower.next_message(&LeaderView { now, base, ..began })
    };
    assert_eq!(after(0), Due::Now(NextMessage::Chunk));
    assert_eq!(after(9), Due::Now(NextMessage::Chunk), "it may be back in a moment");
    assert_eq!(after(10), Due::Now(NextMessage::BeginSnapshot));
}

#[test]
fn no_old_snapshot_is_kept_for_a_follower_that_has_no_room_for_it() {
    #[expect(clippy::disallowed_methods, reason = "an origin for stated times")]
    let began = leader_view(Instant::now());
    let mut follower = Progress::new(1, began.now);
    let base = EntryId::new(50, 1);
    let meta = oarlock_storage::SnapshotMeta { last_included: base, ..Default::default() };
    follower.begin_transfer(Snapshot::new(meta, std::sync::Arc::new(vec![7; 100])));
    let ReplicationMode::Snapshot(transfer) = &mut follower.mode else { unreachable!() };
    transfer.first_sent_at = Some(began.now);

    let now = began.now + TRANSFER_RESUMABLE_FOR;
    follower.last_sent = now;
    follower.last_contact = now;
    for (has_room, next) in [(true, NextMessage::Chunk), (false, NextMessage::BeginSnapshot)] {
        follower.room = Some(has_room);
        assert_eq!(follower.next_message(&LeaderView { now, base, ..began }), Due::Now(next));
    }
}

/// On a slow link a chunk is resent before its reply arrives, so the leader gets two replies.
#[test]
fn two_replies_to_a_chunk_do_not_send_the_next_twice() {
    #[expect(clippy::disallowed_methods, reason = "an origin for stated times")]
    let mut at = LeaderView { base: EntryId::new(9, 1), ..leader_view(Instant::now()) };
    let meta =
        oarlock_storage::SnapshotMeta { last_included: EntryId::new(9, 1), ..Default::default() };
    let mut follower = Progress::new(1, at.now);
    follower.begin_transfer(Snapshot::new(meta, std::sync::Arc::new(vec![7; 100])));
    follower.last_sent = at.now;
    let sent_at = |follower: &mut Progress, now| match &mut follower.mode {
        ReplicationMode::Snapshot(transfer) => std::mem::replace(&mut transfer.sent_at, now),
        _ => panic!("a snapshot is sent"),
    };
    sent_at(&mut follower, Some(at.now));
    follower.on_chunk_reply(9, Some(10), at.now);
    assert_matches!(follower.next_message(&at), Due::Now(NextMessage::Chunk));
    assert_eq!(sent_at(&mut follower, Some(at.now)), None);
    at.now += Duration::from_millis(1);
    follower.on_chunk_reply(9, Some(10), at.now);
    assert_matches!(follower.next_message(&at), Due::At(_), "it is on its way");
    follower.on_chunk_reply(9, Some(20), at.now);
    assert_matches!(follower.next_message(&at), Due::Now(NextMessage::Chunk));
}

/// On a slow link the first probe takes longer than a heartbeat interval. Resending its entries
/// each time would fill the link.
#[test]
fn over_a_slow_link_a_probe_carries_its_entries_once() {
    #[expect(clippy::disallowed_methods, reason = "an origin for stated times")]
    let mut at = leader_view(Instant::now());
    let mut follower = Progress::new(1, at.now);
    let wanted = |follower: &mut Progress, at: &LeaderView| match follower.next_message(at) {
        Due::Now(wanted) => wanted,
        _ => panic!("nothing is due"),
    };
    assert_eq!(wanted(&mut follower, &at), NextMessage::Append { probe: true });
    let first = follower.on_send(EntryId::default(), &entries(EntryId::default(), 2, 10), &at);
    for _ in 0..3 {
        at.now += at.heartbeat_interval;
        assert_eq!(wanted(&mut follower, &at), NextMessage::Heartbeat { prev_index: 0 });
        let question = follower.on_send(EntryId::default(), &[], &at);
        follower.on_lost(&question, Duration::ZERO, &at);
    }

    // Once the first probe is known to be lost, its entries are sent again.
    follower.on_lost(&first, Duration::ZERO, &at);
    at.now += at.heartbeat_interval;
    assert_eq!(wanted(&mut follower, &at), NextMessage::Append { probe: true });
    let second = follower.on_send(EntryId::default(), &entries(EntryId::default(), 2, 10), &at);
    follower.on_match(&second, 2, at.now);
    assert_eq!((follower.match_index, follower.next_index), (2, 3));
}

#[test]
fn entries_that_are_being_transferred_are_not_sent_again() {
    #[expect(clippy::disallowed_methods, reason = "an origin for stated times")]
    let at = leader_view(Instant::now());
    let mut follower = Progress::new(1, at.now);
    let probe = follower.on_send(EntryId::default(), &[], &at);
    follower.on_match(&probe, 0, at.now);
    fill(&mut follower, 4000, &at);

    let later = leader_view(at.now + 2 * at.reply_timeout);
    follower.on_transfer(later.now);
    _ = follower.next_message(&later);
    assert_matches!(follower.mode, ReplicationMode::Replicate);
    assert_eq!(follower.last_contact, later.now);

    _ = follower.next_message(&leader_view(later.now + at.reply_timeout));
    assert_matches!(follower.mode, ReplicationMode::Probe, "the transfer has stopped");
}
