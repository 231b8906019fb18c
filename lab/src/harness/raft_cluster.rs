//! A cluster of Raft peers whose apply channels are read and checked.

use std::ops::Deref;
use std::sync::Arc;

use super::applied::{Applied, Applier};
use super::command::Command;
use super::platform::{Origin, Platform};
use super::report::{Counters, Report};
use super::servers::{Peer, Servers};
use crate::raft::{Index, Term};
use crate::record::Kind;
use crate::rt::current::record;

/// The Raft under test, on its platform.
pub struct Rafts {
    /// The network and the storage.
    pub platform: Arc<dyn Platform>,
    /// Starts a peer and the reader of its apply channel, and puts the peer on the network.
    #[expect(clippy::type_complexity, reason = "it is named once")]
    pub start: Box<dyn Fn(&Origin<'_>, Applier) -> Arc<dyn RaftPeer> + Send + Sync>,
}

/// A running Raft peer.
pub trait RaftPeer: Peer {
    /// Submits a command; `None` if the peer does not lead.
    fn start(&self, command: Vec<u8>) -> Option<Start>;

    /// The peer's term, and whether it believes that it leads; `None` if it has crashed.
    fn get_state(&self) -> Option<(Term, bool)>;
}

/// Where a leader has put a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Start {
    /// The index of the new entry.
    pub index: Index,
    /// The term of the new entry.
    pub term: Term,
}

/// The settings of a test's cluster.
#[derive(Clone, Copy)]
pub struct Setup {
    name: &'static str,
    servers: usize,
    reliable: bool,
    snapshots: bool,
}

impl Setup {
    /// A cluster of `servers` servers, on a reliable network, without snapshots.
    pub const fn new(name: &'static str, servers: usize) -> Self {
        Self { name, servers, reliable: true, snapshots: false }
    }

    /// Whether the network neither delays nor loses messages.
    #[must_use]
    pub const fn reliable(self, reliable: bool) -> Self {
        Self { reliable, ..self }
    }

    /// The services take snapshots.
    #[must_use]
    pub const fn with_snapshots(self) -> Self {
        Self { snapshots: true, ..self }
    }
}

/// The cluster of one test. Ends with [`RaftCluster::end`].
pub struct RaftCluster {
    rafts: Rafts,
    pub(super) applied: Arc<Applied>,
    snapshots: bool,
    report: Report,
    servers: Servers<Arc<dyn RaftPeer>>,
}

impl RaftCluster {
    /// Starts and connects all servers.
    pub fn new(rafts: Rafts, setup: Setup) -> Self {
        let n = setup.servers;
        let servers = Servers::new(Arc::clone(&rafts.platform), setup.name, n, setup.reliable);
        let cluster = Self {
            rafts,
            applied: Arc::new(Applied::new(n)),
            snapshots: setup.snapshots,
            report: servers.report(setup.name, Counters::default()),
            servers,
        };
        cluster.platform.set_long_delays(true);
        (0..n).for_each(|i| cluster.start1(i));
        cluster.connect_each(0..n);
        cluster
    }

    /// Ends the test. It passes if no apply channel had a violation.
    pub fn end(self) {
        let counters = self.counters();
        self.servers.end();
        if let Some(violation) = self.applied.violation() {
            panic!("{violation}");
        }
        self.report.raft_passed(counters);
    }

    /// Starts server `i` from its persisted state, with new client ends. A peer that still runs
    /// there is crashed first. The new peer is not connected yet.
    pub fn start1(&self, i: usize) {
        let applier = Applier {
            server: i,
            takes_snapshots: self.snapshots,
            applied: Arc::clone(&self.applied),
        };
        self.servers.start_with(i, |origin| (self.rafts.start)(origin, applier));
    }

    /// Starts and connects the servers that are down.
    pub fn revive(&self) {
        for i in (0..self.n).filter(|&i| !self.is_up(i)) {
            self.start1(i);
            self.connect(i);
        }
    }

    /// Submits a command to the peer at server `i`; `None` if the server is down or is not the
    /// leader.
    pub fn start(&self, i: usize, command: impl Into<Command>) -> Option<Start> {
        let command = command.into();
        let start = self.peer(i)?.start(command.encode())?;
        let Start { index, term } = start;
        record(Kind::Start { server: i, command: format!("{command:?}"), index, term }, None);
        Some(start)
    }

    /// The term of the peer at server `i`, and whether it believes it leads; `None` if it is down.
    pub fn get_state(&self, i: usize) -> Option<(Term, bool)> {
        self.peer(i)?.get_state()
    }

    /// The bytes of all messages so far.
    pub fn bytes_total(&self) -> u64 {
        self.platform.traffic().1
    }

    fn counters(&self) -> Counters {
        let (rpcs, bytes) = self.platform.traffic();
        Counters { rpcs, bytes, max_index: self.applied.max_index(), ops: 0 }
    }
}

impl Deref for RaftCluster {
    type Target = Servers<Arc<dyn RaftPeer>>;

    fn deref(&self) -> &Self::Target {
        &self.servers
    }
}
