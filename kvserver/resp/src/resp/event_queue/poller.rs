//! Waits for many sockets at once with `epoll`. Other threads end the wait through an `eventfd`.

use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::time::{Duration, Instant};

use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::event::{EventfdFlags, Timespec, eventfd};
use rustix::io::Errno;

/// The token of the `eventfd`, which no socket may have.
const WAKE_TOKEN: u64 = u64::MAX;

/// The most sockets that one wait reports. The next wait reports the others.
const EVENTS_MAX: usize = 256;

/// One wait is at most this long, because `epoll` refuses a time-out of more than 24 days.
const WAIT_MAX: Duration = Duration::from_secs(3600);

/// The readiness to wait for on a socket. A hang-up or an error is always reported.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::resp) struct Interest {
    pub(in crate::resp) read: bool,
    pub(in crate::resp) write: bool,
    /// The end of the input, even behind bytes that are not read.
    pub(in crate::resp) end: bool,
}

impl Interest {
    fn flags(self) -> EventFlags {
        let mut flags = EventFlags::empty();
        flags.set(EventFlags::IN, self.read);
        flags.set(EventFlags::OUT, self.write);
        flags.set(EventFlags::RDHUP, self.end);
        flags
    }
}

/// A socket that is ready. If none of the fields says why, it is writable.
#[derive(Clone, Copy, Debug)]
pub(in crate::resp) struct Ready {
    pub(in crate::resp) token: u64,
    pub(in crate::resp) is_readable: bool,
    /// Whether the other side has closed its sending direction, if that was waited for.
    pub(in crate::resp) has_ended: bool,
    /// Whether both directions are closed, or the socket has an error.
    pub(in crate::resp) is_gone: bool,
}

/// A set of sockets to wait for, each identified by a token.
pub(in crate::resp) struct Poller {
    epoll: OwnedFd,
    eventfd: OwnedFd,
}

impl Poller {
    pub(in crate::resp) fn new() -> io::Result<Self> {
        let epoll = epoll::create(CreateFlags::CLOEXEC)?;
        let eventfd = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;

        // Edge-triggered: each write ends one wait, and the counter never has to be read.
        let flags = EventFlags::IN | EventFlags::ET;
        epoll::add(&epoll, &eventfd, EventData::new_u64(WAKE_TOKEN), flags)?;
        Ok(Self { epoll, eventfd })
    }

    /// Adds `socket`, level-triggered: every wait reports it for as long as it is ready.
    pub(in crate::resp) fn add(
        &self,
        socket: impl AsFd,
        token: u64,
        interest: Interest,
    ) -> io::Result<()> {
        assert_ne!(token, WAKE_TOKEN, "the token is reserved for the eventfd");
        Ok(epoll::add(&self.epoll, socket, EventData::new_u64(token), interest.flags())?)
    }

    /// Changes the readiness to wait for on `socket`.
    pub(in crate::resp) fn modify(
        &self,
        socket: impl AsFd,
        token: u64,
        interest: Interest,
    ) -> io::Result<()> {
        Ok(epoll::modify(&self.epoll, socket, EventData::new_u64(token), interest.flags())?)
    }

    pub(in crate::resp) fn remove(&self, socket: impl AsFd) -> io::Result<()> {
        Ok(epoll::delete(&self.epoll, socket)?)
    }

    /// Ends the current wait, or the next one if no thread is waiting.
    pub(super) fn wake(&self) {
        match rustix::io::write(&self.eventfd, &1u64.to_ne_bytes()) {
            // `EAGAIN` means that the counter is full, which would take 2^64 calls.
            Ok(_) | Err(Errno::AGAIN) => {}
            Err(error) => log::error!(target: "CLNT", "an event loop cannot be woken: {error}"),
        }
    }

    /// Blocks until a socket is ready, `deadline` passes, or [`wake`](Self::wake) is called.
    /// Returns the sockets that are ready.
    pub(in crate::resp) fn wait(&self, deadline: Option<Instant>) -> io::Result<Vec<Ready>> {
        let timeout = deadline.map(|at| at.saturating_duration_since(Instant::now()));
        let timeout = timeout.and_then(|timeout| Timespec::try_from(timeout.min(WAIT_MAX)).ok());

        let mut buffer = [MaybeUninit::<Event>::uninit(); EVENTS_MAX];
        let events = match epoll::wait(&self.epoll, &mut buffer, timeout.as_ref()) {
            Ok((events, _)) => events,
            Err(Errno::INTR) => return Ok(Vec::new()),
            Err(error) => return Err(error.into()),
        };

        let ready_of = |&Event { flags, data }: &Event| Ready {
            token: data.u64(),
            is_readable: flags.contains(EventFlags::IN),
            has_ended: flags.contains(EventFlags::RDHUP),
            is_gone: flags.intersects(EventFlags::HUP | EventFlags::ERR),
        };
        let mut ready: Vec<Ready> = events.iter().map(ready_of).collect();
        ready.retain(|it| it.token != WAKE_TOKEN);
        Ok(ready)
    }
}
