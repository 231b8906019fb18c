//! Brings the news of one group to the waiters and subscribers of this node.
//!
//! The relay reads the journal of this node's member if that is sound, and else the leader's. It passes
//! on each entry once and in order, whichever member it came from. If no journal reaches back far enough,
//! it tells the subscribers of the gap. While the node has no listeners, it reads nothing.

use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_raft::{EntryId, Index, PeerId};
use oarlock_rpc::codec::{self, CodecError, Wire};
use oarlock_rpc::{Completion, Method, ReplySlot};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::leader_cache::{LeaderCache, Standing};
use crate::error::{CaughtUp, ExecuteError};
use crate::listeners::Listeners;
use crate::listeners::journal::{Bulletin, HOLD};
use crate::service::node::{Node, Route};
use crate::service::requester::Resolver as _;

/// The method that takes a [`Question`], and replies with a [`Bulletin`].
pub(crate) const KV_NEWS: Method = Method::urgent("Kv.News");

/// The relay goes on for this long after the last listener has left. A worker leaves with each job.
const LINGER: Duration = Duration::from_secs(60);

/// A question that has had no answer for this long is asked again.
const QUESTION_TIMEOUT: Duration = HOLD.saturating_mul(3);

/// Asks a member for the news after an index, or else for the index at which its journal ends.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Question {
    after: Option<Index>,
    /// With an entry, the member answers once it has applied that entry. Otherwise it waits for news.
    through: Option<EntryId>,
    /// Whether clients of the asking node cache values, which they can from level 3 on. Only then is it sent.
    #[serde(skip)]
    wants_changes: bool,
}

impl Wire for Question {}

impl Question {
    fn encode(self) -> Vec<u8> {
        let encoded = if self.wants_changes {
            codec::encode_as::<Self>(&(self, true))
        } else {
            codec::encode(&self)
        };
        encoded.expect("a question is a few numbers")
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        match codec::decode_as::<Self, (Self, bool)>(bytes) {
            Ok((question, wants_changes)) => Ok(Self { wants_changes, ..question }),
            Err(_) => codec::decode(bytes),
        }
    }

    /// Lets `node` answer the question of another node.
    pub(crate) fn serve(self, node: &Node, reply: ReplySlot) {
        let level = Arc::clone(&node.level);
        self.ask_here(node, move |it| {
            reply.complete(it.and_then(|it| it.encode(level.get()).ok()));
        });
    }

    /// A member without a leader gives no bulletin, because it may be missing news. Nor does one in
    /// quarantine. If the member stops, `done` may be dropped.
    fn ask_here(self, node: &Node, done: impl FnOnce(Option<Bulletin>) + Send + 'static) {
        let is_sound = node.replicated.raft().hears_leader() && !node.replicated.is_quarantined();
        let journal = node.journal.clone().filter(|_| is_sound);
        let lacks_changes = self.wants_changes
            && journal.as_ref().is_some_and(|it| !it.ask_for_changes(self.after, Instant::now()));
        match (journal, self.through) {
            (None, _) => done(None),
            (Some(journal), None) if lacks_changes => done(Some(journal.read(self.after))),
            (Some(journal), None) => journal.follow(self.after, Box::new(|it| done(Some(it)))),
            (Some(journal), Some(entry)) => node.replicated.read_from_with(entry, move |machine| {
                done(machine.ok().map(|_| journal.read(self.after)));
            }),
        }
    }

    fn ask(self, route: &Route, done: impl FnOnce(Option<Bulletin>) + Send + 'static) {
        match route {
            Route::Here(node) => self.ask_here(node, done),
            Route::Peer(end) => {
                let args = self.encode();
                let decode = |bytes: Vec<u8>| Bulletin::decode(&bytes).ok();
                end.start(KV_NEWS, args, Completion::new(move |it| done(it.and_then(decode))));
            }
            Route::Nowhere => done(None),
        }
    }
}

