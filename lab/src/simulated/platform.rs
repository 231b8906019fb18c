//! The network, the persisters and the processes of one run.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use super::inspector::Inspector;
use crate::harness::{Describe, EndId, Origin, Platform};
use crate::net::{End, Handlers, Network};
use crate::persister::Persister;
use crate::raft::{Inspection, LabRaft};
use crate::raw_mutex::RawMutex;
use crate::record::{Kind, Role};
use crate::rt::current::{record, set_inspector};
use crate::rt::random;
use crate::rt::stalls::{StallTarget, Stalls};
use crate::rt::task::Process;
use crate::rt::thread::{crash, enter};
use crate::run::page_folder;

/// The simulated platform of one run.
pub(crate) struct Simulated {
    seed: u64,
    pub(crate) network: Arc<Network>,
    persisters: RawMutex<BTreeMap<usize, Persister>>,
    inspector: Arc<Inspector>,
}

/// A running server of the type `S`.
pub(super) struct Running<S> {
    pub(super) process: Arc<Process>,
    pub(super) server: S,
}

impl<S> Running<S> {
    /// Calls the server from the test; `None` if the server crashes first.
    pub(super) fn call<T>(&self, call: impl FnOnce(&S) -> T) -> Option<T> {
        enter(&self.process, || call(&self.server))
    }

    pub(super) fn crash(&self) {
        crash(&self.process);
    }
}

impl Simulated {
    pub(crate) fn new(seed: u64) -> Arc<Self> {
        let network = Arc::new(Network::new(random(..)));
        Arc::new(Self { seed, network, persisters: RawMutex::default(), inspector: Arc::default() })
    }

    pub(super) fn end_of(&self, end: EndId) -> End {
        End::new(&self.network, end.0)
    }

    pub(super) fn ends(&self, ends: &[EndId]) -> Vec<End> {
        ends.iter().map(|&end| self.end_of(end)).collect()
    }

    /// Calls `start` to create a server in a new process, and puts the server on the network.
    pub(super) fn boot<S>(
        &self,
        origin: &Origin<'_>,
        start: impl FnOnce(Vec<End>, Persister, &mut Handlers) -> S,
    ) -> Running<S> {
        let process = Process::new(origin.server);
        let persister = self.persisters.lock().entry(origin.server).or_default().clone();
        if origin.incarnation > 1 {
            let raft_state_bytes = persister.raft_state_size();
            let snapshot_bytes = persister.snapshot_size();
            record(Kind::Restore { server: origin.server, raft_state_bytes, snapshot_bytes }, None);
        }
        let mut handlers = Handlers::default();
        let server = enter(&process, || start(self.ends(origin.ends), persister, &mut handlers));
        let server = server.expect("no other thread knows the process, so none has crashed it");
        self.network.add_server(Arc::clone(&process), handlers);
        Running { process, server }
    }

    /// Registers a Raft peer with the inspector, until its server is crashed.
    pub(super) fn watch(&self, origin: &Origin<'_>, running: &Running<impl LabRaft>) {
        let raft = running.server.clone();
        self.inspector.watch(origin, &running.process, Box::new(move || raft.inspect()));
    }

    /// The last state that `server` has shown.
    pub(crate) fn state(&self, server: usize) -> Arc<Inspection> {
        self.inspector.state(server)
    }

    /// Among `servers`, returns the leader with the highest term, according to the last inspection
    /// of each server.
    pub(crate) fn leader_among(&self, servers: impl Iterator<Item = usize>) -> Option<usize> {
        let leaders = servers.filter(|&server| self.state(server).role == Role::Leader);
        leaders.max_by_key(|&server| self.state(server).term)
    }

    /// Tells the rule checks that a peer may change its state several times between two
    /// inspections. That happens when a stalled thread resumes and handles all the messages that
    /// have queued up for it.
    pub(crate) fn note_gap(&self) {
        self.inspector.note_gap();
    }

    /// Runs `meanwhile` while random threads of the first `servers` servers stall.
    pub(crate) fn stall_at_random(&self, servers: usize, meanwhile: impl FnOnce()) {
        let processes = || (0..servers).filter_map(|server| self.network.process(server));
        self.note_gap();
        processes().for_each(|process| Stalls::of(&process).set_target(StallTarget::Random));
        meanwhile();
        processes().for_each(|process| Stalls::of(&process).release());
    }
}

impl Platform for Simulated {
    fn seed(&self) -> u64 {
        self.seed
    }

    fn make_end(&self, from: usize, to: usize) -> EndId {
        EndId(self.network.make_end(from, to))
    }

    fn enable(&self, end: EndId, is_enabled: bool) {
        self.network.enable(end.0, is_enabled);
    }

    fn delete_end(&self, end: EndId) {
        self.enable(end, false);
    }

    fn cut(&self, server: usize) {
        if let Some(persister) = self.persisters.lock().get_mut(&server) {
            *persister = persister.copy();
        }
        self.network.delete_server(server);
        self.inspector.forget(server);
    }

    fn set_reliable(&self, reliable: bool) {
        self.network.change_faults(|faults| faults.reliable = reliable);
    }

    fn set_long_delays(&self, long_delays: bool) {
        self.network.change_faults(|faults| faults.long_delays = long_delays);
    }

    fn set_long_reordering(&self, long_reordering: bool) {
        self.network.change_faults(|faults| faults.long_reordering = long_reordering);
    }

    fn rpc_count(&self, server: usize) -> u64 {
        self.network.requests_to(server)
    }

    fn traffic(&self) -> (u64, u64) {
        self.network.totals()
    }

    fn persisted_bytes(&self, server: usize) -> (u64, u64) {
        let sizes =
            |saved: &Persister| (saved.raft_state_size() as u64, saved.snapshot_size() as u64);
        self.persisters.lock().get(&server).map_or((0, 0), sizes)
    }

    fn picture_folder(&self) -> PathBuf {
        page_folder()
    }

    fn begin(&self, _title: &str, _peers: usize, _describe: Describe) {
        let inspector = Arc::downgrade(&self.inspector);
        set_inspector(move || {
            if let Some(inspector) = inspector.upgrade() {
                inspector.inspect_all();
            }
        });
    }
}
