//! The process-wide permit for work that needs a lot of memory.
//!
//! A single command may briefly need a few hundred MiB. A node runs several Raft groups, and each group has its own
//! thread that applies commands (its *applier*). The permit lets only one of these threads run such a command at a
//! time, so that their peaks do not add up. Threads get the permit in the order in which they ask. Waiting for it only
//! delays work, and never changes a result.
//!
//! Without the permit, a command may use an eighth of its group's share of the node's memory. A command's memory use is
//! counted while it runs (see `budget.rs` in the keyspace crate), and the command waits for the permit once the count
//! exceeds that limit. A Lua script also waits for it once its heap exceeds half of that limit.
//!
//! A command's writes stay in memory until a snapshot contains them. If those writes exceed the group's share, the
//! applier therefore *keeps* the permit after the command has ended, until that snapshot is written.
//!
//! A large reply stays in memory until it has been sent. A thread that gets the permit therefore first waits for the
//! large messages that are still being sent or received ([`Transfer`]s).
//!
//! To avoid a deadlock, a thread that holds the permit must not wait for a thread that may request it.

use std::cell::Cell;
use std::collections::VecDeque;
use std::marker::PhantomData;
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use crate::simulated_process::ProcessLocal;

/// How long a thread may keep the permit after its work, while it waits for a snapshot. After this time another thread
/// may take the permit over, because the snapshot may never be written.
const KEEP_MAX: Duration = Duration::from_secs(30);

/// The longest time that a new holder of the permit waits for large messages to be transferred. The wait is limited
/// because the remote side of a transfer may hang.
const TRANSFER_MAX: Duration = Duration::from_secs(1);

/// The minimum size of a message that counts as a `Transfer`. Log entries are smaller than this.
pub const TRANSFER_BYTES_MIN: usize = 16 << 20;

static PERMIT: ProcessLocal<Permit> = ProcessLocal::new(Permit::new);

thread_local! {
    static SCOPES: Cell<usize> = const { Cell::new(0) };
    static FREE_BYTES: Cell<Option<usize>> = const { Cell::new(None) };
    static STAGE: Cell<Stage> = const { Cell::new(Stage::Without) };
}

/// What a thread last did with the permit.
#[derive(Clone, Copy, PartialEq)]
enum Stage {
    Without,
    Working,
    /// The thread kept the permit after its work. Another thread may have taken it over since then.
    Keeping,
}

/// A guard that allows its thread to take the permit. Scopes nest, and dropping the outermost one releases the permit.
#[derive(Debug)]
pub struct Scope(PhantomData<*const ()>);

impl Scope {
    /// Begins a scope, without the permit.
    pub fn enter() -> Self {
        SCOPES.set(SCOPES.get() + 1);
        Self(PhantomData)
    }

    /// Begins a scope, and waits for the permit.
    pub fn with_permit() -> Self {
        let scope = Self::enter();
        take();
        scope
    }
}

impl Drop for Scope {
    fn drop(&mut self) {
        SCOPES.set(SCOPES.get() - 1);
        if SCOPES.get() == 0 {
            finish(|_| false);
        }
    }
}

/// A guard that marks a large message as being sent or received, until it is dropped.
pub struct Transfer {
    permit: &'static Permit,
    deadline: Instant,
}

impl Transfer {
    /// Registers the transfer of a message of `bytes`, or returns `None` if the message is small. Never blocks.
    pub fn begin_if_large(bytes: usize) -> Option<Self> {
        (bytes >= TRANSFER_BYTES_MIN).then(|| PERMIT.begin_transfer(Instant::now() + TRANSFER_MAX))
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        let mut state = self.permit.state.lock();
        if let Some(nth) = state.transfers.iter().position(|deadline| *deadline == self.deadline) {
            state.transfers.swap_remove(nth);
        }
        self.permit.changed.notify_all();
    }
}

/// Sets how much memory this thread's work may take without the permit. By default there is no limit.
pub fn set_free_bytes(bytes: usize) {
    FREE_BYTES.set(Some(bytes));
}

/// The limit that [`set_free_bytes`] has set for this thread.
#[inline]
pub fn free_bytes() -> Option<usize> {
    FREE_BYTES.get()
}

/// Declares that this thread's current work uses `bytes` of memory. If that exceeds
/// [the thread's limit](set_free_bytes), waits for the permit. Outside a [`Scope`], this does nothing.
#[inline]
pub fn need(bytes: usize) {
    if free_bytes().is_some_and(|free| bytes > free) && SCOPES.get() > 0 {
        take();
    }
}

/// Ends a piece of work. If this thread holds the permit, `keeps` decides what happens to it: the thread keeps the
/// permit if `keeps` returns true, and releases it otherwise.
///
/// The argument of `keeps` says whether the thread had already kept the permit after earlier work. Once the thread has
/// kept the permit for `KEEP_MAX`, it is released without calling `keeps`.
pub fn finish(keeps: impl FnOnce(bool) -> bool) {
    if STAGE.get() != Stage::Without {
        let is_kept = PERMIT.finish(thread::current().id(), KEEP_MAX, keeps);
        STAGE.set(if is_kept { Stage::Keeping } else { Stage::Without });
    }
}

fn take() {
    if STAGE.replace(Stage::Working) != Stage::Working {
        PERMIT.take(thread::current().id());
        PERMIT.wait_for_transfers(Instant::now() + TRANSFER_MAX);
    }
}

