//! A thread that serves many connections.
//!
//! In each round it reads from all sockets that are ready, sends their commands to the store
//! together, and answers each connection with one write. It blocks only in the poller.

pub(super) mod scheduling;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use std::{io, mem};

use oarlock_sync::stages;
use oarlock_sync::threads::Thread;
use rustc_hash::FxHashMap;

use self::scheduling::with_default_scheduling;
use super::connection::unconfirmed::HOLD_MAX;
use super::connection::{ClientSocket, addr_of};
use super::event_queue::{EventQueue, Events, Hold, NewConnection};
use super::server_state::drops::DropReason;
use super::serving::fan_out::{FanOut, Step};
use super::serving::leases::Leases;
use super::serving::{Disposition, Driver, PortState};

/// How many connections beyond the client limit are kept open until their first byte arrives. That
/// byte may show that a connection uses the port's other, non-Redis protocol, to which the limit
/// does not apply.
pub(super) const DETECTING_MAX: usize = 64;

/// In one round, messages are passed on for about this long.
const FAN_OUT_TIME_MAX: Duration = Duration::from_millis(2);

/// The connections of one thread. Each has a *token*, a number that is unique within this loop.
pub(super) struct EventLoop {
    events: Arc<EventQueue>,
    driver: Driver,
    leases: Leases,
    fan_out: FanOut,
    /// Whether the last round had no time for all messages.
    has_messages_left: bool,
    /// The connections by their tokens.
    sockets: FxHashMap<u64, ClientSocket>,
    /// The pending `CLIENT KILL` commands of connections that were closed with a request in flight.
    /// Each is released when that request completes.
    kills_of_closed: FxHashMap<u64, Vec<Hold>>,
    next_token: u64,
    /// The deadline and the token of each connection that has a deadline.
    deadlines: BTreeSet<(Instant, u64)>,
    /// Set while the shutdown waits for recent connections. Each has its token, and the time at which it stops being
    /// recent. The youngest connection is the last.
    recent: Option<Vec<(Instant, u64)>>,
    /// Set once the port is closing. Connections that remain at this time are dropped.
    shutdown_deadline: Option<Instant>,
    /// During shutdown, connections that pop no jobs are served until this time. A queue worker may
    /// need such a connection to record its last job.
    serves_others_until: Option<Instant>,
}

impl EventLoop {
    /// The event loop that has this `number` among those of `port`.
    pub(super) fn new(port: Arc<PortState>, number: usize) -> Self {
        Self {
            events: Arc::clone(&port.loops[number].events),
            driver: Driver::new(port, number),
            leases: Leases::default(),
            fan_out: FanOut::default(),
            has_messages_left: false,
            sockets: FxHashMap::default(),
            kills_of_closed: FxHashMap::default(),
            next_token: 0,
            deadlines: BTreeSet::new(),
            recent: None,
            shutdown_deadline: None,
            serves_others_until: None,
        }
    }

    /// Serves connections until the port has shut down.
    pub(super) fn run(mut self) -> io::Result<()> {
        while !self.has_shut_down() {
            Thread::checkpoint();
            let ready_sockets = self.events.poller.wait(self.next_deadline())?;
            self.driver.begin_round();

            for ready in ready_sockets {
                self.drive(ready.token, |driver, socket| driver.on_ready(socket, ready));
                self.driver.batches.submit_if_enough(self.driver.now);
            }
            let events = self.events.take();
            if events.is_some() || self.has_messages_left {
                self.pass_on_messages();
            }
            if let Some(events) = events {
                self.on_events(events);
            }
            self.on_deadlines();
            self.evict_while_exceeded();
            self.grant_permits();
            self.shut_down_unless_recent();
            self.update_leases();

            let port = &self.driver.port;
            self.driver
                .batches
                .set_result_budget(port.front.memory.free_bytes() / port.loops.len());
            self.driver.batches.submit(self.driver.now);
        }

        for socket in self.sockets.values() {
            if socket.has_replies() || socket.processor().is_some_and(|it| !it.is_idle()) {
                let why =
                    "the node is shutting down before the client has received all its replies";
                self.driver.port.front.stats.drops.record(DropReason::Shutdown, &socket.addr, why);
            }
        }
        Ok(())
    }

    /// Resumes the connections that have been granted the memory permit they waited for.
    fn grant_permits(&mut self) {
        // A connection may release its permit at once, which lets the next one be granted.
        while let tokens = self.driver.permits.take_granted(self.driver.now, |token| {
            self.sockets.get(&token).is_some_and(ClientSocket::is_waiting_for_store)
        }) && !tokens.is_empty()
        {
            for token in tokens {
                self.drive(token, |driver, socket| driver.on_permit(token, socket));
            }
        }
    }

