//! `epoll`, `eventfd`, `poll` and `ppoll`.

use std::ffi::c_int;
use std::time::Duration;

use libc::{epoll_event, pollfd};

use super::time::duration_at;
use super::{pipes, replace};
use crate::descriptors::{Watch, is_simulated};
use crate::scheduler::Signal;
use crate::tcp::Errno;
use crate::turn::Call;

pub(super) fn open_eventfd(call: &Call) -> c_int {
    let mut kernel = call.kernel();
    let object = kernel.scheduler.new_number();
    kernel.descriptors.add(call.owner(), object)
}

/// A negative number stands for no time-out.
fn deadline_in_millis(call: &Call, millis: c_int) -> Option<Duration> {
    call.deadline_in(u64::try_from(millis).ok().map(Duration::from_millis))
}

unsafe fn poll_entries(
    call: &Call,
    entries: *mut pollfd,
    count: libc::nfds_t,
    deadline: Option<Duration>,
) -> Result<c_int, Errno> {
    // SAFETY: the caller has `count` entries there.
    let entries = unsafe { std::slice::from_raw_parts_mut(entries, count as usize) };
    if !entries.iter().any(|entry| is_simulated(entry.fd)) {
        return pipes::poll(call, entries, deadline);
    }
    let [entry] = entries else { panic!("`poll` is simulated for one socket only") };
    let socket = call.kernel().socket_id(entry.fd)?;

    // The flags of `poll` have the values of those of `epoll`.
    loop {
        let kernel = call.kernel();
        let flags = kernel.descriptors.ready_flags(socket, entry.events.into(), &kernel.network);
        drop(kernel);
        entry.revents = flags as i16;
        if flags != 0 || !call.wait(Signal::Object(socket), deadline) {
            return Ok((flags != 0).into());
        }
    }
}

replace! {
    fn epoll_create1(flags: c_int) -> c_int,
    |call, _| {
        let mut kernel = call.kernel();
        let object = kernel.scheduler.new_number();
        Ok(kernel.descriptors.add_epoll(call.owner(), object))
    }

    fn epoll_ctl(epoll: c_int, operation: c_int, descriptor: c_int, event: *mut epoll_event) -> c_int
        where is_simulated(epoll),
    |call, _| {
        let mut kernel = call.kernel();
        let epoll = kernel.descriptors.object(epoll)?;
        let object = kernel.descriptors.object(descriptor)?;
        let is_socket = kernel.network.get(object).is_some();
        if !kernel.descriptors.is_epoll(epoll) {
            return Err(libc::EINVAL);
        }

        match (operation, kernel.descriptors.watch_of(epoll, object).is_some()) {
            (libc::EPOLL_CTL_ADD, true) => return Err(libc::EEXIST),
            (libc::EPOLL_CTL_MOD | libc::EPOLL_CTL_DEL, false) => return Err(libc::ENOENT),
            (libc::EPOLL_CTL_DEL, true) => kernel.descriptors.set_watch(epoll, object, None),
            _ => {
                // SAFETY: see the parent module.
                let event = unsafe { event.read_unaligned() };
                let flags = event.events.cast_signed();
                let is_edge_triggered = flags & libc::EPOLLET != 0;
                assert_ne!(is_edge_triggered, is_socket, "only an eventfd is edge-triggered here");
                kernel.descriptors.set_watch(epoll, object, Some(Watch { flags, token: event.u64 }));
                kernel.announce(object);
            }
        }
        Ok(0)
    }

    fn epoll_wait(epoll: c_int, events: *mut epoll_event, count_max: c_int, millis: c_int) -> c_int
        where is_simulated(epoll),
    |call, _| {
        let epoll = call.kernel().descriptors.object(epoll)?;
        let count_max = usize::try_from(count_max).map_err(|_| libc::EINVAL)?;
        let deadline = deadline_in_millis(call, millis);
        let take_events = || {
            let kernel = &mut *call.kernel();
            kernel.announce_changed_sockets();
            kernel.descriptors.take_events(epoll, count_max, &kernel.network)
        };

        // Let other threads run occasionally. Otherwise an event loop that always finds a ready socket would starve
        // them.
        call.maybe_preempt();
        let mut ready = take_events()?;
        let mut has_time = true;
        while ready.is_empty() && has_time {
            has_time = call.wait(Signal::Object(epoll), deadline);
            ready = take_events()?;
        }

        for (position, Watch { flags, token }) in ready.iter().enumerate() {
            let event = epoll_event { events: flags.cast_unsigned(), u64: *token };
            // SAFETY: the caller has room for `count_max` events.
            unsafe { events.add(position).write_unaligned(event) };
        }
        c_int::try_from(ready.len()).map_err(|_| libc::EINVAL)
    }

    fn poll(entries: *mut pollfd, count: libc::nfds_t, millis: c_int) -> c_int,
    // SAFETY: see the parent module.
    |call, _| unsafe { poll_entries(call, entries, count, deadline_in_millis(call, millis)) }

    fn ppoll(
        entries: *mut pollfd,
        count: libc::nfds_t,
        timeout: *const libc::timespec,
        signals: *const libc::sigset_t
    ) -> c_int,
    // SAFETY: see the parent module.
    |call, _| unsafe { poll_entries(call, entries, count, call.deadline_in(duration_at(timeout))) }
}
