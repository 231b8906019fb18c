//! The descriptors of simulated objects, and what each `epoll` instance watches.

use std::ffi::c_int;

use crate::host::Host;
use crate::number_map::NumberMap;
use crate::processes::ProcessId;
use crate::scheduler::ObjectId;
use crate::tcp::{Errno, Network};

/// The first descriptor number for simulated objects. It is far above the numbers of real descriptors, so the two
/// cannot collide. Simulated numbers are never reused.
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

/// The host and the process that have opened a descriptor. The descriptor is closed when that host is killed or that
/// process exits.
#[derive(Clone, Copy)]
pub(crate) struct Owner {
    pub(crate) host: Host,
    pub(crate) process: ProcessId,
}

#[derive(Clone, Copy)]
struct Entry {
    owner: Owner,
    object: ObjectId,
}

/// A socket, an `epoll` instance or an `eventfd` that has a descriptor.
#[derive(Default)]
struct Object {
    descriptors: usize,
    /// The `epoll` instances that watch it.
    watches: Vec<(ObjectId, Watch)>,
    /// For an `eventfd`: whether it has been written to since `epoll` last reported it. `epoll` reports an `eventfd`
    /// only while this is set, so it is always edge-triggered.
    is_signalled: bool,
}

#[derive(Default)]
pub(crate) struct Descriptors {
    entries: NumberMap<c_int, Entry>,
    objects: NumberMap<ObjectId, Object>,
    /// For each `epoll` instance, the objects that may be ready. As in Linux, a wait looks only at these.
    ready_lists: NumberMap<ObjectId, Vec<ObjectId>>,
    given: c_int,
}

impl Descriptors {
    pub(crate) fn add(&mut self, owner: Owner, object: ObjectId) -> c_int {
        self.given += 1;
        self.entries.insert(FIRST + self.given, Entry { owner, object });
        self.objects.entry(object).or_default().descriptors += 1;
        FIRST + self.given
    }

    pub(crate) fn add_epoll(&mut self, owner: Owner, epoll: ObjectId) -> c_int {
        self.ready_lists.insert(epoll, Vec::new());
        self.add(owner, epoll)
    }

    pub(crate) fn object(&self, descriptor: c_int) -> Result<ObjectId, Errno> {
        self.entries.get(&descriptor).map(|entry| entry.object).ok_or(libc::EBADF)
    }

    /// The descriptors of the chosen owners, the oldest first.
    pub(crate) fn of(&self, is_chosen: impl Fn(Owner) -> bool) -> Vec<c_int> {
        let entries = self.entries.iter().filter(|(_, entry)| is_chosen(entry.owner));
        let mut descriptors: Vec<c_int> = entries.map(|(&descriptor, _)| descriptor).collect();
        descriptors.sort_unstable();
        descriptors
    }

    /// Returns the object, if this was its last descriptor.
    pub(crate) fn remove(&mut self, descriptor: c_int) -> Result<Option<ObjectId>, Errno> {
        let Entry { object, .. } = self.entries.remove(&descriptor).ok_or(libc::EBADF)?;
        let descriptors = &mut self.open_object(object).descriptors;
        *descriptors -= 1;
        if *descriptors > 0 {
            return Ok(None);
        }

        self.objects.remove(&object);
        self.ready_lists.remove(&object);
        Ok(Some(object))
    }

    fn open_object(&mut self, object: ObjectId) -> &mut Object {
        self.objects.get_mut(&object).expect("the object has a descriptor")
    }

    /// Notes a write to an `eventfd`.
    pub(crate) fn signal(&mut self, eventfd: ObjectId) {
        self.open_object(eventfd).is_signalled = true;
    }

    pub(crate) fn is_epoll(&self, object: ObjectId) -> bool {
        self.ready_lists.contains_key(&object)
    }

    pub(crate) fn watch_of(&self, epoll: ObjectId, object: ObjectId) -> Option<Watch> {
        let mut watches = self.objects.get(&object)?.watches.iter();
        watches.find(|(watcher, _)| *watcher == epoll).map(|&(_, watch)| watch)
    }

    /// Adds or replaces the watch of `object` in `epoll`, or with `None` removes it.
    pub(crate) fn set_watch(&mut self, epoll: ObjectId, object: ObjectId, watch: Option<Watch>) {
        let watches = &mut self.open_object(object).watches;
        watches.retain(|(watcher, _)| *watcher != epoll);
        watches.extend(watch.map(|watch| (epoll, watch)));
    }

    /// The flags that a watch of `object` would report now.
    pub(crate) fn ready_flags(&self, object: ObjectId, wanted: c_int, network: &Network) -> c_int {
        let flags = match network.get(object) {
            Some(socket) => socket.readiness(),
            None if self.objects.get(&object).is_some_and(|it| it.is_signalled) => libc::EPOLLIN,
            None => 0,
        };
        flags & (wanted | libc::EPOLLERR | libc::EPOLLHUP)
    }

    /// Adds `object` to the ready list of each `epoll` instance that watches it for an event that is now pending. Calls
    /// `wake` for each of those instances.
    pub(crate) fn announce(
        &mut self,
        object: ObjectId,
        network: &Network,
        mut wake: impl FnMut(ObjectId),
    ) {
        let Some(Object { watches, .. }) = self.objects.get(&object) else { return };
        for &(epoll, watch) in watches {
            if self.ready_flags(object, watch.flags, network) != 0
                && let Some(ready_list) = self.ready_lists.get_mut(&epoll)
            {
                if !ready_list.contains(&object) {
                    ready_list.push(object);
                }
                wake(epoll);
            }
        }
    }

    /// Takes at most `count_max` events of an `epoll` instance.
    pub(crate) fn take_events(
        &mut self,
        epoll: ObjectId,
        count_max: usize,
        network: &Network,
    ) -> Result<Vec<Watch>, Errno> {
        let mut ready_list = std::mem::take(self.ready_lists.get_mut(&epoll).ok_or(libc::EINVAL)?);
        let mut events = Vec::new();
        ready_list.retain(|&object| {
            let Some(watch) = self.watch_of(epoll, object) else { return false };
            let flags = self.ready_flags(object, watch.flags, network);
            if flags != 0 && events.len() < count_max {
                events.push(Watch { flags, token: watch.token });
                self.open_object(object).is_signalled = false;
            }
            flags != 0
        });

        // Move the reported objects to the end, so that the next wait starts with those that did not fit into this one.
        ready_list.rotate_left(events.len());
        self.ready_lists.insert(epoll, ready_list);
        Ok(events)
    }
}