    /// Checks which replies with leases have arrived, and reports the outcomes to the store.
    fn update_leases(&mut self) {
        for token in self.leases.take_due(self.driver.now) {
            self.drive(token, |_, _| Ok(Disposition::Keep));
        }
        self.leases.updates.send(&mut self.driver.batches, self.driver.now);
    }

    /// Whether the port is closing, and all its work has ended or the grace period is over.
    fn has_shut_down(&self) -> bool {
        let has_ended = || self.sockets.is_empty() && self.leases.are_ended();
        self.shutdown_deadline.is_some_and(|end| has_ended() || self.driver.now >= end)
    }

    /// When the loop must wake up even if no socket becomes ready and no event arrives.
    fn next_deadline(&self) -> Option<Instant> {
        if self.has_messages_left {
            return Some(self.driver.now);
        }
        let connection = self.deadlines.first().map(|(at, _)| *at);
        let batch = self.driver.batches.deadline();
        let permits = self.driver.permits.deadline();
        let leases = self.leases.deadline();
        let closing = self.serves_others_until.or(self.shutdown_deadline);
        let recent = self.recent.as_ref().and_then(|recent| recent.last()).map(|(until, _)| *until);
        [connection, batch, permits, leases, recent, closing].into_iter().flatten().min()
    }

    /// Handles the events that other threads have queued.
    fn on_events(&mut self, events: Events) {
        for (token, kill) in events.to_kill {
            self.drive(token, |driver, socket| driver.on_kill(token, socket, kill));
        }
        for batch in events.answered {
            self.driver.batches.on_answered(&batch, self.driver.now);
            let took = batch.took(self.driver.now);
            for (token, result) in batch.answers_by_connection() {
                if !self.sockets.contains_key(&token) {
                    self.leases.on_answers_without_connection(token, result, self.driver.now);
                    self.kills_of_closed.remove(&token);
                }
                self.driver.memory.end_request(token);
                self.drive(token, |driver, socket| driver.on_answers(token, socket, result, took));
            }
            stages::answered(batch.write);
        }

        for token in events.woken {
            self.drive(token, |driver, socket| driver.on_woken(token, socket));
        }
        for (token, event) in events.announced {
            self.drive(token, |driver, socket| driver.on_announced(token, socket, event));
        }
        for connection in events.streams {
            self.accept(connection);
        }

        for token in events.to_disconnect {
            self.drive(token, |driver, socket| driver.on_disconnect(token, socket));
        }
        if let Some(age) = events.shutdown_age {
            let sockets = self.sockets.iter();
            let mut recent: Vec<_> =
                sockets.map(|(token, it)| (it.arrival.at + age, *token)).collect();
            recent.sort_unstable();
            self.recent = Some(recent);
        }
        // The shutdown can be requested twice, and only the first request counts: if one of the
        // node's threads has failed, the port starts closing before `shutdown` is called.
        if let Some(deadline) = events.shutdown_deadline
            && self.shutdown_deadline.is_none()
        {
            self.begin_shutdown(deadline);
        }
    }

    /// Begins a shutdown that has waited for recent connections, once each of them has ended or is no longer recent.
    fn shut_down_unless_recent(&mut self) {
        let Some(recent) = &mut self.recent else { return };
        let now = self.driver.now;
        while let Some(&(until, token)) = recent.last() {
            if now < until && self.sockets.contains_key(&token) {
                return;
            }
            recent.pop();
        }

        self.recent = None;
        if self.shutdown_deadline.is_none() {
            self.begin_shutdown(now + self.driver.port.front.options.shutdown_grace);
        }
    }

    /// Starts the shutdown by disconnecting queue workers and blocked clients. The other clients
    /// are disconnected in the same round, unless the port has ever served queue workers. In that
    /// case they get a short delay, because a worker may need a second connection to record its
    /// last job.
    fn begin_shutdown(&mut self, deadline: Instant) {
        let now = self.driver.now;
        let has_workers = self.driver.port.has_workers.load(Ordering::Relaxed);
        let delay = HOLD_MAX.min(deadline.saturating_duration_since(now) / 2);
        self.shutdown_deadline = Some(deadline);
        self.serves_others_until = Some(if has_workers { now + delay } else { now });
        self.disconnect(|socket| socket.unconfirmed.is_of_worker || socket.is_sleeping());
    }

    fn disconnect(&mut self, is_chosen: impl Fn(&ClientSocket) -> bool) {
        let chosen = self.sockets.iter().filter(|(_, socket)| is_chosen(socket));
        for token in chosen.map(|(token, _)| *token).collect::<Vec<_>>() {
            self.drive(token, |driver, socket| driver.on_disconnect(token, socket));
        }
    }

