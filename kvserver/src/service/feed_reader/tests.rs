//! Tests when the reader concludes that no replica has the events after its cursor.

use std::sync::atomic::AtomicUsize;
use std::sync::mpsc::channel;
use std::thread;

use oarlock_front_end::listeners::feeds::Broadcast;
use oarlock_rpc::{Completion, Method};

use super::*;
use crate::service::leader_cache::{Followers, LeaderHint};

/// When the transport fails a call that gets no reply.
const CALL_TIMEOUT: Duration = Duration::from_secs(7);

#[derive(Clone, Copy, Debug)]
enum Replica {
    /// Its feed begins after the reader's cursor, as after the installation of a snapshot.
    WithoutEvents,
    /// It is connected, but its replies do not arrive.
    Congested,
    /// Its connection is busy with long messages, so the reader keeps each poll open until the transport fails it.
    Transferring,
    /// It is connected, and refuses each poll at once.
    Refusing,
    /// It has the events, but refuses each poll until the given time, because it lags behind the leader.
    LaggingUntil(Instant),
    Down,
}

impl End for Replica {
    fn start(&self, _: Method, poll: Vec<u8>, done: Completion) {
        let has_no_new_events = FeedPoll::decode(&poll).unwrap().after == Some(9);
        if has_no_new_events || matches!(self, Self::Congested | Self::Transferring) {
            thread::spawn(move || {
                thread::sleep(CALL_TIMEOUT);
                done.complete(None);
            });
            return;
        }
        let feed_start = match *self {
            Self::WithoutEvents => Some(9),
            Self::LaggingUntil(end) if end <= Instant::now() => Some(0),
            _ => None,
        };
        let batch = feed_start.map(|after| FeedBatch {
            after,
            through: 9,
            events: Vec::new(),
            is_cut_short: false,
            changes_after: 9,
            settings_changes: 0,
        });
        done.complete(batch.map(|it| it.encode().unwrap()));
    }

    fn is_transferring(&self) -> bool {
        matches!(self, Self::Transferring)
    }

    fn is_connected(&self) -> bool {
        !matches!(self, Self::Down)
    }
}

/// A replica that is down until `back_at`, and then lacks the events.
struct Restarted {
    back_at: Instant,
    polls: AtomicUsize,
}

impl Restarted {
    fn after(downtime: Duration) -> Arc<Self> {
        Arc::new(Self { back_at: Instant::now() + downtime, polls: AtomicUsize::new(0) })
    }
}

impl End for Restarted {
    fn start(&self, method: Method, poll: Vec<u8>, done: Completion) {
        self.polls.fetch_add(1, Ordering::SeqCst);
        let state = if self.is_connected() { Replica::WithoutEvents } else { Replica::Down };
        state.start(method, poll, done);
    }

    fn is_connected(&self) -> bool {
        self.back_at <= Instant::now()
    }
}

/// A reader of two replicas, of which one lacks the events after the reader's cursor and the `other` is as given.
fn reader_with(other: Replica, request_timeout: Option<Duration>) -> Arc<FeedReader> {
    reader_for(Arc::new(Replica::WithoutEvents), other, request_timeout)
}

fn reader_for(
    first: Arc<dyn End>,
    other: Replica,
    request_timeout: Option<Duration>,
) -> Arc<FeedReader> {
    let end_to =
        move |id: PeerId| Some(if id == PeerId(1) { Arc::clone(&first) } else { Arc::new(other) });
    let leader_cache = LeaderCache::new(1, Box::new(end_to), Followers::Forward);
    leader_cache.hear(LeaderHint { replicas: vec![PeerId(1), PeerId(2)], ..LeaderHint::default() });
    FeedReader::new(Arc::new(leader_cache), Arc::default(), request_timeout)
}

/// Runs the reader's periodic check until `condition` holds, and returns the whole seconds that this took.
fn seconds_until(reader: &Arc<FeedReader>, condition: impl Fn() -> bool) -> u64 {
    let began = Instant::now();
    loop {
        reader.maintain(Instant::now());
        if condition() {
            return began.elapsed().as_secs();
        }
        assert!(began.elapsed() < FEED_AGE_MAX * 2, "the reader never skips the missed events");
        thread::sleep(Duration::from_millis(100));
    }
}

