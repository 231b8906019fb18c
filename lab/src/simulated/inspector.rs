//! Inspects the Raft peers whenever all threads wait, records their changes, and checks the Raft
//! rules for each cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use crate::harness::Origin;
use crate::raft::{Inspection, Term};
use crate::raw_mutex::RawMutex;
use crate::record::{Failure, Kind};
use crate::rt::current::{fail, record};
use crate::rt::stalls::Stalls;
use crate::rt::task::Process;
use crate::rt::thread::try_inspect;
use crate::rules::{Activity, Rules};

/// Calls a peer's `inspect`.
pub(super) type Inspect = Box<dyn Fn() -> Inspection + Send + Sync>;

#[derive(Default)]
pub(super) struct Inspector(RawMutex<State>);

#[derive(Default)]
struct State {
    /// The state of the Raft rule checks for each cluster. The key is the network number of the
    /// cluster's first server.
    clusters: BTreeMap<usize, Rules>,
    /// The running peers, by server.
    peers: BTreeMap<usize, Watched>,
}

struct Watched {
    process: Arc<Process>,
    /// The number of the first server of the peer's cluster.
    first: usize,
    inspect: Inspect,
    is_new: bool,
}

impl Inspector {
    pub(super) fn watch(&self, origin: &Origin<'_>, process: &Arc<Process>, inspect: Inspect) {
        let first = origin.server - origin.me;
        let watched = Watched { process: Arc::clone(process), first, inspect, is_new: true };
        let mut state = self.0.lock();
        state.clusters.entry(first).or_insert_with(|| Rules::new(origin.ends.len()));
        state.peers.insert(origin.server, watched);
    }

    pub(super) fn forget(&self, server: usize) {
        // The peer is dropped without the lock, because its drop may wait.
        let Some(forgotten) = self.0.lock().peers.remove(&server) else { return };
        if let Some(rules) = self.0.lock().clusters.get_mut(&forgotten.first) {
            rules.note_crash(server - forgotten.first);
        }
    }

    /// The last state that `server` has shown.
    pub(super) fn state(&self, server: usize) -> Arc<Inspection> {
        let state = self.0.lock();
        let (first, rules) = state.clusters.range(..=server).next_back().expect("it has started");
        rules.state(server - first)
    }

    pub(super) fn note_gap(&self) {
        self.0.lock().clusters.values_mut().for_each(Rules::note_gap);
    }

    /// Inspects each peer that has run since its last inspection.
    pub(super) fn inspect_all(&self) {
        let State { clusters, peers } = &mut *self.0.lock();
        for Watched { process, first, inspect, is_new } in peers.values_mut() {
            if !process.has_run.load(SeqCst) {
                continue;
            }
            let rules = clusters.get_mut(first).expect("`watch` has added the cluster");
            if Stalls::has_timed_out(process) {
                rules.note_gap();
            }
            let Some(state) = try_inspect(inspect) else {
                rules.note_gap();
                continue;
            };
            process.has_run.store(false, SeqCst);

            let peer = process.server - *first;
            let is_restart = std::mem::take(is_new);
            if is_restart || state != *rules.state(peer) {
                record(event_of(process.server, *first, &state), None);
            }
            let has_replied = process.has_replied.swap(false, SeqCst);
            if let Err(failure) = rules.observe(peer, state, Activity { is_restart, has_replied }) {
                return fail(renumbered(failure, *first));
            }
        }
    }
}

fn event_of(server: usize, first: usize, state: &Inspection) -> Kind {
    let Inspection { term, role, commit_index, snapshot_index, snapshot_term, .. } = *state;
    let voted_for = state.voted_for.map(|peer| peer.saturating_add(first));
    let run = |terms: &[Term]| (terms[0], terms.len() as u64);
    let log = state.log.chunk_by(|a, b| a == b).map(run).collect();
    Kind::State { server, term, voted_for, role, commit_index, snapshot_index, snapshot_term, log }
}

/// Translates the server numbers in `failure`. The rule checks number the peers of each cluster
/// from `S0`, whereas the network and the HTML page number this cluster's peers from `first`.
fn renumbered(failure: Failure, first: usize) -> Failure {
    let renumber = |word: &str| {
        let number = word.strip_prefix('S')?.trim_end_matches(|c: char| !c.is_ascii_digit());
        let server = first + number.parse::<usize>().ok()?;
        Some(word.replacen(number, &server.to_string(), 1))
    };
    let words = failure.message.split(' ');
    let words: Vec<_> = words.map(|word| renumber(word).unwrap_or_else(|| word.into())).collect();
    let servers = failure.servers.iter().map(|peer| first + peer).collect();
    Failure { message: words.join(" "), servers, ..failure }
}

#[test]
fn a_failure_in_a_group_names_the_servers_of_the_page() {
    let failure =
        Failure::rule_violation("Election Safety", "S0 votes for S2, in term 2".into(), &[0, 2]);
    let failure = renumbered(failure, 9);
    assert_eq!(failure.message, "S9 votes for S11, in term 2; see Election Safety");
    assert_eq!(failure.servers, [9, 11]);
}
