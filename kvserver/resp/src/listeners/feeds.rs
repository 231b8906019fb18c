//! Distributes pub/sub messages to the threads that serve this node's subscribers. Each such thread has one *feed*.
//!
//! The sender only passes a pointer to each thread. Those threads do the matching of channels and patterns, so
//! subscribers cannot slow down the applier.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use oarlock_keyspace::Message;
use parking_lot::Mutex;

/// What a feed carries.
pub enum Broadcast {
    /// The messages of one entry.
    Messages(Arc<[Message]>),
    /// Messages may be missing from here on, for this reason.
    Gap(&'static str),
}

/// The feeds of one node.
#[derive(Default)]
pub struct Feeds {
    /// The open feeds. Their callbacks run under this lock, so all feeds see the messages in the
    /// same order, even if several Raft groups publish concurrently.
    feeds: Mutex<BTreeMap<usize, Feed>>,
    /// Lets the appliers skip the lock while there is no feed.
    are_open: AtomicBool,
}

struct Feed {
    receive: Box<dyn Fn(&Broadcast) + Send>,
    users: usize,
}

/// Keeps a feed open.
pub struct FeedUser {
    feeds: Arc<Feeds>,
    key: usize,
}

impl Feeds {
    /// Opens the feed `key` with the callback `receive`, which must not block. If that feed is already open, only adds
    /// a user to it.
    pub fn open(
        self: &Arc<Self>,
        key: usize,
        receive: impl Fn(&Broadcast) + Send + 'static,
    ) -> FeedUser {
        let mut feeds = self.feeds.lock();
        feeds.entry(key).or_insert_with(|| Feed { receive: Box::new(receive), users: 0 }).users +=
            1;
        self.are_open.store(true, Ordering::SeqCst);
        FeedUser { feeds: Arc::clone(self), key }
    }

    pub fn are_open(&self) -> bool {
        self.are_open.load(Ordering::SeqCst)
    }

    pub(super) fn send(&self, broadcast: &Broadcast) {
        for feed in self.feeds.lock().values() {
            (feed.receive)(broadcast);
        }
    }
}

impl Drop for FeedUser {
    fn drop(&mut self) {
        let mut feeds = self.feeds.feeds.lock();
        let feed = feeds.get_mut(&self.key).expect("a feed stays open while it has users");
        feed.users -= 1;
        if feed.users == 0 {
            feeds.remove(&self.key);
            self.feeds.are_open.store(!feeds.is_empty(), Ordering::SeqCst);
        }
    }
}
