//! What an event loop waits for: sockets that are ready, and what other threads have for it.
//!
//! Other threads bring new connections, answers of the store, and connections to end. The first event that is
//! put into an empty queue wakes the event loop through an eventfd.

use std::io;
use std::net::TcpStream;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_keyspace::{Answer, Answers};
use oarlock_sync::stages;
use parking_lot::Mutex;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::event::{EventfdFlags, Timespec, eventfd};
use rustix::io::Errno;

use crate::error::ExecuteError;

/// What has come since the event loop looked last.
#[derive(Default)]
pub(super) struct Events {
    /// New connections.
    pub(super) streams: Vec<TcpStream>,
    pub(super) answered: Vec<Answered>,
    /// Connections that are to end once what has come by now is answered.
    pub(super) disconnected: Vec<u64>,
    /// The port closes. Connections that are still there at this moment are closed.
    pub(super) closing: Option<Instant>,
}

/// What the store answered to a request, and the connections whose commands were in it.
pub(super) struct Answered {
    pub(super) kind: Kind,
    pub(super) asked_at: Instant,
    pub(super) write: stages::Answering,
    pub(super) parts: Vec<Part>,
    pub(super) result: Result<Answers, ExecuteError>,
}

/// One connection's part of a request.
pub(super) struct Part {
    pub(super) token: u64,
    pub(super) ops: usize,
    pub(super) is_transaction: bool,
    /// Whether the client is likely to send its next command at once.
    pub(super) returns: bool,
}

impl Answered {
    /// How long the request was under way.
    pub(super) fn took(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.asked_at)
    }

    /// Each connection that asked, and its answers.
    pub(super) fn parts(&self) -> impl Iterator<Item = (u64, Result<&[Answer], &ExecuteError>)> {
        let mut rest = self.result.as_deref();
        self.parts.iter().map(move |part| {
            let Ok(answers) = rest else { return (part.token, rest) };
            let (mine, others) = answers.split_at(part.ops);
            rest = Ok(others);
            (part.token, Ok(mine))
        })
    }
}

/// Reads stay out of the log, so they do not travel with writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Reads,
    Writes,
}

/// The events of one event loop, and the list of sockets that it waits for.
pub(super) struct EventQueue {
    pub(super) poller: Poller,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    events: Events,
    /// Whether something was put in since the event loop looked last.
    has_events: bool,
    /// The event loop has ended.
    is_closed: bool,
}

impl EventQueue {
    pub(super) fn new(poller: Poller) -> Self {
        Self { poller, state: Mutex::default() }
    }

    /// Adds an event and wakes the event loop. Returns false, with nothing added, if the loop has ended.
    pub(super) fn push(&self, add: impl FnOnce(&mut Events)) -> bool {
        let mut state = self.state.lock();
        if state.is_closed {
            return false;
        }
        add(&mut state.events);
        let is_first = !std::mem::replace(&mut state.has_events, true);
        drop(state);
        if is_first {
            self.poller.wake();
        }
        true
    }

    /// Takes everything that has come, if anything has.
    pub(super) fn take(&self) -> Option<Events> {
        let mut state = self.state.lock();
        std::mem::take(&mut state.has_events).then(|| std::mem::take(&mut state.events))
    }

    /// Takes no more events. Returns those that are left, so that they are dropped without the lock.
    pub(super) fn close(&self) -> Events {
        let mut state = self.state.lock();
        state.is_closed = true;
        std::mem::take(&mut state.events)
    }
}

/// Where a connection is: its event loop, and its number there.
pub(super) struct ClientHandle {
    pub(super) events: Arc<EventQueue>,
    pub(super) token: u64,
}

impl ClientHandle {
    /// Ends the connection once what has come by now is answered.
    pub(super) fn disconnect(&self) {
        // If the event loop has ended, so has the connection.
        let _ = self.events.push(|events| events.disconnected.push(self.token));
    }
}

/// The token of the wake-up call, which no socket has.
const WAKE: u64 = u64::MAX;

/// The most sockets one wait tells of; the others are next.
const EVENTS_MAX: usize = 256;

/// What is waited for at a socket. That it is gone is told in any case.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Interest {
    pub(super) read: bool,
    pub(super) write: bool,
}

impl Interest {
    fn flags(self) -> EventFlags {
        let mut flags = EventFlags::empty();
        flags.set(EventFlags::IN, self.read);
        flags.set(EventFlags::OUT, self.write);
        flags
    }
}

/// What is the matter with a socket: that it can be read, that it is gone, or else that it can be
/// written.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ready {
    pub(super) token: u64,
    pub(super) read: bool,
    /// Both directions have ended, or it failed.
    pub(super) gone: bool,
}

/// Sockets that are waited for, each under a token.
pub(super) struct Poller {
    list: OwnedFd,
    wake: OwnedFd,
}

impl Poller {
    pub(super) fn new() -> io::Result<Self> {
        let list = epoll::create(CreateFlags::CLOEXEC)?;
        let wake = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        // By its edges: each call is told once, and needs no reading.
        epoll::add(&list, &wake, EventData::new_u64(WAKE), EventFlags::IN | EventFlags::ET)?;
        Ok(Self { list, wake })
    }

    /// Waits for `socket` from now on. It is told again as long as it is ready.
    pub(super) fn add(&self, socket: impl AsFd, token: u64, interest: Interest) -> io::Result<()> {
        assert_ne!(token, WAKE, "that token is ours");
        Ok(epoll::add(&self.list, socket, EventData::new_u64(token), interest.flags())?)
    }

    /// Changes what is waited for.
    pub(super) fn modify(
        &self,
        socket: impl AsFd,
        token: u64,
        interest: Interest,
    ) -> io::Result<()> {
        Ok(epoll::modify(&self.list, socket, EventData::new_u64(token), interest.flags())?)
    }

    /// Waits for `socket` no more.
    pub(super) fn remove(&self, socket: impl AsFd) -> io::Result<()> {
        Ok(epoll::delete(&self.list, socket)?)
    }

    /// Makes the current wait return, or the next one.
    pub(super) fn wake(&self) {
        match rustix::io::write(&self.wake, &1u64.to_ne_bytes()) {
            // A counter that is full was not read yet, so the event loop will wake.
            Ok(_) | Err(Errno::AGAIN) => {}
            Err(error) => log::error!(target: "CLNT", "a front-end thread is not woken: {error}"),
        }
    }

    /// Waits until a socket is ready, or `deadline`, or a call to wake. Returns the sockets that are ready.
    pub(super) fn wait(&self, deadline: Option<Instant>) -> io::Result<Vec<Ready>> {
        let timeout = deadline.map(|at| at.saturating_duration_since(Instant::now()));
        let timeout = timeout.and_then(|timeout| Timespec::try_from(timeout).ok());
        let mut events: Vec<Event> = Vec::with_capacity(EVENTS_MAX);
        let room = rustix::buffer::spare_capacity(&mut events);
        match epoll::wait(&self.list, room, timeout.as_ref()) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        let ready = events.into_iter().map(|Event { flags, data }| Ready {
            token: data.u64(),
            read: flags.contains(EventFlags::IN),
            gone: flags.intersects(EventFlags::HUP | EventFlags::ERR),
        });
        Ok(ready.filter(|ready| ready.token != WAKE).collect())
    }
}

#[cfg(test)]
mod tests;
