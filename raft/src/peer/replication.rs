//! Sends messages to the other members, and passes their replies to the rules (sections 5.3 and 7).
//! [`PeerSenders`] decides which thread sends.
//!
//! [`PeerSenders`]: super::senders::PeerSenders

use std::sync::Arc;
use std::time::Instant;

use oarlock_rpc_core::codec::{self, Wire};
use oarlock_rpc_core::{Completion, End, Method};
use oarlock_sync::MutexGuard;

use super::senders::Outbound;
use super::{Shared, State};
use crate::cluster::Peers;
use crate::message::{APPEND_ENTRIES, INSTALL_SNAPSHOT, TIMEOUT_NOW};
use crate::peer_header::PeerHeader;
use crate::rules::{Due, Outgoing, Rules};
use crate::types::PeerId;

/// The replication thread, which sends the messages that no other thread sends.
pub(crate) fn replication_thread(shared: &Arc<Shared>) {
    let due = |state: &mut State, now| match state.senders.take_due(&mut state.rules, now) {
        Due::At(_) | Due::WhenWoken if state.has_settled_reads() => Due::Now(Vec::new()),
        due => due,
    };
    while let Ok(outbound) = shared.wait(&shared.entries_to_send, due) {
        shared.send(outbound);
    }
}

impl Shared {
    /// Sets or removes the connection to a member.
    pub(crate) fn set_end(&self, member: PeerId, end: Option<Arc<dyn End>>) {
        let before = self.state.lock().senders.set(member, end);
        self.entries_to_send.notify_all();
        // Dropping a connection runs its completions, which take the lock.
        drop(before);
    }

    /// The connections to all other members.
    pub(crate) fn ends(&self) -> Peers {
        self.state.lock().senders.ends()
    }

    /// Ends a step, releases the lock, and sends the short messages that resulted from the step.
    pub(super) fn end_step_and_send(&self, mut guard: MutexGuard<'_, State>, now: Instant) {
        let state = &mut *guard;
        self.write_instantly(state, now);
        let settled_reads = state.take_settled_reads();
        let may_have_messages = state.rules.take_entries_to_send();
        let outbound = if may_have_messages {
            state.senders.take_short(&mut state.rules, now)
        } else {
            Vec::new()
        };

        self.end_step(state);
        drop(guard);
        if !outbound.is_empty() {
            self.send(outbound);
        }
        for (done, result) in settled_reads {
            done(result);
        }
    }

    /// Sends the messages, and then releases the exclusive right to send to each of their receivers
    /// (`senders.rs`).
    fn send(&self, outbound: Vec<Outbound>) {
        let shared = self.this.upgrade().expect("a borrowed value has an owner");
        let senders = outbound.iter().map(|out| (out.peer, Arc::clone(&out.end))).collect();
        let _taken = TakenSenders { shared: self, senders };
        for Outbound { peer, end, send } in outbound {
            start(&shared, (peer, &*end), send);
        }
    }
}

/// A guard for the exclusive rights to send to some followers (`senders.rs`). Dropping the guard
/// releases those rights.
struct TakenSenders<'a> {
    shared: &'a Shared,
    senders: Vec<(PeerId, Arc<dyn End>)>,
}

impl Drop for TakenSenders<'_> {
    fn drop(&mut self) {
        let mut guard = self.shared.state.lock();
        let state = &mut *guard;
        state.senders.give_back(&self.senders, &mut state.rules, oarlock_sync::now());
        self.shared.end_step(state);
    }
}

/// Sends `message`, and arranges for the rules to get the reply.
fn start(shared: &Arc<Shared>, to: (PeerId, &dyn End), message: Outgoing) {
    let peer = to.0;
    match message {
        Outgoing::Append(args, sent, header) => {
            // Verify the entries that were spilled to temporary files. If their bytes were
            // corrupted there, the follower would store them under a new, valid checksum.
            if let Err(error) = args.entries.iter().try_for_each(|entry| entry.data.check()) {
                return shared.fail(&error);
            }
            let term = args.term;
            call(shared, to, APPEND_ENTRIES, (&args, header), move |rules, reply, now| {
                rules.on_append_reply(peer, term, &sent, reply.as_ref(), now);
            });
        }
        Outgoing::Chunk(snapshot, sent, header) => {
            // Verify the chunk first: the follower would store damaged bytes under a new, valid
            // checksum.
            if let Err(error) = sent.check(&snapshot) {
                return shared.fail(&error);
            }
            let args = sent.of(&snapshot);
            call(shared, to, INSTALL_SNAPSHOT, (&args, header), move |rules, reply, now| {
                rules.on_chunk_reply(peer, &sent, reply.as_ref(), now);
            });
        }
        Outgoing::TimeoutNow(args) => {
            let term = args.term;
            let request = (&args, PeerHeader::default());
            call(shared, to, TIMEOUT_NOW, request, move |rules, reply, now| {
                rules.on_timeout_now_reply(term, reply.as_ref(), now);
            });
        }
    }
}

/// Sends a request without waiting. `on_reply` runs as a step of the rules, possibly before this
/// function returns.
///
/// It gets `None` if the call failed, if the reply cannot be decoded, or if the reply comes from
/// another cluster.
pub(super) fn call<A: Wire, R: Wire>(
    shared: &Arc<Shared>,
    (peer, end): (PeerId, &dyn End),
    method: Method,
    (args, header): (&A, PeerHeader),
    on_reply: impl FnOnce(&mut Rules, Option<R>, Instant) + Send + 'static,
) {
    let mut bytes = codec::encode(args).expect("requests are bounded below their limits");
    header.append_to(&mut bytes);
    let shared = Arc::clone(shared);
    let done = Completion::new(move |reply| {
        let reply = reply.and_then(|reply| {
            let (bytes, header) = PeerHeader::split(&reply)?;
            Some((codec::decode::<R>(bytes).ok()?, header))
        });
        // A stopped peer ignores replies.
        drop(shared.step(|rules, now| {
            let accepted = reply.filter(|(_, header)| rules.accept_reply_header(peer, header, now));
            on_reply(rules, accepted.map(|(reply, _)| reply), now);
        }));
    });
    end.start(method, bytes, done);
}
