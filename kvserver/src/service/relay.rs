//! Reads one group's change feed (*journal*), and passes its events to this node's blocked clients, subscribers and
//! client-side caches.
//!
//! The reader (*relay*) keeps only a *cursor*: the log index up to which it has passed events on. It reads the feed of
//! this node's replica while that is current. Otherwise it tries the leader, then any other replica, and finally its
//! own lagging replica. So each entry is passed on once and in order, whichever replica it came from. While the node
//! has no such clients, the relay reads nothing.
//!
//! If a replica becomes unreachable, the relay continues at another one from the same index, so no message is lost.
//! Subscribers miss messages only if no replica's feed reaches back to the cursor. While no replica replies, no client
//! may rely on its cache, and blocked clients poll the leader.
//!
//! Each `SUBSCRIBE`, and each `PING` of a subscriber or tracking client, makes the relay *catch up* with the group's
//! read index. Every reply repeats all events after the cursor, so concurrent catch-ups share their calls to another
//! node: one call is outstanding at a time, and the next one serves all catch-ups that have begun meanwhile.
//!
//! The cursor also stops before messages whose group has a newer ACL than this node. A change of the ACL is
//! acknowledged only when every group has it, so no later message reaches a subscriber that has lost its permission.
//!
//! At a gateway, the cursor passes withheld messages only while the gateway has exactly the ACL version by which the
//! node withheld them. So every subscriber that misses one is disconnected when its permissions are checked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{cmp, mem};

use oarlock_front_end::ExecuteError;
use oarlock_front_end::listeners::Listeners;
use oarlock_front_end::listeners::journal::{AGE_MAX, HOLD, NewsBatch};
use oarlock_front_end::mistake::NodeMistake;
use oarlock_keyspace::Change;
use oarlock_raft::{EntryId, Index, PeerId};
use parking_lot::Mutex;

use crate::service::leader_cache::LeaderCache;
use crate::service::news::Question;
use crate::service::node::{Node, Route};
use crate::service::requester::Requester;
use crate::service::step::{Step, Stopwatch};

/// A question that has had no answer for this long goes to the next member.
const QUESTION_TIMEOUT: Duration = HOLD.saturating_mul(3);

/// Takes the read index up to which the listeners have the news. It must not block.
pub(super) type HasRead = Box<dyn FnOnce(Result<EntryId, ExecuteError>) + Send>;

/// Names the member whose journal is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    /// This node's member, because it is current. Its applier wakes the waiters itself.
    Own,
    Replica(PeerId),
    /// This node's member, although it is late. It will have all news, but tells nothing about the present.
    Late,
}

/// What has become of the answer to a question.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Taken {
    /// The listeners have all that the member had applied.
    All,
    /// The next question can go at once, perhaps to another member.
    Part,
    /// The next question waits for [`Relay::tend`].
    Nothing,
}

/// Callers that wait for the same question.
#[derive(Default)]
struct CatchUp {
    /// Each with its read index.
    callers: Vec<(EntryId, HasRead)>,
    /// The members that were asked in vain.
    failed: BTreeSet<Source>,
}

impl CatchUp {
    fn last_entry(&self) -> Option<EntryId> {
        self.callers.iter().map(|(entry, _)| *entry).max_by_key(|entry| entry.index)
    }

    fn merge(&mut self, other: Self) {
        self.callers.extend(other.callers);
        self.failed.extend(other.failed);
    }

    fn end(self, result: &Result<(), ExecuteError>) {
        for (entry, done) in self.callers {
            done(result.clone().map(|()| entry));
        }
    }
}

/// An attempt to get the last news of a group that has left. Its end closes the relay. If it is dropped
/// before its end, it has failed.
pub(super) struct Drain(Arc<Relay>);

impl Drain {
    pub(super) fn end(self, has_all_news: bool) {
        self.0.state.lock().is_closed |= has_all_news;
    }
}

impl Drop for Drain {
    fn drop(&mut self) {
        self.0.close();
    }
}