/// The member whose journal is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    /// This node's member, because it is sound.
    Own,
    /// This node's member, because it leads.
    OwnLeader,
    Other(Option<PeerId>),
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
    /// The listeners are cut off when no member has answered for this long.
    silence_max: Duration,
    /// The listeners are called under this lock, so that they get the entries in order.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The listeners have the news of all entries up to this one. `None` while nothing is read.
    cursor: Option<Index>,
    /// When the node last had listeners, and how many waits had begun by then.
    used_at: Option<Instant>,
    waits: u64,
    /// The question that waits for news, and when it was asked.
    question: Option<(Source, Instant)>,
    /// When the reading began, a member answered, or the listeners were cut off; whichever was last.
    silent_since: Option<Instant>,
    /// Whether the last bulletin came from another node.
    is_distant: bool,
    /// Whether the group has left.
    is_draining: bool,
    is_closed: bool,
}

impl Relay {
    pub(super) fn new(
        leader_cache: Arc<LeaderCache>,
        listeners: Arc<Listeners>,
        request_timeout: Duration,
    ) -> Arc<Self> {
        let silence_max = request_timeout.saturating_add(HOLD);
        Arc::new(Self { leader_cache, listeners, silence_max, state: Mutex::default() })
    }

    /// Lets this node's member answer the questions that it has held for long enough.
    pub(super) fn answer_held_questions(&self, now: Instant) {
        if let Some(journal) = self.leader_cache.member().and_then(|(node, _)| node.journal.clone())
        {
            journal.expire(now);
        }
    }

    /// Begins or ends reading, changes the source, and notices when the group falls silent.
    pub(super) fn tend(self: &Arc<Self>, now: Instant) {
        self.answer_held_questions(now);

        let mut state = self.state.lock();
        let waits = self.listeners.waits();
        if std::mem::replace(&mut state.waits, waits) != waits || self.listeners.is_in_use() {
            state.used_at = Some(now);
        }
        if state.used_at.is_none_or(|used_at| used_at + LINGER <= now) {
            *state = State { waits, is_closed: state.is_closed, ..State::default() };
            return;
        }
        // The gap is repeated, because a subscription that was under way at the first may be confirmed later.
        if now.duration_since(*state.silent_since.get_or_insert(now)) > self.silence_max {
            state.silent_since = Some(now);
            self.listeners.on_missed_news("this node reaches no leader of one of the groups");
        }
        drop(state);
        self.follow(now);
    }

    /// Lets the present subscribers count as followers of the group, even if it was never tended.
    pub(super) fn count_subscribers(&self) {
        if self.listeners.feeds.are_open() || self.listeners.caches.are_in_use() {
            self.state.lock().used_at.get_or_insert_with(Instant::now);
        }
    }

    /// Returns `None` if the relay is closed, or closes it at once because no listener has followed the group.
    pub(super) fn begin_drain(self: &Arc<Self>) -> Option<Drain> {
        let mut state = self.state.lock();
        state.is_closed |= state.used_at.is_none();
        state.is_draining = true;
        (!state.is_closed).then(|| Drain(Arc::clone(self)))
    }