    /// Delivers pub/sub messages to this loop's subscribers, within the time budget of one round.
    fn pass_on_messages(&mut self) {
        let mut until = None;
        self.has_messages_left = false;
        while !self.has_messages_left
            && let Some(step) = self.fan_out.next_step(&self.driver.port.front, &self.events)
        {
            match step {
                Step::Sorted => {}
                Step::Send(token, inbox) => {
                    self.drive(token, |driver, socket| driver.on_messages(token, socket, &inbox));
                }
                Step::Gap(why) => self.close_subscribers(why),
                Step::CaughtUp(result) => {
                    self.drive(result.token, |driver, socket| driver.on_caught_up(socket, &result));
                }
            }
            let now = Instant::now();
            self.has_messages_left = now >= *until.get_or_insert(now + FAN_OUT_TIME_MAX);
        }

        let queued = if self.has_messages_left { self.events.published_bytes() } else { 0 };
        for token in self.driver.set_message_backlog(self.fan_out.bytes() + queued) {
            self.drive(token, |driver, socket| driver.on_released(token, socket));
        }
    }

    fn close_subscribers(&mut self, why: &str) {
        let subscribers = self.sockets.iter().filter(|(_, socket)| socket.is_subscriber());
        for token in subscribers.map(|(token, _)| *token).collect::<Vec<_>>() {
            self.drive(token, |driver, socket| driver.on_gap(token, socket, why));
        }
    }

    /// Handles each connection whose deadline has passed.
    fn on_deadlines(&mut self) {
        if self.serves_others_until.take_if(|at| *at <= self.driver.now).is_some() {
            self.disconnect(|_| true);
        }

        while let Some(&(at, token)) = self.deadlines.first()
            && at <= self.driver.now
        {
            self.deadlines.pop_first();
            self.drive(token, |driver, socket| {
                // The connection may have postponed its deadline in this round.
                let is_due = socket.next_deadline().is_some_and(|at| at <= driver.now);
                socket.registered.deadline = None;
                if is_due { driver.on_deadline(token, socket) } else { Ok(Disposition::Keep) }
            });
        }
    }

    /// Begins to serve a new connection, which the listener has already counted.
    fn accept(&mut self, connection: NewConnection) {
        let NewConnection { stream, address_kind, queued_at } = connection;
        let clients_max = self.driver.port.front.clients_max();
        let connections = self.driver.port.connections.load(Ordering::Relaxed);
        let is_over_limit = connections > clients_max;
        if connections > clients_max + DETECTING_MAX {
            // There are too many connections. Try to close one that has not authenticated or has
            // not finished its TLS handshake, so that such connections cannot lock out legitimate
            // clients.
            let has_made_room =
                self.driver.port.front.needs_password() && self.close_oldest_unauthenticated();
            if !has_made_room && !self.close_oldest_handshake() {
                return self.driver.port.reject_connection(stream);
            }
        }

        let token = self.next_token;
        self.next_token += 1;
        let addr = addr_of(&stream);
        let added =
            ClientSocket::new(stream, addr.clone(), is_over_limit, address_kind, self.driver.now)
                .and_then(|socket| {
                    self.events.poller.add(&socket.stream, token, socket.registered.interest)?;
                    Ok(socket)
                });

        match added {
            Ok(mut socket) if self.shutdown_deadline.is_none() => {
                socket.count_wait_for_accept(queued_at);
                self.driver.set_opening_deadline(&mut socket);
                self.sockets.insert(token, socket);
                // This registers the connection's deadline.
                self.drive(token, |_, _| Ok(Disposition::Keep));
            }
            Ok(_) => self.uncount_connections(1),
            Err(error) => {
                let why = format_args!("its connection cannot be served: {error}");
                self.driver.port.front.stats.drops.record(DropReason::Error, &addr, why);
                self.uncount_connections(1);
            }
        }
    }

    /// Closes the oldest unauthenticated connection. Returns false if there is none.
    fn close_oldest_unauthenticated(&mut self) -> bool {
        self.close_oldest(|socket| !socket.is_authenticated())
    }

    /// Closes the oldest connection that has not completed its TLS handshake. Returns false if
    /// there is none.
    fn close_oldest_handshake(&mut self) -> bool {
        self.driver.port.tls.is_some() && self.close_oldest(ClientSocket::owes_handshake)
    }

    fn close_oldest(&mut self, is_chosen: impl Fn(&ClientSocket) -> bool) -> bool {
        let chosen = self.sockets.iter().filter(|(_, socket)| is_chosen(socket));
        let Some(oldest) = chosen.map(|(&token, _)| token).min() else { return false };
        if let Some(socket) = self.sockets.get(&oldest) {
            self.driver.port.front.record_displaced(&socket.addr);
        }
        self.remove(oldest, Disposition::Close);
        true
    }