fn has_passed_the_events(reader: &FeedReader) -> bool {
    reader.state.lock().open_reading().is_some_and(|it| it.cursor == Some(9))
}

/// Runs a reader with one subscriber until its cursor has passed the events. Returns the whole seconds that this took,
/// and whether the subscriber was disconnected.
fn run_with_subscriber(reader: &Arc<FeedReader>) -> (u64, bool) {
    let (sender, gaps) = channel();
    let on_broadcast = move |it: &Broadcast| _ = sender.send(matches!(it, Broadcast::Gap(_)));
    let _feed = reader.listeners.feeds.open(0, on_broadcast);
    let seconds = seconds_until(reader, || has_passed_the_events(reader));
    (seconds, gaps.try_iter().any(|is_gap| is_gap))
}

/// The whole seconds until a subscriber is disconnected.
fn seconds_until_gap(other: Replica, request_timeout: Option<Duration>) -> u64 {
    let (seconds, is_disconnected) = run_with_subscriber(&reader_with(other, request_timeout));
    assert!(is_disconnected, "{other:?}: the reader has skipped events silently");
    seconds
}

#[virtual_time::test]
fn a_gateway_keeps_its_subscribers_until_a_lagging_replica_provides_the_events() {
    let lagging = Replica::LaggingUntil(Instant::now() + Duration::from_secs(10));
    assert_eq!(run_with_subscriber(&reader_with(lagging, None)), (10, false));
}

#[virtual_time::test]
fn a_long_outage_does_not_shorten_the_wait_for_a_lagging_replica() {
    let lagging = Replica::LaggingUntil(Instant::now() + Duration::from_secs(75));
    let reader = reader_for(Restarted::after(Duration::from_secs(70)), lagging, None);
    assert_eq!(run_with_subscriber(&reader), (75, false));
}

#[virtual_time::test]
fn a_replica_that_lacks_the_events_is_not_polled_again_during_the_wait() {
    let restarted = Restarted::after(Duration::ZERO);
    let reader = reader_for(Arc::clone(&restarted) as Arc<dyn End>, Replica::Refusing, None);
    assert_eq!(run_with_subscriber(&reader), (FEED_AGE_MAX.as_secs(), true));
    assert_eq!(restarted.polls.load(Ordering::SeqCst), 1);
}

#[virtual_time::test]
fn a_gateway_waits_for_a_connected_replica_as_long_as_it_may_have_the_events() {
    let expected = FEED_AGE_MAX.as_secs()..=(FEED_AGE_MAX + CALL_TIMEOUT).as_secs();
    for other in [Replica::Congested, Replica::Transferring, Replica::Refusing] {
        let seconds = seconds_until_gap(other, None);
        assert!(expected.contains(&seconds), "{other:?}: {seconds} s");
    }
}

#[virtual_time::test]
fn a_gateway_reports_a_gap_at_once_if_no_replica_can_provide_the_events() {
    for other in [Replica::WithoutEvents, Replica::Down] {
        assert_eq!(seconds_until_gap(other, None), 0, "{other:?}");
    }
}

#[virtual_time::test]
fn a_node_does_not_keep_its_subscribers_waiting_for_a_congested_replica() {
    let seconds = seconds_until_gap(Replica::Congested, Some(Duration::from_secs(2)));
    assert_eq!(seconds, POLL_TIMEOUT.as_secs());
}

#[virtual_time::test]
fn a_gateway_without_subscribers_does_not_wait_for_a_congested_replica() {
    let reader = reader_with(Replica::Congested, None);
    // The reader has started earlier for a blocked client, and has a cursor.
    reader.state.lock().note_use(Instant::now());
    reader.state.lock().open_reading().unwrap().cursor = Some(0);

    let seconds = seconds_until(&reader, || has_passed_the_events(&reader));
    assert_eq!(seconds, POLL_TIMEOUT.as_secs());
}