pub(super) struct Relay {
    leader_cache: Arc<LeaderCache>,
    listeners: Arc<Listeners>,
    /// How long clients wait for a leader, and so for news.
    patience: Duration,
    /// Whether subscribers leave after a minute of silence. Those of a gateway have nowhere else to go.
    sends_subscribers_away: bool,
    /// The listeners are called under this lock, so that they get the entries in order.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// `None` while the node has no listeners.
    reading: Option<Reading>,
    /// How many waits had begun at the last call of [`Relay::tend`].
    waits: u64,
    /// For each other node that has the question of a catch-up, the callers that wait to ask it next.
    next_catch_ups: BTreeMap<Source, CatchUp>,
    /// Whether the group has left.
    is_draining: bool,
    is_closed: bool,
}

struct Reading {
    /// When the node last had listeners.
    used_at: Instant,
    /// The listeners have the news of all entries up to this one. `None` before the first batch.
    cursor: Option<Index>,
    /// The question that waits for news, and when it was asked.
    question: Option<(Source, Instant)>,
    search: Search,
    /// Whether the last batch came from another source than [`Source::Own`].
    is_distant: bool,
    /// Runs while no member is known to have all news.
    silence: Stopwatch,
    /// Present while the cursor waits for this node's users.
    withholding: Option<Stopwatch>,
}

/// The members that were asked in vain since the last batch.
#[derive(Default)]
struct Search {
    asked: BTreeSet<Source>,
    /// Where the journal ends of one that has answered, but does not reach back to the cursor.
    short_journal_end: Option<Index>,
}