struct Permit {
    state: Mutex<State>,
    /// Notified when the holder finishes its work, whether or not it keeps the permit, and when a transfer ends.
    changed: Condvar,
}

struct State {
    holder: Option<Holder>,
    /// Oldest first.
    waiting: VecDeque<ThreadId>,
    /// The deadline of each transfer.
    transfers: Vec<Instant>,
}

#[derive(Clone, Copy)]
struct Holder {
    thread: ThreadId,
    is_working: bool,
    /// When the thread's right to keep the permit expires. It is set when the thread first keeps it, and never
    /// extended.
    kept_until: Option<Instant>,
}

impl Permit {
    const fn new() -> Self {
        let state =
            Mutex::new(State { holder: None, waiting: VecDeque::new(), transfers: Vec::new() });
        Self { state, changed: Condvar::new() }
    }

    fn take(&self, me: ThreadId) {
        let mut state = self.state.lock();
        if let Some(holder) = state.holder.as_mut().filter(|holder| holder.thread == me) {
            holder.is_working = true;
            return;
        }

        state.waiting.push_back(me);
        loop {
            let is_next = state.waiting.front() == Some(&me);
            match state.holder {
                None if is_next => break,
                Some(Holder { is_working: false, kept_until: Some(until), .. }) if is_next => {
                    if Instant::now() >= until {
                        break;
                    }
                    self.changed.wait_until(&mut state, until);
                }
                _ => self.changed.wait(&mut state),
            }
        }
        state.waiting.pop_front();
        state.holder = Some(Holder { thread: me, is_working: true, kept_until: None });
    }

    fn begin_transfer(&'static self, deadline: Instant) -> Transfer {
        self.state.lock().transfers.push(deadline);
        Transfer { permit: self, deadline }
    }

    /// Waits until all transfers have ended or are overdue, but not beyond `limit`.
    fn wait_for_transfers(&self, limit: Instant) {
        let mut state = self.state.lock();
        while let Some(until) = state.transfers.iter().max().map(|latest| limit.min(*latest))
            && Instant::now() < until
        {
            self.changed.wait_until(&mut state, until);
        }
    }

    /// Returns whether the thread `me` still has the permit.
    fn finish(&self, me: ThreadId, keep_max: Duration, keeps: impl FnOnce(bool) -> bool) -> bool {
        let mut state = self.state.lock();
        let Some(holder) = state.holder.filter(|holder| holder.thread == me) else { return false };

        let now = Instant::now();
        let until = holder.kept_until.unwrap_or(now + keep_max);
        let is_kept = now < until && keeps(holder.kept_until.is_some());
        let kept = Holder { is_working: false, kept_until: Some(until), ..holder };
        state.holder = is_kept.then_some(kept);
        self.changed.notify_all();
        is_kept
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    fn has_permit() -> bool {
        PERMIT.state.lock().holder.is_some_and(|holder| holder.thread == thread::current().id())
    }

    #[test]
    fn work_waits_until_a_transfer_ends_or_is_overdue() {
        static OWN: Permit = Permit::new();

        let soon = Instant::now() + Duration::from_millis(50);
        let late = soon + Duration::from_secs(60);
        let _hung = OWN.begin_transfer(soon);
        OWN.wait_for_transfers(late);
        assert!(Instant::now() >= soon);

        let transfer = OWN.begin_transfer(late);
        thread::scope(|scope| {
            scope.spawn(|| drop(transfer));
            OWN.wait_for_transfers(late);
            assert_eq!(OWN.state.lock().transfers, [soon]);
        });
        assert!(Instant::now() < late);
    }

    #[test]
    fn only_large_work_takes_the_permit_and_the_outermost_scope_returns_it() {
        set_free_bytes(100);
        need(101);
        assert!(!has_permit(), "nothing would return it");

        let outer = Scope::enter();
        need(100);
        assert!(!has_permit());
        need(101);
        drop(Scope::with_permit());
        assert!(has_permit());

        finish(|was_kept| !was_kept);
        assert!(has_permit());
        drop(outer);
        assert!(!has_permit());
    }

    #[test]
    fn a_kept_permit_holds_others_back_and_they_get_it_in_order() {
        let permit = &Permit::new();
        let me = thread::current().id();
        permit.take(me);
        assert!(permit.finish(me, KEEP_MAX, |_| true));

        let (sender, order) = mpsc::channel();
        thread::scope(|scope| {
            for nth in 1..=3 {
                let sender = sender.clone();
                scope.spawn(move || {
                    permit.take(thread::current().id());
                    sender.send(nth).unwrap();
                    permit.finish(thread::current().id(), KEEP_MAX, |_| false);
                });
                while permit.state.lock().waiting.len() < nth {
                    assert!(order.try_recv().is_err(), "the permit is kept");
                    thread::yield_now();
                }
            }

            // A thread that has kept the permit can start new work at once. It must not queue behind the threads that
            // are waiting for the permit.
            permit.take(me);
            assert!(!permit.finish(me, KEEP_MAX, |_| false));
        });
        assert_eq!(order.try_iter().collect::<Vec<_>>(), [1, 2, 3]);
    }

    #[test]
    fn a_permit_that_is_kept_for_too_long_passes_on() {
        let permit = &Permit::new();
        let me = thread::current().id();
        permit.take(me);
        assert!(permit.finish(me, Duration::from_millis(1), |_| true));

        thread::scope(|scope| _ = scope.spawn(|| permit.take(thread::current().id())));
        assert!(!permit.finish(me, KEEP_MAX, |_| true));
    }
}
