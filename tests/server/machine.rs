//! Gives the machine to one cluster, for the tests that keep its processors busy. Beside eleven other clusters, their
//! nodes would wait for a processor for longer than an election or a request may take.

use std::cell::Cell;

use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};

static MACHINE: RwLock<()> = RwLock::new(());

thread_local! {
    static IS_RESERVED_HERE: Cell<bool> = const { Cell::new(false) };
}

/// While this lives, only its own thread starts [`Nodes`](crate::processes::Nodes).
pub(crate) struct Reservation {
    _guard: RwLockWriteGuard<'static, ()>,
}

/// Waits until no other test has nodes. The caller must have none yet.
pub(crate) fn reserve() -> Reservation {
    let guard = MACHINE.write();
    IS_RESERVED_HERE.set(true);
    Reservation { _guard: guard }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        IS_RESERVED_HERE.set(false);
    }
}

/// What each cluster holds, unless its test has a [`Reservation`].
pub(crate) type Share = RwLockReadGuard<'static, ()>;

/// A share goes before the reservations that wait, because a test may have two clusters.
pub(crate) fn share() -> Option<Share> {
    (!IS_RESERVED_HERE.get()).then(|| MACHINE.read_recursive())
}
