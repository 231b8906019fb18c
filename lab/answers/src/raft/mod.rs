//! Raft, as in Figures 2 and 13 of the paper (labs 2A to 2D).
//!
//! One lock guards the `State`. Its methods are the paper's rules, and none of them waits:
//! `election.rs` has 2A, `replication.rs` 2B, `state.rs` the persistence of 2C, and `snapshots.rs`
//! 2D. This file has the threads:
//!
//! | thread | its work |
//! |---|---|
//! | ticker | begins an election when the time-out has passed |
//! | sender | decides when a leader sends to each follower |
//! | applier | sends committed entries on the apply channel |
//! | one for each call | waits for the reply, and hands it to the state |
//!
//! No thread holds the lock while it calls or sends. So the state may have changed when a reply
//! arrives, and each `on_…_reply` first checks that the reply still matters.

mod election;
mod log;
mod messages;
mod replication;
mod snapshots;
mod state;

use std::sync::Arc;

use oarlock_lab::rt::{self, Condvar, Mutex, Sender};
use oarlock_lab::{
    ApplyMsg, End, Handlers, Index, Inspection, LabRaft, Persister, Role, Rpc, Term,
};

use self::replication::Message;
use self::state::State;

/// A handle on one peer.
#[derive(Clone)]
pub struct Raft(Arc<Shared>);

struct Shared {
    peers: Vec<End>,
    state: Mutex<State>,
    /// The leader may have something to send.
    sendable: Condvar,
    /// There is something to apply.
    appliable: Condvar,
}

impl LabRaft for Raft {
    fn make(peers: Vec<End>, me: usize, persister: Persister, apply: Sender<ApplyMsg>) -> Self {
        let state = Mutex::new(State::restore(me, peers.len(), persister));
        let raft = Self(Arc::new(Shared {
            peers,
            state,
            sendable: Condvar::new(),
            appliable: Condvar::new(),
        }));
        let ticker = raft.clone();
        let sender = raft.clone();
        let applier = raft.clone();
        rt::spawn(move || ticker.run_ticker());
        rt::spawn(move || sender.run_sender());
        rt::spawn(move || applier.run_applier(&apply));
        raft
    }

    fn serve(&self, handlers: &mut Handlers) {
        handlers.add(self, |raft, args| raft.step(|state| state.request_vote(args)));
        handlers.add(self, |raft, args| raft.step(|state| state.append_entries(args)));
        handlers.add(self, |raft, args| raft.step(|state| state.install_snapshot(args)));
    }

    fn get_state(&self) -> (Term, bool) {
        let state = self.0.state.lock();
        (state.current_term, state.role == Role::Leader)
    }

    fn start(&self, command: Vec<u8>) -> Option<(Index, Term)> {
        self.step(|state| state.start(command))
    }

    fn snapshot(&self, index: Index, snapshot: Vec<u8>) {
        self.step(|state| state.compact(index, snapshot));
    }

    fn inspect(&self) -> Inspection {
        self.0.state.lock().inspect()
    }
}

impl Raft {
    /// Changes the state, and wakes the threads that have work because of the change.
    fn step<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.0.state.lock();
        let result = change(&mut state);
        if state.others().any(|peer| state.is_send_due(peer)) {
            self.0.sendable.notify_one();
        }
        if state.last_applied < state.commit_index {
            self.0.appliable.notify_one();
        }
        result
    }

    /// Calls `peer` in a new thread, because a call may take seconds. If a reply arrives,
    /// `on_reply` gets it together with the call's arguments.
    fn call<A: Rpc + Send>(
        &self,
        peer: usize,
        args: A,
        on_reply: fn(&mut State, usize, &A, &A::Reply),
    ) {
        let raft = self.clone();
        rt::spawn(move || {
            if let Some(reply) = raft.0.peers[peer].call(&args) {
                raft.step(|state| on_reply(state, peer, &args, &reply));
            }
        });
    }

    fn run_ticker(&self) {
        loop {
            let mut state = self.0.state.lock();
            if let Some(args) = state.tick() {
                for peer in state.others() {
                    self.call(peer, args.clone(), State::on_vote_reply);
                }
            }
            let left = state.election_deadline - rt::now();
            drop(state);
            rt::sleep(left);
        }
    }

    fn run_sender(&self) {
        let mut state = self.0.state.lock();
        loop {
            for peer in state.others() {
                match state.take_message(peer) {
                    Some(Message::Entries(args)) => self.call(peer, args, State::on_append_reply),
                    Some(Message::Snapshot(args)) => {
                        self.call(peer, args, State::on_snapshot_reply);
                    }
                    None => {}
                }
            }
            state = match state.next_heartbeat() {
                Some(deadline) => self.0.sendable.wait_until(state, deadline),
                None => self.0.sendable.wait(state),
            };
        }
    }

    /// Only this thread sends on `apply`, so the messages are in order.
    fn run_applier(&self, apply: &Sender<ApplyMsg>) {
        loop {
            let mut state = self.0.state.lock();
            while state.last_applied == state.commit_index {
                state = self.0.appliable.wait(state);
            }
            let message = state.take_next_to_apply();
            // The channel's reader may call `snapshot`, which takes the lock.
            drop(state);
            if apply.send(message).is_err() {
                return;
            }
        }
    }
}
