//! Blocking commands for clerks (Rust clients outside the cluster). This module keeps a clerk's place in this node's
//! queue of blocked clients.
//!
//! The node does not execute the command. It keeps the clerk's `Kv.Wait` call open, and replies when the clerk should
//! try its command again. One thread serves all clerks, and is started when the first one calls. If a clerk stops
//! calling, it is removed from the queue, and the next blocked client is woken instead.

pub(crate) mod messages;

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::sync::Arc;
use std::task::Wake;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, unbounded};
use oarlock_front_end::listeners::{BlockedClient, Listeners};
use oarlock_keyspace::commands::{Attempt, DATA_COMMANDS, Finding, WaitingCall};
use oarlock_keyspace::{Bytes, Protocol};
use oarlock_rpc::{Completion, codec};
use oarlock_sync::threads::Thread;
use parking_lot::Mutex;

use self::messages::{HOLD, WaitCall, WaitReply, WaitStep};
use crate::service::node::Node;

/// A clerk is removed from the queue if it does not call again within this time after a reply.
const EXPIRES_AFTER: Duration = Duration::from_secs(1);

/// The memory limit for all waiting clerks, and the estimated overhead for each argument of a clerk's command.
const BYTES_MAX: usize = 32 << 20;
const ARGUMENT_BYTES: usize = 512;

/// The handle of the thread that serves the waiting clerks.
#[derive(Default)]
pub(crate) struct Waits(Mutex<State>);

#[derive(Default)]
enum State {
    #[default]
    Unused,
    Running(Sender<Event>, Thread),
    Closed,
}

enum Event {
    Call(WaitCall, Completion),
    /// The clerk with this ticket was woken, and should make an attempt.
    Woken(u64),
    Close,
}

impl Waits {
    /// Handles a clerk's call, without blocking.
    pub(crate) fn serve(&self, node: &Node, call: WaitCall, slot: Completion) {
        // A node without a leader receives no writes, and could never wake the clerk. So tell the clerk to wait at
        // another node.
        let (_, leader) = node.replicated.leader();
        let is_cut_off = leader.is_none() || node.replicated.raft().stopped().is_some();
        if is_cut_off && !matches!(call.step, WaitStep::Leave { .. }) {
            return reply(slot, WaitReply::NoPlace);
        }

        match self.events(node) {
            Some(events) => _ = events.send(Event::Call(call, slot)),
            None => reply(slot, WaitReply::NoPlace),
        }
    }

    /// Returns the channel to the thread, and starts the thread on first use.
    fn events(&self, node: &Node) -> Option<Sender<Event>> {
        let mut state = self.0.lock();
        if let State::Unused = *state {
            match start(node) {
                Ok(running) => *state = running,
                Err(error) => {
                    log::warn!(target: "CLNT", "cannot start the thread for the blocking commands of clerks: {error}");
                }
            }
        }
        let State::Running(events, _) = &*state else { return None };
        Some(events.clone())
    }

    /// Removes all waiting clerks, and refuses new ones.
    pub(crate) fn close(&self) {
        let state = std::mem::replace(&mut *self.0.lock(), State::Closed);
        if let State::Running(_, thread) = state {
            thread.finish_or_raise();
        }
    }
}

fn start(node: &Node) -> io::Result<State> {
    let (sender, events) = unbounded();
    let clerks = WaitingClerks {
        listeners: Arc::clone(&node.listeners),
        events: sender.clone(),
        by_ticket: HashMap::new(),
        deadlines: BTreeSet::new(),
        bytes: 0,
    };

    // This runs on a network thread, which the embedding program may have started outside the node's thread supervisor.
    // Enter the supervisor, so that it watches the new thread.
    let _entered = node.replicated.raft().thread_supervisor().enter();
    let thread =
        Thread::needed(format!("kv{}-waits", node.me)).spawn(move || clerks.run(&events))?;
    let close = sender.clone();
    Ok(State::Running(sender, thread.stopped_by(move || _ = close.send(Event::Close))))
}

struct ClerkWaker {
    ticket: u64,
    events: Sender<Event>,
}

impl Wake for ClerkWaker {
    fn wake(self: Arc<Self>) {
        _ = self.events.send(Event::Woken(self.ticket));
    }
}

/// The state of the thread.
struct WaitingClerks {
    listeners: Arc<Listeners>,
    events: Sender<Event>,
    by_ticket: HashMap<u64, WaitingClerk>,
    /// The deadline and the ticket of each waiting clerk.
    deadlines: BTreeSet<(Instant, u64)>,
    /// The estimated memory of all waiting clerks.
    bytes: usize,
}

