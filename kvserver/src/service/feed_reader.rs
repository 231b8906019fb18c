//! Reads one group's change feed, and passes its events to this node's blocked clients, subscribers and
//! client-side caches.
//!
//! The reader's position is a *cursor*: the log index up to which it has delivered events. It reads the feed of the
//! local replica while that replica is caught up. Otherwise it tries the leader, then any other replica, and finally
//! the lagging local replica. Because of the cursor, the events of each entry are delivered once and in order,
//! whichever replica they came from. While the node has no clients that need events, the reader is idle.
//!
//! If a replica becomes unreachable, the reader continues at another one from the same index, so no message is lost.
//! Subscribers miss messages only if all replicas have already discarded events after the cursor. While no replica
//! replies, the reader invalidates all client-side caches, and periodically wakes the blocked clients so that they
//! check their keys at the leader.
//!
//! A *catch-up* gets the group's read index from the leader, and delivers all events up to that index. Each `SUBSCRIBE`
//! starts one, and so does each `PING` of a subscriber or tracking client. Every reply from a replica contains all
//! events after the cursor, so concurrent calls would transfer the same events several times. Therefore only one
//! catch-up call to a remote replica is outstanding at a time. The next call serves all catch-ups that have begun
//! meanwhile.
//!
//! A long reply may take seconds on a slow link, and the cursor does not advance until it has arrived. Any other poll
//! would fetch the same events again, and slow the first copy down. So while the transport reports a transfer from a
//! replica that has an outstanding poll, that poll does not time out, and no other poll is sent to any remote replica.
//! A poll counts as outstanding until its call ends, even if the reader has switched to another replica meanwhile.
//! The transport stops reporting the transfer when no more bytes arrive, so a dead replica is still replaced.
//!
//! If the group has a newer ACL than this node, the reader delays pub/sub messages until this node has that ACL too. An
//! ACL change is acknowledged only when every group has applied it. So a message that is published after the change
//! never reaches a subscriber that has lost its permission.
//!
//! A node that serves a gateway withholds the messages that the gateway's user may not receive. The gateway's cursor
//! moves past withheld messages only if the gateway has the same ACL version that the node used. The gateway's own
//! permission check then disconnects every subscriber that would have missed a message.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{cmp, mem};

use oarlock_front_end::ExecuteError;
use oarlock_front_end::listeners::Listeners;
use oarlock_front_end::listeners::change_feed::{FEED_AGE_MAX, FeedBatch, HOLD};
use oarlock_front_end::mistake::NodeMistake;
use oarlock_keyspace::Change;
use oarlock_raft::{EntryId, Index, PeerId};
use oarlock_rpc::End;
use parking_lot::Mutex;

use crate::service::feed_poll::FeedPoll;
use crate::service::freshness::{Freshness, Stopwatch};
use crate::service::leader_cache::LeaderCache;
use crate::service::node::{Node, Route};
use crate::service::requester::Requester;

/// A poll that has had no reply for this long is sent to the next replica.
const POLL_TIMEOUT: Duration = HOLD.saturating_mul(3);

/// The callback of a catch-up. It receives the read index up to which all events have been delivered, and must not
/// block.
pub(super) type CatchUpCallback = Box<dyn FnOnce(Result<EntryId, ExecuteError>) + Send>;

/// The replica whose change feed is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    /// The local replica, while it is current. Its applier wakes blocked clients directly.
    Own,
    Replica(PeerId),
    /// The local replica, while it lags behind the leader. Its feed will eventually contain every event. But a reply
    /// from it does not prove that the reader is up to date.
    Late,
}

/// The outcome of handling a poll's reply, which decides when the next poll is sent.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PollOutcome {
    /// All events that the replica had applied were delivered.
    All,
    /// More events may remain. The next poll can be sent at once, possibly to another replica.
    Part,
    /// Nothing more can be done now, because delivery waits for a newer ACL or a newer poll has replaced this one. No
    /// new poll is sent immediately; the periodic [`FeedReader::maintain`] sends one if necessary.
    Nothing,
}

/// The read index and the callback of each catch-up request.
type Callers = Vec<(EntryId, CatchUpCallback)>;

