//! Tests when the reader concludes that no replica has the events after its cursor.

use std::sync::mpsc::channel;

use oarlock_front_end::listeners::feeds::Broadcast;
use oarlock_keyspace::Level;
use oarlock_rpc::{Completion, Method};

use super::*;
use crate::service::leader_cache::{Followers, LeaderHint};

#[derive(Clone, Copy, Debug)]
enum Replica {
    /// Its feed begins after the reader's cursor, as after the installation of a snapshot.
    WithoutEvents,
    /// It is connected, but its replies do not arrive.
    Congested,
    /// It is connected, and refuses each poll at once, as in quarantine.
    Refusing,
    Down,
}

impl End for Replica {
    fn start(&self, _: Method, _: Vec<u8>, done: Completion) {
        if matches!(self, Self::Congested) {
            // Dropping the completion would fail the call.
            return mem::forget(done);
        }
        let batch = matches!(self, Self::WithoutEvents).then_some(FeedBatch {
            after: 9,
            through: 9,
            events: Vec::new(),
            is_cut_short: false,
            changes_after: 9,
            settings_changes: 0,
        });
        done.complete(batch.map(|it| it.encode(Level::THREE).unwrap()));
    }

    fn is_connected(&self) -> bool {
        !matches!(self, Self::Down)
    }
}

/// The whole seconds until a subscriber is disconnected, if one replica lacks its events and the `other` is as given.
fn seconds_until_gap(other: Replica, request_timeout: Option<Duration>) -> u64 {
    let end_to = move |id: PeerId| {
        Some(Arc::new(if id == PeerId(1) { Replica::WithoutEvents } else { other }) as Arc<dyn End>)
    };
    let leader_cache = LeaderCache::new(1, Box::new(end_to), Followers::Forward);
    leader_cache.hear(LeaderHint { replicas: vec![PeerId(1), PeerId(2)], ..LeaderHint::default() });

    let listeners = Arc::<Listeners>::default();
    let (sender, gaps) = channel();
    let _feed = listeners.feeds.open(0, move |it| _ = sender.send(matches!(it, Broadcast::Gap(_))));
    let reader = FeedReader::new(Arc::new(leader_cache), Arc::clone(&listeners), request_timeout);

    let began = Instant::now();
    let has_gap_at = |time: &Duration| {
        reader.maintain(began + *time);
        gaps.try_recv() == Ok(true)
    };
    let mut times = (0..2000).map(|nth| Duration::from_millis(100 * nth));
    times.find(has_gap_at).expect("the subscriber is never told").as_secs()
}

#[test]
fn a_gateway_waits_for_a_connected_replica_as_long_as_it_may_have_the_events() {
    assert_eq!(seconds_until_gap(Replica::Congested, None), AGE_MAX.as_secs());
}

#[test]
fn a_gateway_reports_a_gap_at_once_if_no_replica_can_provide_the_events() {
    for other in [Replica::WithoutEvents, Replica::Refusing, Replica::Down] {
        assert_eq!(seconds_until_gap(other, None), 0, "{other:?}");
    }
}

#[test]
fn a_node_does_not_keep_its_subscribers_waiting_for_a_congested_replica() {
    let seconds = seconds_until_gap(Replica::Congested, Some(Duration::from_secs(2)));
    assert_eq!(seconds, POLL_TIMEOUT.as_secs());
}