struct WaitingClerk {
    blocked: BlockedClient,
    bytes: usize,
    /// The call of the sleeping clerk.
    held: Option<Completion>,
    /// When the held call gets its reply. If no call is held, when the clerk is removed from the queue.
    deadline: Instant,
}

impl WaitingClerks {
    fn run(mut self, events: &Receiver<Event>) {
        loop {
            Thread::checkpoint();
            let event = match self.deadlines.first() {
                Some((deadline, _)) => events.recv_deadline(*deadline).ok(),
                None => events.recv().ok(),
            };
            match event {
                Some(Event::Call(call, slot)) => self.on_call(call, slot),
                Some(Event::Woken(ticket)) => self.on_woken(ticket),
                Some(Event::Close) => return,
                None => {}
            }
            self.pass_deadlines(Instant::now());
        }
    }

    fn on_call(&mut self, WaitCall { ticket, step }: WaitCall, slot: Completion) {
        let (clerk, attempt) = match (step, self.remove(ticket)) {
            (WaitStep::Join(arguments), _) => match self.join(ticket, &arguments) {
                Some((clerk, attempt)) => (clerk, Some(attempt)),
                None => return reply(slot, WaitReply::NoPlace),
            },
            (WaitStep::Report { is_ready }, Some(clerk)) => {
                let finding = if is_ready { Finding::Ready } else { Finding::Nothing };
                let attempt = clerk.blocked.next_attempt(finding);
                (clerk, attempt)
            }
            (WaitStep::Renew, Some(clerk)) => {
                let attempt = clerk.blocked.take_call();
                (clerk, attempt)
            }
            (WaitStep::Leave { has_taken: true }, Some(mut clerk)) => {
                clerk.blocked.set_taken();
                return reply(slot, WaitReply::NoPlace);
            }
            (WaitStep::Leave { .. }, _) | (_, None) => return reply(slot, WaitReply::NoPlace),
        };

        self.insert(
            ticket,
            WaitingClerk { held: Some(slot), deadline: Instant::now() + HOLD, ..clerk },
        );
        if let Some(attempt) = attempt {
            self.release(ticket, attempt.into());
        }
    }

    /// Adds a clerk to the queue, and returns it with its first attempt. Returns `None` if the command does not block,
    /// or the memory limit is reached.
    fn join(&self, ticket: u64, arguments: &[Bytes]) -> Option<(WaitingClerk, Attempt)> {
        let bytes = arguments.iter().map(|argument| ARGUMENT_BYTES + argument.len()).sum();
        if self.bytes + bytes > BYTES_MAX {
            return None;
        }
        let command = DATA_COMMANDS.resolve(arguments).ok()?;
        let call = WaitingCall::of(command, arguments, 0, Protocol::Resp3)?;

        let waker = Arc::new(ClerkWaker { ticket, events: self.events.clone() });
        let (blocked, first) =
            BlockedClient::join(Arc::clone(&self.listeners), &call, false, waker.into());
        Some((WaitingClerk { blocked, bytes, held: None, deadline: Instant::now() }, first))
    }

    /// Tells a woken clerk to make an attempt, by replying to its open call. If the clerk has no open call, it is told
    /// when it next calls.
    fn on_woken(&mut self, ticket: u64) {
        let sleeping = self.by_ticket.get(&ticket).filter(|clerk| clerk.held.is_some());
        if let Some(attempt) = sleeping.and_then(|clerk| clerk.blocked.take_call()) {
            self.release(ticket, attempt.into());
        }
    }

    fn pass_deadlines(&mut self, now: Instant) {
        while let Some(&(deadline, ticket)) = self.deadlines.first()
            && deadline <= now
        {
            self.release(ticket, WaitReply::Sleep);
        }
    }

    /// Replies to the held call of a clerk. If no call is held, the clerk has stopped calling, and is removed.
    fn release(&mut self, ticket: u64, outcome: WaitReply) {
        if let Some(mut clerk) = self.remove(ticket)
            && let Some(slot) = clerk.held.take()
        {
            self.insert(ticket, WaitingClerk { deadline: Instant::now() + EXPIRES_AFTER, ..clerk });
            reply(slot, outcome);
        }
    }

    fn insert(&mut self, ticket: u64, clerk: WaitingClerk) {
        self.bytes += clerk.bytes;
        self.deadlines.insert((clerk.deadline, ticket));
        self.by_ticket.insert(ticket, clerk);
    }

    fn remove(&mut self, ticket: u64) -> Option<WaitingClerk> {
        let clerk = self.by_ticket.remove(&ticket)?;
        self.deadlines.remove(&(clerk.deadline, ticket));
        self.bytes -= clerk.bytes;
        Some(clerk)
    }
}

fn reply(slot: Completion, reply: WaitReply) {
    slot.complete(codec::encode(&reply).ok());
}

#[cfg(test)]
mod tests;
