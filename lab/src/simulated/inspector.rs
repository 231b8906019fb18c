//! Inspects the Raft peers whenever all threads wait, records their changes, and has the rules
//! checked.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use crate::plain::Plain;
use crate::raft::{Inspection, Term};
use crate::record::Kind;
use crate::rt::current::{fail, record};
use crate::rt::task::Process;
use crate::rt::thread::try_inspect;
use crate::rules::{Circumstances, Rules};

/// Calls a peer's `inspect`.
pub(super) type Inspect = Box<dyn Fn() -> Inspection + Send + Sync>;

pub(super) struct Inspector(Plain<State>);

struct State {
    rules: Rules,
    /// The running peers, by server.
    peers: Vec<Option<Watched>>,
}

struct Watched {
    process: Arc<Process>,
    inspect: Inspect,
    is_new: bool,
}

impl Inspector {
    pub(super) fn new(peers: usize) -> Self {
        let state = State { rules: Rules::new(peers), peers: (0..peers).map(|_| None).collect() };
        Self(Plain::new(state))
    }

    pub(super) fn watch(&self, process: &Arc<Process>, inspect: Inspect) {
        let watched = Watched { process: Arc::clone(process), inspect, is_new: true };
        self.0.lock().peers[process.server] = Some(watched);
    }

    pub(super) fn forget(&self, server: usize) {
        // The peer is dropped without the lock, because its drop may wait.
        let _forgotten = self.0.lock().peers[server].take();
    }

    /// The last state that `server` has shown.
    pub(super) fn state(&self, server: usize) -> Arc<Inspection> {
        self.0.lock().rules.state(server)
    }

    /// Inspects each peer that has run since its last inspection.
    pub(super) fn inspect_all(&self) {
        let State { rules, peers } = &mut *self.0.lock();
        for Watched { process, inspect, is_new } in peers.iter_mut().flatten() {
            if !process.has_run.load(SeqCst) {
                continue;
            }
            let Some(state) = try_inspect(inspect) else {
                rules.note_gap();
                continue;
            };
            process.has_run.store(false, SeqCst);

            let server = process.server;
            let is_restart = std::mem::take(is_new);
            if is_restart || state != *rules.state(server) {
                record(event_of(server, &state), None);
            }
            let has_replied = process.has_replied.swap(false, SeqCst);
            if let Err(failure) =
                rules.observe(server, state, Circumstances { is_restart, has_replied })
            {
                return fail(failure);
            }
        }
    }
}

fn event_of(server: usize, state: &Inspection) -> Kind {
    let Inspection { term, voted_for, role, commit_index, snapshot_index, snapshot_term, .. } =
        *state;
    let run = |terms: &[Term]| (terms[0], terms.len() as u64);
    let log = state.log.chunk_by(|a, b| a == b).map(run).collect();
    Kind::State { server, term, voted_for, role, commit_index, snapshot_index, snapshot_term, log }
}
