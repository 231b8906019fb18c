//! The descriptors of simulated objects, and what each `epoll` instance watches.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::c_int;

use crate::host::Host;
use crate::scheduler::ObjectId;
use crate::tcp::{Errno, Network};

/// Simulated descriptors begin here, far above the real ones. None is given twice.
const FIRST: c_int = 1 << 30;

pub(crate) fn is_simulated(descriptor: c_int) -> bool {
    descriptor >= FIRST
}

/// An object in an `epoll` instance, or its readiness.
#[derive(Clone, Copy)]
pub(crate) struct Watch {
    pub(crate) flags: c_int,
    pub(crate) token: u64,
}

#[derive(Clone, Copy)]
struct Entry {
    host: Host,
    object: ObjectId,
}

#[derive(Default)]
pub(crate) struct Descriptors {
    pub(crate) epolls: BTreeMap<ObjectId, BTreeMap<ObjectId, Watch>>,
    /// The `eventfd`s that were written to since `epoll` last reported them. So they are edge-triggered.
    pub(crate) signalled: BTreeSet<ObjectId>,
    entries: BTreeMap<c_int, Entry>,
    given: c_int,
}

impl Descriptors {
    pub(crate) fn add(&mut self, host: Host, object: ObjectId) -> c_int {
        self.given += 1;
        self.entries.insert(FIRST + self.given, Entry { host, object });
        FIRST + self.given
    }

    pub(crate) fn object(&self, descriptor: c_int) -> Result<ObjectId, Errno> {
        self.entries.get(&descriptor).map(|entry| entry.object).ok_or(libc::EBADF)
    }

    pub(crate) fn of_host(&self, host: Host) -> Vec<c_int> {
        let entries = self.entries.iter().filter(|(_, entry)| entry.host == host);
        entries.map(|(&descriptor, _)| descriptor).collect()
    }

    /// Returns the object, if this was its last descriptor.
    pub(crate) fn remove(&mut self, descriptor: c_int) -> Result<Option<ObjectId>, Errno> {
        let Entry { object, .. } = self.entries.remove(&descriptor).ok_or(libc::EBADF)?;
        if self.entries.values().any(|entry| entry.object == object) {
            return Ok(None);
        }

        self.epolls.remove(&object);
        self.signalled.remove(&object);
        for watched in self.epolls.values_mut() {
            watched.remove(&object);
        }
        Ok(Some(object))
    }

    /// The flags that a watch of `object` would report now.
    pub(crate) fn ready_flags(&self, object: ObjectId, wanted: c_int, network: &Network) -> c_int {
        let flags = match network.get(object) {
            Some(socket) => socket.readiness(),
            None if self.signalled.contains(&object) => libc::EPOLLIN,
            None => 0,
        };
        flags & (wanted | libc::EPOLLERR | libc::EPOLLHUP)
    }

    /// Takes at most `count_max` events of an `epoll` instance.
    pub(crate) fn take_events(
        &mut self,
        epoll: ObjectId,
        count_max: usize,
        network: &Network,
    ) -> Result<Vec<Watch>, Errno> {
        let mut events = Vec::new();
        for (&object, watch) in self.epolls.get(&epoll).ok_or(libc::EINVAL)? {
            let flags = self.ready_flags(object, watch.flags, network);
            if flags != 0 && events.len() < count_max {
                events.push(Watch { flags, token: watch.token });
                self.signalled.remove(&object);
            }
        }
        Ok(events)
    }
}