/// The catch-up requests that share one poll.
struct CatchUp {
    callers: Callers,
    /// The replicas that have already failed to serve this catch-up.
    failed: BTreeSet<Source>,
}

impl CatchUp {
    fn last_entry(&self) -> Option<EntryId> {
        self.callers.iter().map(|(entry, _)| *entry).max_by_key(|entry| entry.index)
    }

    fn end(self, result: &Result<(), ExecuteError>) {
        for (entry, done) in self.callers {
            done(result.clone().map(|()| entry));
        }
    }
}

/// An attempt to read the final events of a group that was removed. Dropping it closes the reader. Unless `end` has
/// reported success, the listeners are told that they missed events.
pub(super) struct Drain(Arc<FeedReader>);

impl Drain {
    pub(super) fn end(self, has_all_events: bool) {
        self.0.state.lock().is_closed |= has_all_events;
    }
}

impl Drop for Drain {
    fn drop(&mut self) {
        self.0.close();
    }
}

pub(super) struct FeedReader {
    leader_cache: Arc<LeaderCache>,
    listeners: Arc<Listeners>,
    /// How long the reader waits for a reply from any replica, or for this node's ACL to catch up, before it tells the
    /// listeners. At a node this is the request timeout, but at least `POLL_TIMEOUT`. At a gateway it is
    /// `POLL_TIMEOUT`.
    wait_max: Duration,
    /// Whether subscribers are disconnected while a replica may still have their messages, for example after a minute
    /// without a reply. It is false at a gateway, whose clients have no other address to try.
    disconnects_subscribers: bool,
    /// The listeners are called under this lock, so that they get the entries in order.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// `None` while the node has no listeners.
    reading: Option<Reading>,
    /// The total number of blocking commands that had started on this node at the last [`FeedReader::maintain`]. If the
    /// total has changed, the node had blocked clients, even if they came and went between two checks.
    waits: u64,
    /// The replica and the send time of each remote long poll whose call has not ended.
    ///
    /// `Reading::poll` is not enough to tell whether a reply may be arriving, because it holds only the latest poll. On
    /// a slow link, the local replica alternates between current and lagging, and each switch replaces that poll.
    remote_long_polls: Vec<(Source, Instant)>,
    /// The remote replicas that have an outstanding catch-up poll.
    catch_up_polls: BTreeSet<Source>,
    /// The catch-ups that wait for the reply to an outstanding poll. Those for which the same replicas have failed
    /// will share a poll.
    queued_catch_ups: BTreeMap<BTreeSet<Source>, Callers>,
    /// Whether the group was removed, so that only its final events remain to be read.
    is_draining: bool,
    is_closed: bool,
}

struct Reading {
    /// When the node last had listeners.
    used_at: Instant,
    /// The events of all entries up to this index have been delivered. `None` before the first batch.
    cursor: Option<Index>,
    /// The replica that has the latest outstanding long poll, and when the poll was sent.
    poll: Option<(Source, Instant)>,
    search: Search,
    /// Whether the last batch came from another source than [`Source::Own`].
    is_distant: bool,
    /// Measures how long no replica has been known to be up to date.
    silence: Stopwatch,
    /// `Some` while pub/sub messages are delayed because this node's ACL is older than the group's. The stopwatch
    /// measures how long they have been delayed.
    withholding: Option<Stopwatch>,
}

/// The replicas that were polled without success since the last batch.
#[derive(Default)]
struct Search {
    asked: BTreeSet<Source>,
    /// The replicas that have replied that they lack events after the cursor, and the index at which each one's feed
    /// ends. The cursor skips to the highest of these if no replica has the missing events.
    short_feeds: BTreeMap<Source, Index>,
    /// When the first of those replicas was polled. The wait for the others counts from then. It must not count from
    /// the last batch, because replicas keep their events for as long as they have no leader.
    short_since: Option<Instant>,
}

impl State {
    /// Records that the node has listeners, and starts reading if necessary.
    fn note_use(&mut self, now: Instant) {
        let reading = self.reading.get_or_insert_with(|| Reading {
            used_at: now,
            cursor: None,
            poll: None,
            search: Search::default(),
            is_distant: false,
            silence: Stopwatch::default(),
            withholding: None,
        });
        reading.used_at = now;
    }