impl State {
    /// Begins to read, or goes on with it.
    fn note_use(&mut self, now: Instant) {
        let reading = self.reading.get_or_insert_with(|| Reading {
            used_at: now,
            cursor: None,
            question: None,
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
}

impl Relay {
    /// A gateway's relay has no `request_timeout`: however long its commands wait, no cache may be stale for as long.
    pub(super) fn new(
        leader_cache: Arc<LeaderCache>,
        listeners: Arc<Listeners>,
        request_timeout: Option<Duration>,
    ) -> Arc<Self> {
        let patience = request_timeout.unwrap_or_default().max(QUESTION_TIMEOUT);
        let sends_subscribers_away = request_timeout.is_some();
        Arc::new(Self {
            leader_cache,
            listeners,
            patience,
            sends_subscribers_away,
            state: Mutex::default(),
        })
    }

    /// Begins or ends reading, changes the source, and notices silence. Call it several times a second.
    pub(super) fn tend(self: &Arc<Self>, now: Instant) {
        let own = self.own_member();
        let is_own_complete = own.is_some_and(|node| node.replicated.raft().hears_leader());
        let may_give_up = !self.may_be_receiving_answer(now);

        let mut state = self.state.lock();
        let waits = self.listeners.waits();
        if mem::replace(&mut state.waits, waits) != waits || self.listeners.is_in_use() {
            state.note_use(now);
        }
        // A worker leaves with each job, so the relay goes on for as long as a journal would keep its place.
        state.reading.take_if(|reading| reading.used_at + AGE_MAX <= now);
        let Some(reading) = state.open_reading() else { return };

        if is_own_complete {
            reading.silence = Stopwatch::default();
        }
        self.mind_silence(&mut reading.silence, now);
        if let Some(withholding) = &mut reading.withholding {
            withholding.advance(now);
        }
        if let Some((source, _)) =
            reading.question.take_if(|(_, at)| may_give_up && *at + QUESTION_TIMEOUT <= now)
        {
            reading.search.asked.insert(source);
        }
        drop(state);
        self.follow(now);
    }

    /// Whether the open question is overdue, but bytes are moving on the link to its member. Asking again would only
    /// put another copy of a long answer on a slow link.
    fn may_be_receiving_answer(&self, now: Instant) -> bool {
        let question = self.state.lock().open_reading().and_then(|reading| reading.question);
        let Some((Source::Replica(asked), at)) = question else { return false };
        let is_transferring = |(replica, route): &(PeerId, Route)| {
            *replica == asked && matches!(route, Route::Peer(end) if end.is_transferring())
        };
        at + QUESTION_TIMEOUT <= now && self.leader_cache.replicas().iter().any(is_transferring)
    }

    fn mind_silence(&self, silence: &mut Stopwatch, now: Instant) {
        let before = silence.elapsed();
        let after = silence.advance(now);
        let completes = |period: Duration| {
            before.as_millis() / period.as_millis() < after.as_millis() / period.as_millis()
        };

        if after >= self.patience {
            self.listeners.caches.invalidate_all();
        }
        if completes(self.patience) {
            self.listeners.wake_all();
        }
        if completes(AGE_MAX) && self.sends_subscribers_away {
            self.listeners
                .on_gap("no replica of one of the groups has answered this node for a minute");
        }
    }

    /// Lets the present subscribers count as followers of the group, even if it was never tended.
    pub(super) fn count_subscribers(&self) {
        if self.listeners.feeds.are_open() || self.listeners.caches.are_in_use() {
            self.state.lock().note_use(Instant::now());
        }
    }

    /// Returns `None` if the relay is closed, or closes it at once because no listener has followed the group.
    pub(super) fn begin_drain(self: &Arc<Self>) -> Option<Drain> {
        let mut state = self.state.lock();
        state.is_closed |= state.reading.is_none();
        state.is_draining = true;
        (!state.is_closed).then(|| Drain(Arc::clone(self)))
    }

    /// The listeners get no more news. If a drain has not ended well, they are told that they have missed some.
    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        if !mem::replace(&mut state.is_closed, true) && state.is_draining {
            self.listeners
                .on_missed_news("this node has not got the last news of a group that has left");
        }
    }

    /// Calls `done` once the listeners have the news of every write that the group has answered before this call.
    pub(super) fn catch_up_with(self: &Arc<Self>, requester: &Requester, done: HasRead) {
        let relay = Arc::clone(self);
        requester.attempts.ask_read_index(move |entry| match entry {
            Ok(entry) => {
                relay.state.lock().note_use(Instant::now());
                relay.read_through(CatchUp { callers: vec![(entry, done)], ..CatchUp::default() });
            }
            Err(error) => done(Err(error)),
        });
    }

    /// Asks one member after the other for the news that the callers wait for.
    fn read_through(self: &Arc<Self>, catch_up: CatchUp) {
        let Some(entry) = catch_up.last_entry() else { return };
        let Some(question) = self.question(Some(entry)) else { return catch_up.end(&Ok(())) };
        let Some((source, route)) = self.next_source(&catch_up.failed, false) else {
            // The reading that waits for news finds out whether there is a gap.
            self.follow(Instant::now());
            let reason = "no replica of one of the groups has its latest news".to_owned();
            return catch_up.end(&Err(ExecuteError::NoLeader { reason }));
        };

        // This node's member copies no news, and may drop a question, which would leave the next callers waiting.
        if matches!(route, Route::Peer(_)) {
            let mut state = self.state.lock();
            if let Some(next) = state.next_catch_ups.get_mut(&source) {
                return next.merge(catch_up);
            }
            state.next_catch_ups.insert(source, CatchUp::default());
        }

        let relay = Arc::downgrade(self);
        ask(question, source, &route, move |batch| match relay.upgrade() {
            Some(relay) => relay.on_catch_up_answer(source, question, batch.as_ref(), catch_up),
            None => catch_up.end(&Err(ExecuteError::Stopped)),
        });
    }

    fn on_catch_up_answer(
        self: &Arc<Self>,
        source: Source,
        question: Question,
        batch: Option<&NewsBatch>,
        mut catch_up: CatchUp,
    ) {
        // The cursor moves first, so that the next question does not fetch the same news.
        let taken = batch.and_then(|it| self.take(source, question, it).ok());
        let mut next = self.state.lock().next_catch_ups.remove(&source).unwrap_or_default();
        match taken {
            Some(Taken::All) => {
                self.follow(Instant::now());
                catch_up.end(&Ok(()));
            }
            Some(Taken::Nothing) => catch_up.end(&Err(ExecuteError::Busy)),
            Some(Taken::Part) => next.merge(catch_up),
            None => {
                catch_up.failed.insert(source);
                self.read_through(catch_up);
            }
        }
        self.read_through(next);
    }

    /// The question for the news after the cursor; `None` if the relay does not read.
    fn question(&self, through: Option<EntryId>) -> Option<Question> {
        let mut state = self.state.lock();
        let reading = state.open_reading()?;

        // A subscriber catches up with all groups first. So if there is one and nothing was read, the group
        // is younger than the subscriber, and all its messages are due.
        reading.cursor = reading.cursor.or(self.listeners.feeds.are_open().then_some(0));
        let wants_changes = self.listeners.caches.are_in_use();
        Some(Question { after: reading.cursor, through, wants_changes })
    }

    fn own_member(&self) -> Option<Arc<Node>> {
        let is_current = |node: &Arc<Node>| {
            node.step.get().is_current() || NodeMistake::WaitersStayBlind.is_made()
        };
        self.leader_cache.sound_member().filter(is_current)
    }

    /// The best member to ask that is not among those `asked`. If the node `lacks_users`, a late member goes first,
    /// since its news may be older than the change.
    fn next_source(&self, asked: &BTreeSet<Source>, lacks_users: bool) -> Option<(Source, Route)> {
        if let Some(node) = self.own_member().filter(|_| !asked.contains(&Source::Own)) {
            return Some((Source::Own, Route::Here(node)));
        }
        let is_late = |node: &Arc<Node>| node.step.get() == Step::Late;
        let late = self.leader_cache.sound_member().filter(is_late);
        let late = late.filter(|_| !asked.contains(&Source::Late));
        let late = late.map(|node| (Source::Late, Route::Here(node)));

        let ((_, leader), _) = self.leader_cache.route();
        let mut replicas = self.leader_cache.replicas();
        replicas.retain(|(id, _)| !asked.contains(&Source::Replica(*id)));
        let replica = replicas.into_iter().min_by_key(|(id, _)| Some(*id) != leader);
        let replica = replica.map(|(id, route)| (Source::Replica(id), route));
        if lacks_users { late.or(replica) } else { replica.or(late) }
    }

    /// Asks for the next news, unless the right member has that question already.
    fn follow(self: &Arc<Self>, mut now: Instant) {
        while self.ask_next(now) {
            now = Instant::now();
        }
    }

    /// Returns whether the answer has come at once, and the next question is due.
    fn ask_next(self: &Arc<Self>, now: Instant) -> bool {
        let search_of = |it: &mut Reading| (it.search.asked.clone(), it.withholding.is_some());
        let Some((asked, lacks_users)) = self.state.lock().open_reading().map(search_of) else {
            return false;
        };
        let next = self.next_source(&asked, lacks_users);

        let mut state = self.state.lock();
        let Some(reading) = state.open_reading() else { return false };
        let Some((source, route)) = next else {
            self.end_search(reading);
            return false;
        };
        if reading.question.is_some_and(|(asked, _)| asked == source) {
            return false;
        }
        reading.question = Some((source, now));
        drop(state);

        let Some(question) = self.question(None) else { return false };
        let relay = Arc::downgrade(self);
        // Of this call and the answer, the one that ends last goes on. So the stack does not grow.
        let one_has_ended = Arc::new(AtomicBool::new(false));
        let call_has_ended = Arc::clone(&one_has_ended);
        ask(question, source, &route, move |batch| {
            let Some(relay) = relay.upgrade() else { return };
            if relay.on_answer((source, now), question, batch.as_ref()) != Taken::Nothing
                && call_has_ended.swap(true, Ordering::AcqRel)
            {
                relay.follow(Instant::now());
            }
        });
        one_has_ended.swap(true, Ordering::AcqRel)
    }

    /// Takes the answer to a `question` that waits for news. If a later one has replaced it, only the news of another node count.
    fn on_answer(
        &self,
        asked: (Source, Instant),
        question: Question,
        batch: Option<&NewsBatch>,
    ) -> Taken {
        let (source, _) = asked;
        // The relay may have left its own member because that is in quarantine.
        let is_open =
            || self.state.lock().open_reading().is_some_and(|it| it.question == Some(asked));
        if matches!(source, Source::Own | Source::Late) && !is_open() {
            return Taken::Nothing;
        }

        let taken = batch.map(|it| self.take(source, question, it));
        let is_latest =
            |reading: &mut Reading| reading.question.take_if(|it| *it == asked).is_some();
        if !self.state.lock().open_reading().is_some_and(is_latest) {
            return Taken::Nothing;
        }

        let short_journal_end = match taken {
            Some(Ok(taken)) => return taken,
            Some(Err(end)) => Some(end),
            None => None,
        };
        if let Some(reading) = self.state.lock().open_reading() {
            reading.search.asked.insert(source);
            reading.search.short_journal_end =
                reading.search.short_journal_end.max(short_journal_end);
        }
        Taken::Part
    }

    /// All members were asked in vain. If one has answered, the news after the cursor are lost.
    fn end_search(&self, reading: &mut Reading) {
        let Search { short_journal_end, .. } = mem::take(&mut reading.search);
        if short_journal_end > reading.cursor {
            reading.cursor = short_journal_end;
            self.listeners
                .on_missed_news("this node has fallen behind the journals of one of the groups");
        }
    }

    /// Passes on the news with which `source` has answered `question`. Fails with the end of that member's journal
    /// if it does not reach back to the cursor, and with the cursor itself if only another member is worth asking.
    fn take(&self, source: Source, question: Question, batch: &NewsBatch) -> Result<Taken, Index> {
        let mut state = self.state.lock();
        let Some(reading) = state.open_reading() else { return Ok(Taken::All) };
        let is_distant = source != Source::Own;

        match reading.cursor {
            None => {
                self.listeners.caches.invalidate_all();
                if is_distant {
                    self.listeners.wake_all();
                }
            }
            Some(cursor) if batch.after <= cursor => {
                let news = || batch.news.iter().filter(move |news| news.index > cursor);
                let has_messages = news().any(|news| !news.messages.is_empty());
                let users = self.listeners.compare_users_with(batch.settings_changes);
                let lacks_users = has_messages && users == Some(cmp::Ordering::Less);

                // Waiters do not wait for users, because the store checks each of their attempts. A member that has just
                // become current has not woken them for all its entries.
                if is_distant || reading.is_distant {
                    news().for_each(|news| self.listeners.on_distant_writes(news));
                }

                // The node that has answered lags, and the user may have regained the permission meanwhile.
                if batch.withholds_messages() && users == Some(cmp::Ordering::Greater) {
                    return Err(cursor);
                }
                if !lacks_users {
                    reading.withholding.take_if(|_| batch.through > cursor);
                } else if reading.withholding.get_or_insert_default().elapsed() < self.patience {
                    // While the cursor waits, the writes behind this batch are out of sight.
                    if is_distant && batch.is_cut_short {
                        self.listeners.wake_all();
                    }
                    return Ok(Taken::Nothing);
                } else {
                    self.listeners
                        .on_gap("this node lacks a change of users or settings that a group has");
                }

                for news in news() {
                    // Such an entry has written more keys than it names.
                    if !news.has_flushed && matches!(news.changes(), [Change::Everything]) {
                        self.listeners.caches.invalidate_all();
                    }
                    self.listeners.caches.on_changes(news.changes());
                    if !lacks_users {
                        self.listeners.on_messages(&news.messages);
                    }
                }
                if cursor < batch.changes_after {
                    self.listeners.caches.invalidate_all();
                }
            }
            Some(_) if question.after.is_none() => return Ok(Taken::Part),
            Some(_) => return Err(batch.through),
        }

        reading.cursor = reading.cursor.max(Some(batch.through));
        reading.is_distant = is_distant;
        reading.search = Search::default();
        if matches!(source, Source::Replica(_)) {
            reading.silence = Stopwatch::default();
        }
        Ok(if batch.is_cut_short { Taken::Part } else { Taken::All })
    }
}

/// The relay has judged its own member itself, so a question waits there through an election.
fn ask(
    question: Question,
    source: Source,
    route: &Route,
    done: impl FnOnce(Option<NewsBatch>) + Send + 'static,
) {
    match (source, route) {
        (Source::Own | Source::Late, Route::Here(node)) => question.read(node, None, done),
        _ => question.ask(route, done),
    }
}