    /// The listeners get no more news. If a drain has not ended well, they are told that they have missed some.
    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        if !std::mem::replace(&mut state.is_closed, true) && state.is_draining {
            self.listeners
                .on_missed_news("this node has not got the last news of a group that has left");
        }
    }

    /// Calls `done` once the listeners have the news up to `entry`.
    pub(super) fn catch_up(self: &Arc<Self>, entry: EntryId, done: CaughtUp) {
        self.state.lock().used_at = Some(Instant::now());
        let after = self.cursor();
        let (source, route) = self.source(after);
        let relay = Arc::clone(self);
        self.question(after, Some(entry)).ask(&route, move |bulletin| {
            let Some(bulletin) = bulletin else {
                let reason = "the leader of one of the groups has changed".to_owned();
                return done(Err(ExecuteError::NoLeader { reason }));
            };
            let is_whole = relay.accept(source, after, &bulletin) && !bulletin.is_cut_short;
            // A closed relay's cursor stands still, so it would get the same part again.
            if !is_whole && !relay.state.lock().is_closed {
                return relay.catch_up(entry, done);
            }
            relay.follow(Instant::now());
            done(Ok(()));
        });
    }

    /// A subscriber catches up with all groups first. So if there is one and nothing was read, the group
    /// is younger than the subscriber, and all its messages are due.
    fn cursor(&self) -> Option<Index> {
        let mut state = self.state.lock();
        state.cursor = state.cursor.or(self.listeners.feeds.are_open().then_some(0));
        state.cursor
    }

    fn question(&self, after: Option<Index>, through: Option<EntryId>) -> Question {
        Question { after, through, wants_changes: self.listeners.caches.are_in_use() }
    }

    /// The member to ask for the news after `cursor`.
    fn source(&self, cursor: Option<Index>) -> (Source, Route) {
        if let Some((node, Standing::Sound)) = self.leader_cache.member()
            && let Some(journal) = &node.journal
            && cursor.is_none_or(|cursor| journal.reaches_back_to(cursor))
        {
            return (Source::Own, Route::Here(node));
        }
        match self.leader_cache.route() {
            (_, route @ Route::Here(_)) => (Source::OwnLeader, route),
            ((_, leader), route) => (Source::Other(leader), route),
        }
    }

    /// Asks for the next news, unless the right member has that question already.
    fn follow(self: &Arc<Self>, now: Instant) {
        let after = self.cursor();
        let (source, route) = self.source(after);

        let mut state = self.state.lock();
        let is_asked = state
            .question
            .is_some_and(|(asked, at)| asked == source && now < at + QUESTION_TIMEOUT);
        if is_asked || state.used_at.is_none() || state.is_closed {
            return;
        }
        let question = Some((source, now));
        state.question = question;
        drop(state);

        let relay = Arc::downgrade(self);
        self.question(after, None).ask(&route, move |bulletin| {
            let Some(relay) = relay.upgrade() else { return };
            let is_latest =
                relay.state.lock().question.take_if(|it| Some(*it) == question).is_some();
            // After a failure the next question waits for `tend`.
            if let Some(bulletin) = bulletin.filter(|_| is_latest) {
                relay.accept(source, after, &bulletin);
                relay.follow(Instant::now());
            }
        });
    }

    /// Passes on the news that `source` has given to a question for those `after` an index. Returns
    /// false if the bulletin is of no use, and the question must be asked again.
    fn accept(&self, source: Source, after: Option<Index>, bulletin: &Bulletin) -> bool {
        let mut state = self.state.lock();
        if state.is_closed {
            return true;
        }
        let is_distant = matches!(source, Source::Other(_));
        let was_distant = std::mem::replace(&mut state.is_distant, is_distant);
        state.silent_since = Some(Instant::now());

        match state.cursor {
            Some(cursor) if bulletin.after <= cursor => {
                // The member on this node wakes the waiters itself.
                let wakes = is_distant || was_distant;
                for news in bulletin.news.iter().filter(|news| news.index > cursor) {
                    self.listeners.caches.on_changes(news.changes());
                    for messages in &news.messages {
                        self.listeners.on_relayed_messages(messages, bulletin.settings_changes);
                    }
                    if wakes && news.has_flushed {
                        self.listeners.wake_all();
                    } else if wakes {
                        self.listeners.on_distant_writes(&news.positions);
                    }
                }
                if cursor < bulletin.changes_after {
                    self.listeners.caches.invalidate_all();
                }
                state.cursor = Some(cursor.max(bulletin.through));
                return true;
            }
            // The leader may have what this node's member has skipped.
            Some(_) if after.is_none() || source == Source::Own => return false,
            Some(_) => self.listeners.on_gap("this node has fallen behind one of the groups"),
            None => self.listeners.caches.invalidate_all(),
        }

        state.cursor = Some(bulletin.through);
        self.listeners.wake_all();
        true
    }
}
