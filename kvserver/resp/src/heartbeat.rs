//! The single timer with which a node polls the other nodes, and its verdict on whether each of them is responding.
//!
//! The thread `kvN-heartbeat` runs a *beat* ten times per second, and also after each reply. In a
//! beat, each [`Section`] sends the polls that are due. The polls are used to choose the master
//! that Sentinel clients are sent to, to announce this node's subscribers, to track which nodes
//! host each Raft group, and to learn the members' capacities and back-pressure. At a gateway, one
//! section collects the nodes' reports. Only one poll of each kind is outstanding for a node at a
//! time. So its replies arrive in order, and a node that hangs neither delays the others nor
//! accumulates calls.
//!
//! Each poll is a separate call, which the transport sends together with the others.
//!
//! A node is *silent* in two cases. Either an *inquiry* (a poll whose failure is evidence that the
//! node is down) has failed since the node's last reply, or a poll has been outstanding for the
//! transport's [`SILENT_AFTER`]. No client waits for a silent node. A poll does not age while the
//! transport [is transferring](End::is_transferring) a long message, since the poll may be queued
//! behind that message. Time is counted in beats, so a node does not mistake its own pause for the
//! silence of the others.
//!
//! Four components poll on their own instead of using this timer: the agreement on the feature
//! level, the cluster clock, discovery and the health reports. They may count only replies to calls
//! that were sent after a given moment, and an outstanding poll of this timer may be older than
//! that.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, at, bounded, select};
use oarlock_raft::{PeerId, Peers, Raft};
use oarlock_rpc::{Completion, End, Method, SILENT_AFTER};
use oarlock_sync::threads::Thread;
use parking_lot::Mutex;

/// The interval between regular beats.
pub const BEAT: Duration = Duration::from_millis(100);

/// A node counts as silent once a poll has been outstanding for this many regular beats.
const SILENT_AFTER_BEATS: u64 = (SILENT_AFTER.as_millis() / BEAT.as_millis()) as u64;

/// A component that polls the other nodes periodically.
pub trait Section: Send + Sync + 'static {
    /// Sends the polls that are due. It runs on the heartbeat thread, and must not block.
    fn on_beat(self: Arc<Self>, beat: &Beat<'_>);
}

/// One round of the heartbeat, as passed to each section.
pub struct Beat<'a> {
    /// The heartbeat through which the section sends its polls.
    pub heartbeat: &'a Arc<Heartbeat>,
    /// The connections to the other nodes.
    pub others: Peers,
    /// The beat's sequence number. `None` for an extra beat between two regular ones.
    number: Option<u64>,
}

impl Beat<'_> {
    /// True for one regular beat in each `period`.
    pub fn is_every(&self, period: Duration) -> bool {
        let beats = (period.as_millis() / BEAT.as_millis()).max(1) as u64;
        self.number.is_some_and(|number| number % beats == 0)
    }
}

/// A kind of poll. At most one poll of each kind is outstanding for a node.
#[derive(Clone, Copy, Debug)]
pub struct Topic {
    method: Method,
    group: u64,
    is_inquiry: bool,
}

impl Topic {
    /// An ordinary call. Its failure does not mark the node as silent.
    pub const fn call(method: Method) -> Self {
        Self { method, group: 0, is_inquiry: false }
    }

    /// An [inquiry](End::start_inquiry): it waits for a new connection attempt if necessary, and its failure marks the
    /// node as silent.
    pub const fn inquiry(method: Method) -> Self {
        Self { is_inquiry: true, ..Self::call(method) }
    }

    /// The same poll for a specific `group`. Polls for different groups can be outstanding at the same time.
    #[must_use]
    pub const fn with_group(self, group: u64) -> Self {
        Self { group, ..self }
    }
}

/// The heartbeat of one node.
pub struct Heartbeat {
    others: Box<dyn Fn() -> Peers + Send + Sync>,
    /// Held during a beat.
    sections: Mutex<Vec<Arc<dyn Section>>>,
    /// No other lock is taken under this one.
    contacts: Mutex<BTreeMap<PeerId, Contact>>,
    /// The number of the last regular beat.
    number: AtomicU64,
    wake: Sender<()>,
    wakeups: Receiver<()>,
}