    /// Runs `handle` on a connection, and then evicts clients if their memory is used up.
    fn drive(
        &mut self,
        token: u64,
        handle: impl FnOnce(&mut Driver, &mut ClientSocket) -> io::Result<Disposition>,
    ) {
        self.update(token, handle);
        self.evict_while_exceeded();
    }

    /// Evicts this loop's clients while client memory is exhausted and the largest consumer is one
    /// of them.
    fn evict_while_exceeded(&mut self) {
        while let Some(token) = self.driver.memory.next_to_evict() {
            self.update(token, |driver, socket| Ok(driver.on_eviction(token, socket)));
        }
    }

    /// Runs `handle` on a connection, if that connection still exists. Afterwards removes the
    /// connection, or updates its entries in the poller, the deadlines and the memory account.
    fn update(
        &mut self,
        token: u64,
        handle: impl FnOnce(&mut Driver, &mut ClientSocket) -> io::Result<Disposition>,
    ) {
        let Some(socket) = self.sockets.get_mut(&token) else { return };
        let disposition = handle(&mut self.driver, socket).unwrap_or_else(|error| {
            self.driver.on_lost(socket, &error);
            socket.unconfirmed.on_error(&error);
            Disposition::Close
        });
        if disposition != Disposition::Keep {
            return self.remove(token, disposition);
        }
        if !self.leases.update_leases_of(token, socket, self.driver.now) {
            if socket.unconfirmed.is_reset() {
                self.driver.on_lost(socket, &io::ErrorKind::ConnectionReset.into());
            } else {
                let why = "it has not received a popped element in time, so the element is returned to its key";
                self.driver.port.front.stats.drops.record(DropReason::Timeout, &socket.addr, why);
            }
            return self.remove(token, Disposition::Close);
        }

        if !socket.is_waiting_for_store() {
            socket.request.kills.clear();
        }

        let interest = socket.wanted_interest();
        if interest != socket.registered.interest {
            socket.register_interest(interest, self.driver.now);
            if let Err(error) = self.events.poller.modify(&socket.stream, token, interest) {
                let why = format_args!("its connection cannot be polled: {error}");
                self.driver.port.front.stats.drops.record(DropReason::Error, &socket.addr, why);
                return self.remove(token, Disposition::Close);
            }
        }

        let deadline = socket.next_deadline();
        if deadline != socket.registered.deadline {
            if let Some(at) = socket.registered.deadline {
                self.deadlines.remove(&(at, token));
            }
            if let Some(at) = deadline {
                self.deadlines.insert((at, token));
            }
            socket.registered.deadline = deadline;
        }

        let kept_bytes = Some(socket.kept_bytes());
        self.driver.memory.update(
            token,
            kept_bytes,
            socket.shared_bytes(),
            &mut socket.registered.memory,
        );
    }

    /// Takes a connection out of the loop, and closes it or passes it to the other protocol.
    fn remove(&mut self, token: u64, disposition: Disposition) {
        let Some(mut socket) = self.sockets.remove(&token) else { return };
        self.driver.memory.update(token, None, 0, &mut socket.registered.memory);
        self.driver.end_permit(token, &mut socket);
        if socket.is_waiting_for_store() && !socket.request.kills.is_empty() {
            self.kills_of_closed.insert(token, mem::take(&mut socket.request.kills));
        }
        if let Some(at) = socket.registered.deadline {
            self.deadlines.remove(&(at, token));
        }
        self.uncount_connections(1);

        // Remove the socket from the poller explicitly. Closing it would do that too, but a socket
        // that is handed to the port's other protocol stays open.
        if let Err(error) = self.events.poller.remove(&socket.stream) {
            log::error!(target: "CLNT", "a connection cannot be removed from the poller: {error}");
        }

        if disposition == Disposition::OtherProtocol {
            match socket.stream.set_nonblocking(false) {
                Ok(()) => with_default_scheduling(|| self.driver.port.serve_other(socket)),
                Err(error) => self.driver.on_lost(&socket, &error),
            }
        } else {
            self.leases.close(socket, self.driver.now);
        }
    }

    /// Subtracts `count` from the port's number of connections.
    fn uncount_connections(&self, count: usize) {
        self.driver.port.connections.fetch_sub(count, Ordering::Relaxed);
    }
}

impl Drop for EventLoop {
    fn drop(&mut self) {
        self.uncount_connections(self.sockets.len());
    }
}

#[cfg(test)]
mod tests;
