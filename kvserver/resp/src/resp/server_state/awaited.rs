//! Tracks the keys on which clients are blocked anywhere in the cluster, and defines the *barrier*
//! that lets those clients run before a producer's next command.
//!
//! Each node sends the others the positions (hashes) of the keys on which its clients are blocked.
//! This information affects only the order of commands. If it is missing, a producer's next command
//! may overtake a blocked client, as any other client's command may. To let applications rely on
//! the order, `CLIENT LIST` and `INFO` report a client as blocked only once the other nodes know
//! its keys.

use std::collections::{BTreeMap, HashSet};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{fmt, mem};

use crossbeam_channel::{Receiver, Sender, unbounded};
use oarlock_raft::PeerId;
use parking_lot::{Mutex, RwLock};

use crate::resp::event_queue::Hold;

/// A node resends all its awaited keys at this interval. Other nodes forget a key after several
/// intervals without it.
pub(in crate::resp) const RETELL_INTERVAL: Duration = Duration::from_secs(2);
const LIFETIME: Duration = Duration::from_secs(6);

/// The time limit for two waits that depend on other nodes. After it, a producer at a barrier
/// continues, and a blocked client is reported as blocked even if some node has not confirmed its
/// keys.
pub(in crate::resp) const BARRIER_MAX: Duration = Duration::from_millis(500);

/// The maximum number of keys that a node sends in one interval, and that it stores for all other
/// nodes.
const KEYS_MAX: usize = 64 << 10;

/// A call to other nodes, queued for the exchange thread to send.
pub(in crate::resp) enum PeerCall {
    /// The [unannounced](AwaitedKeys::take_unannounced) keys, to all other nodes.
    Tell(Arc<Telling>),
    /// A barrier, to one node.
    Pass(PeerId, Arc<Barrier>),
    /// Asks all other nodes to reply once their killed clients have no request in flight. Each call
    /// keeps a clone of the guard until it completes, which delays the reply to `CLIENT KILL`.
    AwaitKills(Hold),
}

/// A broadcast of awaited keys that is in progress. The call to each node holds a reference until
/// that node has replied.
pub(in crate::resp) struct Telling {
    deadline: Instant,
}

impl Telling {
    pub(in crate::resp) fn is_over(telling: &Weak<Self>) -> bool {
        telling.upgrade().is_none_or(|it| it.deadline <= Instant::now())
    }
}

pub(in crate::resp) struct AwaitedKeys {
    /// Until when a key counts as awaited at another node.
    remote_waits: RwLock<BTreeMap<(u64, PeerId), Instant>>,
    has_remote_waits: AtomicBool,
    /// `None` while there is no exchange.
    own: Mutex<Option<Own>>,
    calls: Sender<PeerCall>,
    pub(in crate::resp) unsent: Receiver<PeerCall>,
}

/// The keys that this node's clients have waited for in this interval.
#[derive(Default)]
struct Own {
    all: HashSet<u64>,
    untold: Vec<u64>,
    /// The latest broadcast. Calls arrive in order, so the other nodes know all keys once it is
    /// complete.
    last_telling: Weak<Telling>,
}

impl Default for AwaitedKeys {
    fn default() -> Self {
        let (calls, unsent) = unbounded();
        Self {
            remote_waits: RwLock::default(),
            has_remote_waits: false.into(),
            own: Mutex::default(),
            calls,
            unsent,
        }
    }
}

impl AwaitedKeys {
    /// Records that a client of this node starts to wait for the keys at `positions`. The other
    /// nodes know these keys once the returned broadcast is complete.
    pub(in crate::resp) fn note_own(
        &self,
        positions: impl IntoIterator<Item = u64>,
        now: Instant,
    ) -> Weak<Telling> {
        let mut own = self.own.lock();
        let Some(Own { all, untold, last_telling }) = &mut *own else { return Weak::new() };
        let was_empty = untold.is_empty();
        untold.extend(positions.into_iter().filter(|it| all.len() < KEYS_MAX && all.insert(*it)));
        if was_empty && !untold.is_empty() {
            let telling = Arc::new(Telling { deadline: now + BARRIER_MAX });
            *last_telling = Arc::downgrade(&telling);
            self.send(PeerCall::Tell(telling));
        }
        Weak::clone(last_telling)
    }

    pub(in crate::resp) fn take_unannounced(&self) -> Vec<u64> {
        self.own.lock().as_mut().map_or_default(|own| mem::take(&mut own.untold))
    }

    /// Begins an interval. The caller then [notes](Self::note_own) the keys that clients still wait for.
    pub(in crate::resp) fn begin_interval(&self, now: Instant) {
        *self.own.lock() = Some(Own::default());

        let mut remote_waits = self.remote_waits.write();
        remote_waits.retain(|_, until| now < *until);
        self.has_remote_waits.store(!remote_waits.is_empty(), Ordering::Release);
    }

    /// Records that clients of `node` wait for the keys at `positions`.
    pub(in crate::resp) fn hear(&self, node: PeerId, positions: &[u64], now: Instant) {
        let mut remote_waits = self.remote_waits.write();
        for key in positions.iter().map(|position| (*position, node)) {
            if remote_waits.len() < KEYS_MAX || remote_waits.contains_key(&key) {
                remote_waits.insert(key, now + LIFETIME);
            }
        }
        self.has_remote_waits.store(true, Ordering::Release);
    }

    pub(in crate::resp) fn has_remote_waits(&self) -> bool {
        self.has_remote_waits.load(Ordering::Acquire)
    }

    /// The other nodes at which clients wait for the key at `position`.
    pub(in crate::resp) fn nodes_awaiting(&self, position: u64) -> Vec<PeerId> {
        let remote_waits = self.remote_waits.read();
        let for_key = remote_waits.range((position, PeerId(0))..=(position, PeerId(u64::MAX)));
        for_key.map(|((_, node), _)| *node).collect()
    }

    pub(in crate::resp) fn send(&self, call: PeerCall) {
        self.calls.send(call).expect("this value has a receiver");
    }
}

type OnPassed = Box<dyn FnOnce(usize) + Send>;

/// Delays a *producer*, a client that has added elements to a key, until the clients that are
/// blocked on that key have tried to pop them.
///
/// The producer continues when the last reference to the barrier is dropped. There is one reference
/// for each node that has not replied, and one for each blocked client that has not yet retried its
/// command.
pub(in crate::resp) struct Barrier {
    /// The positions of the keys to which the producer has added elements.
    pub(in crate::resp) positions: Vec<u64>,
    /// How many clients remain blocked, because there was nothing for them to pop.
    pub(in crate::resp) sleepers: AtomicUsize,
    on_passed: Mutex<Option<OnPassed>>,
}

impl Barrier {
    /// `on_passed` gets the number of sleepers, and must not block.
    pub(in crate::resp) fn new(
        positions: Vec<u64>,
        on_passed: impl FnOnce(usize) + Send + 'static,
    ) -> Arc<Self> {
        Arc::new(Self {
            positions,
            sleepers: 0.into(),
            on_passed: Mutex::new(Some(Box::new(on_passed))),
        })
    }
}

impl fmt::Debug for Barrier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Barrier").finish_non_exhaustive()
    }
}

impl Drop for Barrier {
    fn drop(&mut self) {
        if let Some(on_passed) = self.on_passed.get_mut().take() {
            on_passed(*self.sleepers.get_mut());
        }
    }
}
