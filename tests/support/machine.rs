//! Lets a processor-intensive test reserve the machine for its cluster. If such a test ran
//! alongside eleven other clusters, its nodes would wait for a processor for longer than the
//! election and request time-outs.

use std::thread::{self, ThreadId};

use parking_lot::{Condvar, Mutex};

static USERS: Mutex<Users> = Mutex::new(Users { shares: 0, reserved_by: None });

/// Predicate: there are no shares, and so no reservation.
static FREED: Condvar = Condvar::new();

struct Users {
    shares: usize,
    reserved_by: Option<ThreadId>,
}

/// A permit to run nodes, which is held until this value is dropped.
pub(crate) struct Share(());

/// Reserves the machine for the calling thread. Waits until no test has running nodes, so the
/// caller must not have any either. Until the caller has dropped all its `Share`s, other threads
/// cannot acquire one.
pub(crate) fn reserve() -> Share {
    let mut users = USERS.lock();
    FREED.wait_while(&mut users, |users| users.shares > 0);
    *users = Users { shares: 1, reserved_by: Some(thread::current().id()) };
    Share(())
}

/// Acquires a permit to run nodes. Waits only while another thread has the machine reserved, and
/// not for threads that are still waiting to reserve it. Otherwise a test that starts a second
/// cluster would deadlock with such a thread.
pub(crate) fn share() -> Share {
    let me = thread::current().id();
    let mut users = USERS.lock();
    FREED.wait_while(&mut users, |users| users.reserved_by.is_some_and(|owner| owner != me));
    users.shares += 1;
    Share(())
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut users = USERS.lock();
        users.shares -= 1;
        if users.shares == 0 {
            users.reserved_by = None;
            FREED.notify_all();
        }
    }
}