    fn open_reading(&mut self) -> Option<&mut Reading> {
        self.reading.as_mut().filter(|_| !self.is_closed)
    }

    fn replicas_with_short_feeds(&self) -> BTreeSet<Source> {
        self.reading.iter().flat_map(|it| it.search.short_feeds.keys().copied()).collect()
    }

    /// Whether the reply to an outstanding poll may be arriving from one of the `transferring` replicas.
    fn is_receiving(&self, transferring: &[Source]) -> bool {
        let long_polls = self.remote_long_polls.iter().map(|(source, _)| source);
        long_polls.chain(&self.catch_up_polls).any(|source| transferring.contains(source))
    }

    fn forget_long_poll(&mut self, poll: (Source, Instant)) {
        self.remote_long_polls.retain(|it| *it != poll);
    }

    fn queue(&mut self, CatchUp { callers, failed }: CatchUp) {
        self.queued_catch_ups.entry(failed).or_default().extend(callers);
    }
}

impl FeedReader {
    /// Creates a reader. A node passes its `request_timeout`, which limits how long client-side caches can stay stale
    /// during an outage. A gateway passes `None`, because its request timeout can be configured to be far too long for
    /// that purpose.
    pub(super) fn new(
        leader_cache: Arc<LeaderCache>,
        listeners: Arc<Listeners>,
        request_timeout: Option<Duration>,
    ) -> Arc<Self> {
        let wait_max = request_timeout.unwrap_or_default().max(POLL_TIMEOUT);
        let disconnects_subscribers = request_timeout.is_some();
        Arc::new(Self {
            leader_cache,
            listeners,
            wait_max,
            disconnects_subscribers,
            state: Mutex::default(),
        })
    }

    /// The periodic check: starts or stops reading, switches to another replica if necessary, and handles outages. Call
    /// it several times per second.
    pub(super) fn maintain(self: &Arc<Self>, now: Instant) {
        let own = self.own_member();
        let is_own_complete = own.is_some_and(|node| node.replicated.raft().hears_leader());
        self.resume_catch_ups();
        let transferring = self.transferring_replicas();

        let mut state = self.state.lock();
        let waits = self.listeners.waits();
        if mem::replace(&mut state.waits, waits) != waits || self.listeners.is_in_use() {
            state.note_use(now);
        }
        // Stop reading only when there has been no listener for `FEED_AGE_MAX`, the time for which a feed retains events.
        // Listeners often return soon: a queue worker, for example, is not a blocked client while it processes a job.
        state.reading.take_if(|reading| reading.used_at + FEED_AGE_MAX <= now);
        let Some(reading) = state.open_reading() else { return };

        if is_own_complete {
            reading.silence = Stopwatch::default();
        }
        self.handle_outage(&mut reading.silence, now);
        if let Some(withholding) = &mut reading.withholding {
            withholding.advance(now);
        }
        if let Some((source, _)) = reading
            .poll
            .take_if(|(source, at)| *at + POLL_TIMEOUT <= now && !transferring.contains(source))
        {
            reading.search.asked.insert(source);
        }
        drop(state);
        self.follow(now);
    }

    /// The remote replicas on whose connections a long message is in transfer.
    fn transferring_replicas(&self) -> Vec<Source> {
        self.remote_replicas(End::is_transferring)
    }

