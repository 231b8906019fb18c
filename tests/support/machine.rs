//! Gives the machine to one cluster, for the tests that keep its processors busy. Beside eleven other clusters, their
//! nodes would wait for a processor for longer than an election or a request may take.

use std::thread::{self, ThreadId};

use parking_lot::{Condvar, Mutex};

static USERS: Mutex<Users> = Mutex::new(Users { shares: 0, reserved_by: None });

/// Predicate: there are no shares, and so no reservation.
static FREED: Condvar = Condvar::new();

struct Users {
    shares: usize,
    reserved_by: Option<ThreadId>,
}

/// The right to run nodes, until it is dropped.
pub(crate) struct Share(());

/// Waits until no test has nodes, not even the caller's. Then only this thread gets shares, until it has none left.
pub(crate) fn reserve() -> Share {
    let mut users = USERS.lock();
    FREED.wait_while(&mut users, |users| users.shares > 0);
    *users = Users { shares: 1, reserved_by: Some(thread::current().id()) };
    Share(())
}

/// This goes before the reservations that wait, because a test may have two clusters.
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