#[derive(Default)]
struct Contact {
    /// The outstanding polls, keyed by RPC method and Raft group. The value is the number of the
    /// beat from which the poll's age is counted.
    open: BTreeMap<(&'static str, u64), u64>,
    has_failed: bool,
}

/// Keeps a section attached to its heartbeat. Dropping it waits for the current beat to finish, so dropping it inside a
/// section would deadlock.
#[must_use]
pub struct Attachment {
    heartbeat: Arc<Heartbeat>,
    section: Arc<dyn Section>,
}

impl Drop for Attachment {
    fn drop(&mut self) {
        self.heartbeat.sections.lock().retain(|section| !Arc::ptr_eq(section, &self.section));
    }
}

impl Heartbeat {
    /// Creates a heartbeat without starting its thread. `others` returns the connections to the other nodes.
    pub fn new(others: impl Fn() -> Peers + Send + Sync + 'static) -> Arc<Self> {
        let (wake, wakeups) = bounded(1);
        let (sections, contacts, number) = Default::default();
        Arc::new(Self { others: Box::new(others), sections, contacts, number, wake, wakeups })
    }

    /// Like [`new`](Self::new), but polls the other members of the Raft group of `first`.
    pub fn among(first: Raft) -> Arc<Self> {
        Self::new(move || first.ends())
    }

    /// Starts the heartbeat thread of the node `me`. The thread stops when the returned handle is dropped.
    pub fn start(self: &Arc<Self>, me: PeerId) -> io::Result<Thread> {
        let (stop, stopped) = bounded(0);
        let heartbeat = Arc::clone(self);
        let thread =
            Thread::needed(format!("kv{me}-heartbeat")).spawn(move || heartbeat.run(&stopped))?;
        Ok(thread.stopped_by(move || drop(stop)))
    }

    /// Lets `section` take part in each beat from now on.
    pub fn attach(self: &Arc<Self>, section: Arc<dyn Section>) -> Attachment {
        self.sections.lock().push(Arc::clone(&section));
        self.hurry();
        Attachment { heartbeat: Arc::clone(self), section }
    }

    /// The connections to the other nodes.
    pub fn others(&self) -> Peers {
        (self.others)()
    }

    /// Requests an extra beat before the next regular one. Never blocks.
    pub fn hurry(&self) {
        // If the channel is full, an extra beat is already pending.
        _ = self.wake.try_send(());
    }

    /// Polls `node` through `end`, unless a poll on this `topic` is outstanding there. `args` is called only if the
    /// poll is sent.
    ///
    /// `hear` receives the reply, or `None` if the call fails. It must not block.
    pub fn ask(
        self: &Arc<Self>,
        (node, end): (PeerId, &dyn End),
        topic: Topic,
        args: impl FnOnce() -> Vec<u8>,
        hear: impl FnOnce(Option<Vec<u8>>) + Send + 'static,
    ) {
        let key = (topic.method.name, topic.group);
        let number = self.number.load(Ordering::Relaxed);
        let mut contacts = self.contacts.lock();
        let open = &mut contacts.entry(node.node()).or_default().open;
        if open.contains_key(&key) {
            return;
        }
        open.insert(key, number);
        drop(contacts);

        let heartbeat = Arc::downgrade(self);
        let done = Completion::new(move |reply: Option<Vec<u8>>| {
            let Some(heartbeat) = heartbeat.upgrade() else { return };
            if reply.is_some() || topic.is_inquiry {
                heartbeat.update(node, |contact| contact.has_failed = reply.is_none());
            }
            hear(reply);
            heartbeat.update(node, |contact| _ = contact.open.remove(&key));
            heartbeat.hurry();
        });
        if topic.is_inquiry {
            end.start_inquiry(topic.method, args(), done);
        } else {
            end.start(topic.method, args(), done);
        }
    }