    fn remote_replicas(&self, is_wanted: fn(&(dyn End + 'static)) -> bool) -> Vec<Source> {
        let mut replicas = self.leader_cache.replicas();
        replicas.retain(|(_, route)| matches!(route, Route::Peer(end) if is_wanted(&**end)));
        replicas.into_iter().map(|(id, _)| Source::Replica(id)).collect()
    }

    fn handle_outage(&self, silence: &mut Stopwatch, now: Instant) {
        let before = silence.elapsed();
        let after = silence.advance(now);
        let completes = |period: Duration| {
            before.as_millis() / period.as_millis() < after.as_millis() / period.as_millis()
        };

        if after >= self.wait_max {
            self.listeners.caches.invalidate_all();
        }
        if completes(self.wait_max) {
            self.listeners.wake_all();
        }
        if completes(FEED_AGE_MAX) && self.disconnects_subscribers {
            self.listeners
                .on_gap("no replica of one of the groups has answered this node for a minute");
        }
    }

    /// Marks the reader as in use if the node has subscribers or client-side caches. `maintain` normally does that, but
    /// it may never have been called. Without the mark, `begin_drain` would close the reader without delivering the
    /// group's final events.
    pub(super) fn count_subscribers(&self) {
        if self.listeners.feeds.are_open() || self.listeners.caches.are_in_use() {
            self.state.lock().note_use(Instant::now());
        }
    }

    /// Starts reading the final events of a removed group. Returns `None` if the reader is already closed, or is closed
    /// now because no listener was using it.
    pub(super) fn begin_drain(self: &Arc<Self>) -> Option<Drain> {
        let mut state = self.state.lock();
        state.is_closed |= state.reading.is_none();
        state.is_draining = true;
        (!state.is_closed).then(|| Drain(Arc::clone(self)))
    }

    /// Stops delivering events. If a drain was started and has not succeeded, the listeners are told that they have
    /// missed events.
    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        if !mem::replace(&mut state.is_closed, true) && state.is_draining {
            self.listeners.on_missed_events(
                "this node did not receive the final events of a group that was removed",
            );
        }
    }

    /// Calls `done` once the listeners have received the events of every write that the group acknowledged before this
    /// call.
    pub(super) fn catch_up_with(self: &Arc<Self>, requester: &Requester, done: CatchUpCallback) {
        let reader = Arc::clone(self);
        requester.attempts.ask_read_index(move |entry| match entry {
            Ok(entry) => {
                let failed = {
                    let mut state = reader.state.lock();
                    state.note_use(Instant::now());
                    state.replicas_with_short_feeds()
                };
                reader.read_through(CatchUp { callers: vec![(entry, done)], failed });
            }
            Err(error) => done(Err(error)),
        });
    }

    /// Polls one replica after another, until the events up to the callers' highest read index are delivered or all
    /// replicas have failed.
    fn read_through(self: &Arc<Self>, catch_up: CatchUp) {
        let Some(entry) = catch_up.last_entry() else { return };
        let Some(poll) = self.build_poll(Some(entry)) else { return catch_up.end(&Ok(())) };
        let Some((source, route)) = self.next_source(&catch_up.failed, false) else {
            // No replica could serve the catch-up, so it fails. Restart the regular long poll, which finds out whether
            // events were lost.
            self.follow(Instant::now());
            let reason = "no replica of one of the groups has its latest news".to_owned();
            return catch_up.end(&Err(ExecuteError::NoLeader { reason }));
        };

        // Polls of the local replica are never queued. They copy no events, so there is little to save. The local
        // replica may also drop a poll without calling back, which would leave the queued callers waiting.
        if matches!(route, Route::Peer(_)) {
            let transferring = self.transferring_replicas();
            let mut state = self.state.lock();
            if state.is_receiving(&transferring) || !state.catch_up_polls.insert(source) {
                return state.queue(catch_up);
            }
        }

        let reader = Arc::downgrade(self);
        ask(poll, source, &route, move |batch| match reader.upgrade() {
            Some(reader) => reader.on_catch_up_answer(source, poll, batch.as_ref(), catch_up),
            None => catch_up.end(&Err(ExecuteError::Stopped)),
        });
    }

    fn on_catch_up_answer(
        self: &Arc<Self>,
        source: Source,
        poll: FeedPoll,
        batch: Option<&FeedBatch>,
        mut catch_up: CatchUp,
    ) {
        // Advance the cursor first, so that the next poll does not fetch the same events again.
        let outcome = batch.and_then(|it| self.take(source, poll, it).ok());
        self.state.lock().catch_up_polls.remove(&source);
        match outcome {
            Some(PollOutcome::All) => catch_up.end(&Ok(())),
            Some(PollOutcome::Nothing) => catch_up.end(&Err(ExecuteError::Busy)),
            Some(PollOutcome::Part) => self.state.lock().queue(catch_up),
            None => {
                catch_up.failed.insert(source);
                self.state.lock().queue(catch_up);
            }
        }
        self.resume_catch_ups();
        if outcome == Some(PollOutcome::All) {
            self.follow(Instant::now());
        }
    }

    /// Sends the polls of the queued catch-ups, or queues them again. This must precede the next long poll, which would
    /// otherwise keep them waiting for as long as transfers continue.
    fn resume_catch_ups(self: &Arc<Self>) {
        let queued = mem::take(&mut self.state.lock().queued_catch_ups);
        // In reverse order, so that new catch-ups cannot starve those for which a replica has failed.
        for (failed, callers) in queued.into_iter().rev() {
            self.read_through(CatchUp { callers, failed });
        }
    }

    /// Builds the poll for the events after the cursor. Returns `None` if the reader is idle or closed.
    fn build_poll(&self, through: Option<EntryId>) -> Option<FeedPoll> {
        let mut state = self.state.lock();
        let reading = state.open_reading()?;

        // A client catches up with all groups before it subscribes, which gives each group a cursor. So if a subscriber
        // exists but this group has no cursor, the group was added after the subscription. Its feed must then be read
        // from the beginning.
        reading.cursor = reading.cursor.or(self.listeners.feeds.are_open().then_some(0));
        let wants_changes = self.listeners.caches.are_in_use();
        Some(FeedPoll { after: reading.cursor, through, wants_changes })
    }

    fn own_member(&self) -> Option<Arc<Node>> {
        let is_current = |node: &Arc<Node>| {
            node.freshness.get().is_current() || NodeMistake::BlockedClientsStayBlind.is_made()
        };
        self.leader_cache.healthy_member().filter(is_current)
    }

    /// Chooses the best replica that is not in `asked`: the local one if it is current, then the leader, then any
    /// other, and finally the local one if it lags.
    ///
    /// `lacks_users` is true while delivery waits for this node to get the group's newer ACL. The lagging local replica
    /// then comes before the remote ones, because it may return events from before the ACL change, which can be
    /// delivered now.
    fn next_source(&self, asked: &BTreeSet<Source>, lacks_users: bool) -> Option<(Source, Route)> {
        if let Some(node) = self.own_member().filter(|_| !asked.contains(&Source::Own)) {
            return Some((Source::Own, Route::Here(node)));
        }
        let is_late = |node: &Arc<Node>| node.freshness.get() == Freshness::Late;
        let late = self.leader_cache.healthy_member().filter(is_late);
        let late = late.filter(|_| !asked.contains(&Source::Late));
        let late = late.map(|node| (Source::Late, Route::Here(node)));

        let ((_, leader), _) = self.leader_cache.route();
        let mut replicas = self.leader_cache.replicas();
        replicas.retain(|(id, _)| !asked.contains(&Source::Replica(*id)));
        let replica = replicas.into_iter().min_by_key(|(id, _)| Some(*id) != leader);
        let replica = replica.map(|(id, route)| (Source::Replica(id), route));
        if lacks_users { late.or(replica) } else { replica.or(late) }
    }

    /// Sends the next long poll, unless one is already outstanding at the best replica, or a long reply may be arriving.
    fn follow(self: &Arc<Self>, mut now: Instant) {
        while self.ask_next(now) {
            now = Instant::now();
        }
    }

    /// Sends one long poll if necessary. Returns true if it completed synchronously and the caller must send the next
    /// one.
    fn ask_next(self: &Arc<Self>, now: Instant) -> bool {
        let search_of = |it: &mut Reading| (it.search.asked.clone(), it.withholding.is_some());
        let Some((asked, lacks_users)) = self.state.lock().open_reading().map(search_of) else {
            return false;
        };
        let next = self.next_source(&asked, lacks_users);
        let is_remote = matches!(next, Some((_, Route::Peer(_))));
        let transferring = if is_remote { self.transferring_replicas() } else { Vec::new() };
        let connected =
            if next.is_none() { self.remote_replicas(End::is_connected) } else { Vec::new() };

        let mut state = self.state.lock();
        if state.is_receiving(&transferring) {
            return false;
        }
        let Some(reading) = state.open_reading() else { return false };
        let Some((source, route)) = next else {
            self.end_search(reading, &connected, now);
            return false;
        };
        if reading.poll.is_some_and(|(asked, _)| asked == source) {
            return false;
        }
        reading.poll = Some((source, now));
        if is_remote {
            state.remote_long_polls.push((source, now));
        }
        drop(state);

        let Some(poll) = self.build_poll(None) else {
            self.state.lock().forget_long_poll((source, now));
            return false;
        };
        let reader = Arc::downgrade(self);
        // The callback may run before `ask` returns, or later on another thread. The flag lets whichever finishes last,
        // this function or the callback, trigger the next poll. A series of immediate replies therefore becomes a loop
        // in `follow` instead of a recursion.
        let one_has_ended = Arc::new(AtomicBool::new(false));
        let call_has_ended = Arc::clone(&one_has_ended);
        ask(poll, source, &route, move |batch| {
            let Some(reader) = reader.upgrade() else { return };
            let outcome = reader.on_answer((source, now), poll, batch.as_ref());
            if is_remote {
                reader.state.lock().forget_long_poll((source, now));
                reader.resume_catch_ups();
            }
            if outcome != PollOutcome::Nothing && call_has_ended.swap(true, Ordering::AcqRel) {
                reader.follow(Instant::now());
            }
        });
        one_has_ended.swap(true, Ordering::AcqRel)
    }

    /// Handles the reply to a long poll. The poll may have been replaced by a newer one meanwhile. In that case, events
    /// from a remote replica are still delivered, but events from the local replica are ignored.
    fn on_answer(
        &self,
        asked: (Source, Instant),
        poll: FeedPoll,
        batch: Option<&FeedBatch>,
    ) -> PollOutcome {
        let (source, sent_at) = asked;
        // The reader may have switched away from the local replica because it is in quarantine, so its events cannot be
        // trusted.
        let is_open = || self.state.lock().open_reading().is_some_and(|it| it.poll == Some(asked));
        if matches!(source, Source::Own | Source::Late) && !is_open() {
            return PollOutcome::Nothing;
        }

        let outcome = batch.map(|it| self.take(source, poll, it));
        let is_latest = |reading: &mut Reading| reading.poll.take_if(|it| *it == asked).is_some();
        if !self.state.lock().open_reading().is_some_and(is_latest) {
            return PollOutcome::Nothing;
        }

        let short_feed_end = match outcome {
            Some(Ok(outcome)) => return outcome,
            Some(Err(end)) => Some(end),
            None => None,
        };
        if let Some(reading) = self.state.lock().open_reading() {
            reading.search.asked.insert(source);
            if let Some(end) = short_feed_end.filter(|end| Some(*end) > reading.cursor) {
                reading.search.short_feeds.insert(source, end);
                reading.search.short_since.get_or_insert(sent_at);
            }
        }
        PollOutcome::Part
    }

    /// Called when every replica has been polled without success. If some replica has replied, but had already
    /// discarded the events right after the cursor, those events are lost. The cursor then skips to the end of that
    /// replica's feed, and the listeners are told that they have missed events.
    ///
    /// A `connected` replica may still have the events unless it has replied that it lacks them. If it is silent, its
    /// link may be congested. If it refuses the poll, it may only be busy with a slow command; a refusal does not say
    /// why. A gateway with subscribers therefore searches again, until that replica must have discarded the events too.
    /// A node does not wait, because its subscribers can move to another node. Other listeners lose nothing by a gap.
    fn end_search(&self, reading: &mut Reading, connected: &[Source], now: Instant) {
        let Search { asked, short_feeds, short_since } = &mut reading.search;
        let may_find_events = connected.iter().any(|replica| !short_feeds.contains_key(replica))
            && short_since.is_some_and(|since| now < since + FEED_AGE_MAX);
        if may_find_events && !self.disconnects_subscribers && self.listeners.feeds.are_open() {
            // Do not poll the replicas with short feeds again. Their replies will not change, and may be expensive: a
            // replica finds out that a message is too large for this gateway by encoding it.
            *asked = short_feeds.keys().copied().collect();
            return;
        }

        let short_feed_end = mem::take(&mut reading.search).short_feeds.into_values().max();
        if short_feed_end > reading.cursor {
            reading.cursor = short_feed_end;
            self.listeners
                .on_missed_events("this node has fallen behind the change feed of one of the groups, and no reachable replica has \
                     the missed events");
        }
    }

    /// Delivers the events in `batch`, the reply of `source` to `poll`, and advances the cursor.
    ///
    /// An error means that another replica should be tried. Its value is the index at which to continue if no replica
    /// does better. If this replica has already discarded events after the cursor, that is the end of its feed. If the
    /// replying node has used an outdated ACL to withhold messages, it is the unchanged cursor.
    fn take(
        &self,
        source: Source,
        poll: FeedPoll,
        batch: &FeedBatch,
    ) -> Result<PollOutcome, Index> {
        let mut state = self.state.lock();
        let Some(reading) = state.open_reading() else { return Ok(PollOutcome::All) };
        let is_distant = source != Source::Own;

        match reading.cursor {
            None => {
                self.listeners.caches.invalidate_all();
                if is_distant {
                    self.listeners.wake_all();
                }
            }
            Some(cursor) if batch.after <= cursor => {
                let new_events = || batch.events.iter().filter(move |events| events.index > cursor);
                let has_messages = new_events().any(|events| !events.messages.is_empty());
                let users = self.listeners.compare_users_with(batch.settings_changes);
                let lacks_users = has_messages && users == Some(cmp::Ordering::Less);

                // Wake the blocked clients if the events come from a remote or lagging replica; a current local replica
                // wakes them itself. Also do so for the first batch after the switch back to the local replica, which
                // has not woken them for the entries that it applied while it was behind.
                //
                // Waking need not wait for a newer ACL, because the state machine checks the permissions of each
                // attempt.
                if is_distant || reading.is_distant {
                    new_events().for_each(|events| self.listeners.on_remote_writes(events));
                }

                // The replying node has withheld messages, but its ACL is older than ours. The user may have regained
                // the permission since then, so accepting this reply could silently lose messages.
                if batch.withholds_messages() && users == Some(cmp::Ordering::Greater) {
                    return Err(cursor);
                }
                if !lacks_users {
                    reading.withholding.take_if(|_| batch.through > cursor);
                } else if reading.withholding.get_or_insert_default().elapsed() < self.wait_max {
                    // The cursor does not advance while delivery waits for the ACL. If this batch was truncated, the
                    // reader therefore does not see the writes after it. So wake all blocked clients, and let them
                    // check their keys themselves.
                    if is_distant && batch.is_cut_short {
                        self.listeners.wake_all();
                    }
                    return Ok(PollOutcome::Nothing);
                } else {
                    self.listeners
                        .on_gap("this node has not yet applied a change of users or settings that one of the groups has applied");
                }

                for events in new_events() {
                    // This entry wrote too many keys to list them.
                    if !events.has_flushed && matches!(events.changes(), [Change::Everything]) {
                        self.listeners.caches.invalidate_all();
                    }
                    self.listeners.caches.on_changes(events.changes());
                    if !lacks_users {
                        self.listeners.on_messages(&events.messages);
                    }
                }
                if cursor < batch.changes_after {
                    self.listeners.caches.invalidate_all();
                }
            }
            Some(_) if poll.after.is_none() => return Ok(PollOutcome::Part),
            Some(_) => return Err(batch.through),
        }

        reading.cursor = reading.cursor.max(Some(batch.through));
        reading.is_distant = is_distant;
        reading.search = Search::default();
        if matches!(source, Source::Replica(_)) {
            reading.silence = Stopwatch::default();
        }
        Ok(if batch.is_cut_short { PollOutcome::Part } else { PollOutcome::All })
    }
}

/// Sends `poll` to `source`. The local replica is read without the health check of `FeedPoll::ask_if_healthy`, because
/// the reader has already chosen it. That check fails while there is no leader, so skipping it lets a local poll stay
/// open during an election.
fn ask(
    poll: FeedPoll,
    source: Source,
    route: &Route,
    done: impl FnOnce(Option<FeedBatch>) + Send + 'static,
) {
    match (source, route) {
        (Source::Own | Source::Late, Route::Here(node)) => poll.read(node, None, done),
        _ => poll.ask(route, done),
    }
}

#[cfg(test)]
mod tests;
