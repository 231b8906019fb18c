//! Reserves the machine for one cluster, for processor-intensive tests. If they ran alongside eleven other clusters,
//! their nodes would wait for a processor longer than the election and request time-outs.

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

/// Waits until no test has running nodes, including the caller's. Afterwards only this thread can acquire shares,
/// until it has dropped all of them.
pub(crate) fn reserve() -> Share {
    let mut users = USERS.lock();
    FREED.wait_while(&mut users, |users| users.shares > 0);
    *users = Users { shares: 1, reserved_by: Some(thread::current().id()) };
    Share(())
}

/// This takes precedence over waiting reservations, because a test may start a second cluster.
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