    /// Whether the node of `peer` is considered unresponsive: an inquiry has failed since its last reply, or a poll is
    /// overdue.
    pub fn is_silent(&self, peer: PeerId) -> bool {
        let number = self.number.load(Ordering::Relaxed);
        self.contacts.lock().get(&peer.node()).is_some_and(|contact| {
            contact.has_failed || contact.open.values().any(|it| it + SILENT_AFTER_BEATS <= number)
        })
    }

    /// Records a call from `node`. That proves that the node is up, so an earlier failed inquiry is forgotten.
    pub fn note_call_from(&self, node: PeerId) {
        self.update(node, |contact| contact.has_failed = false);
    }

    /// Returns a beat in which all periodic polls are due, for a caller that runs a section directly.
    pub fn full_beat(self: &Arc<Self>) -> Beat<'_> {
        Beat { heartbeat: self, others: self.others(), number: Some(0) }
    }

    fn update(&self, peer: PeerId, change: impl FnOnce(&mut Contact)) {
        change(self.contacts.lock().entry(peer.node()).or_default());
    }

    fn run(self: &Arc<Self>, stopped: &Receiver<()>) {
        let mut next_regular = Instant::now();
        loop {
            Thread::checkpoint();
            let now = Instant::now();
            let number = (next_regular <= now).then(|| {
                next_regular = now + BEAT;
                self.number.fetch_add(1, Ordering::Relaxed) + 1
            });

            let beat = Beat { heartbeat: self, others: self.others(), number };
            if let Some(number) = number {
                for (node, _) in beat.others.iter().filter(|(_, end)| end.is_transferring()) {
                    self.update(*node, |contact| {
                        contact.open.values_mut().for_each(|it| *it = number);
                    });
                }
            }
            for section in &*self.sections.lock() {
                Arc::clone(section).on_beat(&beat);
            }
            // Release the connections before sleeping. Otherwise one could stay open after its node has left the
            // cluster.
            drop(beat);

            select! {
                recv(self.wakeups) -> _ => {}
                recv(at(next_regular)) -> _ => {}
                recv(stopped) -> _ => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: PeerId = PeerId(2);
    const METHOD: Method = Method::urgent("Test.Question");

    /// A node that leaves all calls open.
    #[derive(Default)]
    struct Hanging(Mutex<Vec<Completion>>);

    impl End for Hanging {
        fn start(&self, _: Method, _: Vec<u8>, done: Completion) {
            self.0.lock().push(done);
        }
    }

    impl Hanging {
        fn end_calls(&self, reply: Option<&[u8]>) -> usize {
            let calls = std::mem::take(&mut *self.0.lock());
            calls.into_iter().map(|call| call.complete(reply.map(Vec::from))).count()
        }
    }

    #[test]
    fn a_hanging_node_has_one_outstanding_poll_per_topic_and_counts_as_silent_after_a_second() {
        let heartbeat = Heartbeat::new(Peers::new);
        let end = Hanging::default();
        for number in 1..=SILENT_AFTER_BEATS {
            assert!(!heartbeat.is_silent(NODE));
            for group in [1, 2] {
                heartbeat.ask((NODE, &end), Topic::call(METHOD).with_group(group), Vec::new, drop);
            }
            heartbeat.number.store(number, Ordering::Relaxed);
        }
        assert!(heartbeat.is_silent(NODE) && !heartbeat.is_silent(PeerId(3)));

        assert_eq!(end.end_calls(Some(&[])), 2);
        assert!(!heartbeat.is_silent(NODE));
    }

    #[test]
    fn only_a_failed_inquiry_makes_a_node_silent_and_any_reply_ends_that() {
        let heartbeat = Heartbeat::new(Peers::new);
        let end = Hanging::default();
        for (topic, reply, is_silent) in [
            (Topic::call(METHOD), None, false),
            (Topic::inquiry(METHOD), None, true),
            (Topic::call(METHOD), None, true),
            (Topic::call(METHOD), Some(&[][..]), false),
        ] {
            heartbeat.ask((NODE, &end), topic, Vec::new, drop);
            assert_eq!(end.end_calls(reply), 1);
            assert_eq!(heartbeat.is_silent(NODE), is_silent, "{topic:?}, {reply:?}");
        }
    }
}
